/* SPDX-License-Identifier: MIT */
/*
 * Ask the bridge what the usage of a quota consists of, and put its answer into words.
 *
 * A breakdown is a JSON object. Its numbers are "sent" (known to be sent), "assumed" (may have
 * been sent before a fault) and "set_aside" (kept for other members). Each of its "reasons"
 * explains a part of the last two: "kind" says which, "why" is the text, and "until" is the
 * latest time at which it ends.
 */
#include "tools/slotshare/status/quota_breakdown.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "conf/base/limit_title.h"
#include "shm/monitor/suggested_command.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/host/bridge_client.h"

enum { REASONS_NAMED = 3 }; /* of each kind; further reasons are only counted */

/* Send a request, and take one field of its answer. @return false: no bridge answers */
static bool ask_bridge_for_field(const struct bridge_client *client, json_t *request,
                                 const char *field, json_t **out) {
    json_t *answer = bridge_ask_quietly(client->path, request);
    const bool answered = answer != NULL;

    *out = json_incref(json_object_get(answer, field));
    json_decref(answer);
    return answered;
}

void quota_write_set_used_command(FILE *out, const struct bridge_client *client,
                                  const char *counter) {
    fputs("slotshare quota set-used ", out);
    text_shell_quote(out, counter);
    fputs(" NUMBER", out);
    suggested_command_write_segment(out, client->name, client->directory);
}

/* 'quota set-used' helps against each reason except a reserve, which it does not free. It needs a
 * coordinator. */
static bool set_used_would_help(const json_t *quota) {
    bool helps = false;
    size_t i;
    json_t *reason;
    json_array_foreach(json_object_get(quota, "reasons"), i, reason) {
        if (!helps && !field_equals(reason, "cause", "reserve")) {
            helps = true;
        }
    }
    return helps && field_is_true(quota, "stored") && !field_is_true(quota, "lacks_coordinator");
}

void quota_add_suggested_command(const struct bridge_client *client, json_t *quota) {
    char *text = NULL;
    size_t size = 0;
    if (!set_used_would_help(quota)) {
        return;
    }

    FILE *out = open_memstream(&text, &size);
    if (out == NULL) {
        return;
    }
    quota_write_set_used_command(out, client, field_text(quota, "counter"));
    if (fclose(out) == 0) {
        (void)json_object_set_new(quota, "command", text_to_json_string(text));
    }
    free(text);
}

bool quota_fetch_breakdown(const struct bridge_client *client, const char *counter, json_t **out) {
    json_t *request =
        json_pack("{s:s, s:o}", "command", "nodes", "counter", text_to_json_string(counter));
    const bool answered = ask_bridge_for_field(client, request, "quota", out);

    quota_add_suggested_command(client, *out);
    return answered;
}

bool quota_fetch_breakdowns(const struct bridge_client *client, json_t **out) {
    json_t *request = json_pack("{s:s}", "command", "quotas");
    const bool answered = ask_bridge_for_field(client, request, "quotas", out);

    for (size_t i = 0; i < json_array_size(*out); i++) {
        quota_add_suggested_command(client, json_array_get(*out, i));
    }
    return answered;
}

/* Write the first few reasons of one kind, and how many more there are. */
static void write_reasons(FILE *out, const json_t *quota, const char *kind) {
    size_t count = 0;
    size_t i;
    json_t *reason;
    json_array_foreach(json_object_get(quota, "reasons"), i, reason) {
        const int64_t until = field_number(reason, "until");
        if (!field_equals(reason, "kind", kind)) {
            continue;
        }

        const bool is_named = count < REASONS_NAMED;
        count++;
        if (is_named) {
            fprintf(out, "%s%s", count > 1 ? ", and " : ", because ", field_text(reason, "why"));
            if (until != 0) {
                fprintf(out, " (until %s at most)", text_day_and_time(until).text);
            }
        }
    }

    if (count > REASONS_NAMED) {
        fprintf(out, ", and likewise %zu more", count - REASONS_NAMED);
    }
}

void quota_write_breakdown(FILE *out, const json_t *quota) {
    const int64_t assumed = field_number(quota, "assumed");
    const int64_t set_aside = field_number(quota, "set_aside");
    if (assumed == 0 && set_aside == 0) {
        return;
    }

    fprintf(out, "\nknown to be sent: %" PRId64, field_number(quota, "sent"));
    if (assumed > 0) {
        fprintf(out, "\nonly assumed: %" PRId64, assumed);
        write_reasons(out, quota, "assumed");
    }
    if (set_aside > 0) {
        fprintf(out, "\nset aside: up to %" PRId64, set_aside);
        write_reasons(out, quota, "set-aside");
    }
}

void quota_write_command_suggestion(FILE *out, const json_t *quota, char separator) {
    const char *command = field_text(quota, "command");
    if (*command != '\0') {
        fprintf(out, "\nif you know how much is used:%c%s", separator, command);
    }
}

static void print_quota(const json_t *quota) {
    char *text = NULL;
    size_t size = 0;
    FILE *out = open_memstream(&text, &size);
    if (out == NULL) {
        return;
    }

    fprintf(out, "quota        %s, with a limit of %" PRId64,
            limit_title(field_text(quota, "counter")).text, field_number(quota, "limit"));
    quota_write_breakdown(out, quota);
    quota_write_command_suggestion(out, quota, ' ');

    /* Print the text line by line, and indent all lines but the first. */
    char *rest = fclose(out) == 0 ? text : NULL;
    const char *line;
    while ((line = strsep(&rest, "\n")) != NULL) {
        const char *indent = line == text ? "" : "  ";
        print_line(stdout, "%s%s", indent, line);
    }
    free(text);
}

void quota_print_list(const json_t *list) {
    size_t i;
    json_t *quota;
    json_array_foreach(list, i, quota) {
        print_quota(quota);
    }
}
