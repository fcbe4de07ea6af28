/* SPDX-License-Identifier: MIT */
/*
 * slotshare quota set-used: tell the bridge how much of a quota is used, and wait until all members
 * count that number in place of their own.
 */
#include <inttypes.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sysexits.h>

#include "conf/check/senders.h"
#include "tools/slotshare/commands.h"

enum { POLL_MS = 100 };

struct settings {
    struct ask ask;
};

static const struct option_row option_rows[] = {
    OPTION_ROWS_SEGMENT,
    OPTION_ROW_REASON,
    OPTION_ROW_HELP,
};

/* Ask for the result until there is one. The bridge ends each statement in time. */
static int await_result(const struct ask *ask, const char *id, json_t **result) {
    int status = EX_OK;
    *result = NULL;
    do {
        json_decref(*result);
        (void)poll(NULL, 0, POLL_MS);
        status = ask_bridge(ask, json_pack("{s:s, s:s}", "command", "set-used-result", "id", id),
                            result);
    } while (status == EX_OK && field_equals(*result, "state", "running"));
    return status;
}

static int print_result(const struct ask *ask, const char *counter, int64_t used, int64_t limit,
                        const json_t *result) {
    const char *awaited = field_text(result, "awaited");
    const int64_t set_aside = field_number(result, "set_aside");
    if (!field_equals(result, "state", "done")) {
        print_line(stderr,
                   "%s: not finished%s%s, so more than %" PRId64
                   " may count. See 'slotshare status', and repeat this command",
                   ask->program, *awaited != '\0' ? ": no answer from " : "", awaited, used);
        return EX_TEMPFAIL;
    }
    if (strncmp(counter, "limit:", strlen("limit:")) == 0 && strchr(counter, ',') == NULL) {
        print_line(stdout, "%s: this host assumes nothing any more; what it has sent still counts",
                   counter);
        return EX_OK;
    }
    print_line(stdout, "%s: %" PRId64 " of %s used", counter, used, text_format_limit(limit).text);
    if (set_aside > 0 && used < limit) {
        print_line(stderr,
                   "%s: up to %" PRId64
                   " more stay set aside. If a member has left or fallen silent "
                   "within the last minute, repeat this command in a minute",
                   ask->program, set_aside);
        return EX_TEMPFAIL;
    }
    return EX_OK;
}

static int ask_bridge_to_set_quota_usage(const struct ask *ask, const char *counter, int64_t used) {
    json_t *begun = NULL;
    json_t *result = NULL;
    int status = ask_bridge(ask,
                            json_pack("{s:s, s:o, s:I, s:o, s:o}", "command", "set-used", "counter",
                                      text_to_json_string(counter), "used", (json_int_t)used,
                                      "user", text_to_json_string(user_name()), "reason",
                                      text_to_json_string(ask->reason != NULL ? ask->reason : "")),
                            &begun);
    if (status == EX_OK) {
        status = await_result(ask, field_text(begun, "id"), &result);
    }
    if (status == EX_OK) {
        status = print_result(ask, counter, used, field_number(begun, "limit"), result);
    }
    json_decref(begun);
    json_decref(result);
    return status;
}

/* Counters have the number of a local user, and operators write its name.
 * @return `room`, or `counter` if that names no user; NULL: this host has no such user */
static const char *resolve_user_of_counter(const char *counter, char *room, size_t size) {
    const char *sender = strstr(counter, ",sender:uid:");
    if (sender == NULL) {
        return counter;
    }
    sender += strlen(",sender:");

    char typed[SLOTSHARE_SENDER_MAX + 1], number[SLOTSHARE_SENDER_MAX + 1];
    const int length = (int)strcspn(sender, ",");
    (void)snprintf(typed, sizeof typed, "%.*s", length, sender);
    const char *user = sender_resolve_user(typed, number);
    if (user == NULL) {
        return NULL;
    }

    (void)snprintf(room, size, "%.*s%s%s", (int)(sender - counter), counter, user, sender + length);
    return room;
}

static int run_quota(const struct command *self, int argc, char **argv) {
    struct settings settings = {.ask.reason = NULL};
    const int first = command_parse_or_exit(self, argc, argv, &settings);
    char **operand = argv + first;
    if (argc - first != 3 || strcmp(operand[0], "set-used") != 0) {
        return command_print_usage_error(self, "say set-used COUNTER NUMBER");
    }
    char *end = NULL;
    const int64_t used = strtoll(operand[2], &end, 10);
    if (operand[2][0] < '0' || operand[2][0] > '9' || *end != '\0') {
        return command_print_usage_error(self, "NUMBER must have only digits");
    }

    char room[2 * SLOTSHARE_COUNTER_MAX];
    const char *counter = resolve_user_of_counter(operand[1], room, sizeof room);
    if (counter == NULL) {
        return command_print_usage_error(self, "this host has no such user: write uid:NUMBER");
    }

    init_bridge_client(&settings.ask, self);
    return command_flush_stdout(self->program,
                                ask_bridge_to_set_quota_usage(&settings.ask, counter, used));
}

const struct command command_quota = {
    .program = "slotshare quota",
    .synopsis = "[OPTION]... set-used COUNTER NUMBER",
    .summary = "state how much of a quota is used",
    .examples = "slotshare quota set-used host:relay.example,messages 120",
    .details =
        "After a fault, slotshare may not know what was sent under a quota, and holds mail back\n"
        "to be safe. Look up the true NUMBER, for example in the dashboard of your relay, and\n"
        "state it once, on any host. It replaces all that the hosts count, assume or set aside of\n"
        "that quota, and the rest can be sent at once. 'slotshare status' and 'slotshare explain'\n"
        "name the COUNTER, such as limit:relay,messages.\n"
        "\n"
        "NUMBER counts as sent now, so for one whole window. If it is too low, the quota is\n"
        "exceeded; if mail is leaving, add what will have left until this command ends.\n"
        "\n"
        "A [limit] with count_per has many counters. 'set-used limit:NAME 0' drops what this host\n"
        "only assumes of them all, so run that on the host that has lost its state.\n"
        "\n"
        "The bridge must run. A cluster needs a coordinator, and keeps the reserve of a member\n"
        "that is down. 'slotshare changes' lists who has stated what.",
    .options = option_rows,
    .operands = "set-used <name>",
    .exits = "  0      NUMBER counts, and nothing else\n"
             "  64     wrong usage\n"
             "  69     no bridge answers\n"
             "  71     an error of the operating system\n"
             "  75     more than NUMBER may count or be set aside: repeat the command\n"
             "  78     refused: nothing is changed",
    .run = run_quota,
};
