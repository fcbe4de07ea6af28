/* SPDX-License-Identifier: MIT */
/* slotshare explain QUEUE-ID: see message.h. */
#include "tools/slotshare/explain/message.h"

#include <regex.h>
#include <stdlib.h>
#include <string.h>
#include <sysexits.h>
#include <time.h>
#include <unistd.h>

#include "base/macros.h"
#include "conf/base/address_name.h"
#include "conf/base/local_user.h"
#include "conf/base/sender.h"
#include "include/private/pauses.h"
#include "shm/monitor/mail/limits.h"
#include "shm/monitor/senders/title.h"
#include "shm/util/json_fields.h"
#include "tools/slotshare/adapters/adapters.h"
#include "tools/slotshare/explain/lines.h"

enum {
    FORMAT_VERSION = 1,
    ID_BYTES = 64,
    LINE_BYTES = 2048,
    DEEP_INDENT = 2 * LINES_INDENT,
};

/* ---- asking the adapter ---- */

/* Copy the ID out of a text, if that fits the adapter's pattern, whose first group is the ID. */
static bool read_id(const json_t *adapter, const char *text, char out[ID_BYTES]) {
    const char *pattern = field_text(adapter, "queue_id");
    regex_t compiled;
    regmatch_t match[2];

    if (*pattern == '\0' || strlen(text) >= ID_BYTES ||
        regcomp(&compiled, pattern, REG_EXTENDED) != 0) {
        return false;
    }

    const bool fits = regexec(&compiled, text, ARRAY_SIZE(match), match, 0) == 0;
    if (fits) {
        (void)snprintf(out, ID_BYTES, "%.*s", (int)(match[1].rm_eo - match[1].rm_so),
                       text + match[1].rm_so);
    }
    regfree(&compiled);
    return fits;
}

/* Only root can read a queue, which also has the logins. */
static json_t *ask_adapter(const json_t *adapter, const char *id) {
    if (geteuid() != 0) {
        return json_pack("{s:s}", "error", "this takes root: run it with sudo");
    }

    json_t *question = json_pack("{s:o}", "id", text_to_json_string(id));
    json_t *answer = adapter_ask(adapter, "__message", question, ADAPTER_IN_TIME);
    json_decref(question);

    if (!json_is_object(answer)) {
        json_decref(answer);
        return json_object();
    }
    return answer;
}

json_t *message_look_up(const struct bridge_client *client, const char *text) {
    char id[ID_BYTES];
    size_t i;
    const json_t *adapter;

    json_array_foreach(adapters_all(), i, adapter) {
        if (!read_id(adapter, text, id)) {
            continue;
        }
        const bool is_here = adapter_is_present(adapter);
        if (is_here && !adapter_serves_directory(adapter, client->directory)) {
            continue;
        }

        /* Another host of the cluster can run a mail server that this one lacks. */
        json_t *message = is_here ? ask_adapter(adapter, id) : json_pack("{s:s}", "state", "gone");
        (void)json_object_set_new(message, "id", text_to_json_string(id));
        (void)json_object_set(message, "server", json_object_get(adapter, "name"));
        return message;
    }
    return NULL;
}

bool message_is_found(const json_t *message) {
    return json_is_array(json_object_get(message, "receivers"));
}

int message_print_absence(const char *program, const json_t *message) {
    const char *id = field_text(message, "id");
    const char *server = field_text(message, "server");
    const char *error = field_text(message, "error");

    if (field_equals(message, "state", "gone")) {
        lines_printf(stderr, LINES_INDENT,
                     "%s: %s is not in the queue of %s on this host: it has left or was removed, "
                     "or another host has it. Search the mail log for that ID",
                     program, id, server);
        return EX_NOHOST;
    }
    if (*error != '\0') {
        lines_printf(stderr, LINES_INDENT, "%s: cannot look for %s in the queue of %s: %s", program,
                     id, server, error);
        return EX_UNAVAILABLE;
    }
    lines_printf(stderr, LINES_INDENT, "%s: why %s waits is unknown, because %s has not answered",
                 program, id, server);
    return EX_TEMPFAIL;
}

/* ---- the question for the limits ---- */

static bool is_held(const json_t *message) {
    return field_equals(message, "state", "held");
}

json_t *message_receivers_to_explain(const json_t *message) {
    return is_held(message) ? NULL : json_object_get(message, "receivers");
}

void message_write_identity(const json_t *message, slotshare *handle,
                            char out[SLOTSHARE_BINDING_MAX + 1]) {
    char address[SLOTSHARE_SENDER_MAX + 1];
    address_name(field_text(message, "from"), address);

    const bool is_paused_by_address = slotshare_private_address_pause_ms(handle, address) > 0;
    const char *sender = is_paused_by_address ? address : field_text(message, "sender");
    if (slotshare_with_sender(out, "", sender) != SLOTSHARE_OK) {
        *out = '\0';
    }
}

unsigned message_next_recipients(const json_t *message, const json_t *receiver, slotshare *handle,
                                 struct slotshare_connection to) {
    const int64_t all = (int64_t)json_array_size(json_object_get(receiver, "recipients"));
    const int64_t at_once = field_number(message, "at_once");
    const unsigned most = (unsigned)MIN(all, at_once > 0 ? at_once : CONF_RATE_MAX);
    struct slotshare_explanation why;
    struct limits_view limits;

    if (at_once > 0 || limits_read(handle, &to, most, &why, &limits) != SLOTSHARE_OK) {
        return most;
    }
    return limits_max_recipients(&limits, most);
}

/* ---- the answer ---- */

static void print_command(const char *words, const json_t *message) {
    lines_print(stdout, words, /* first_indent = */ 0, LINES_INDENT);
    lines_print_command(stdout, field_text(message, "command"), DEEP_INDENT);
}

/* The recipients can be local, and the limits then never see them. So after a failure, the verdict
 * of the limits is only given for such mail in general. */
void message_explain_receiver(const json_t *message, json_t *receiver, struct findings *facts,
                              enum message_form form) {
    const bool has_failed = field_is_true(receiver, "has_failed");
    const bool limits_hold = limit_state_holds_mail(facts->state);
    const char *domain = field_text(receiver, "domain");
    char subject[LINE_BYTES];
    char failure[2 * LINE_BYTES];

    (void)snprintf(subject, sizeof subject, "%s to %s", field_text(message, "id"),
                   *domain != '\0' ? domain : "this host");
    (void)snprintf(failure, sizeof failure, "%s: %sits last attempt has FAILED: %s", subject,
                   facts->state == LIMIT_HAS_ROOM ? "it waits for no limit; " : "",
                   field_text(receiver, "last_reason"));
    facts->target.text = has_failed ? "besides, for such mail" : subject;

    if (form == MESSAGE_JSON) {
        json_t *limits = explain_json(facts);
        json_t *answer = has_failed ? text_to_json_string(failure)
                                    : json_incref(json_object_get(limits, "answer"));
        (void)json_object_set_new(receiver, "answer", answer);
        (void)json_object_set_new(receiver, "limits", limits);
    } else {
        if (has_failed) {
            lines_print(stdout, failure, /* first_indent = */ 0, DEEP_INDENT);
        }
        if (form == MESSAGE_VERBOSE) {
            explain_show(facts);
        } else if (!has_failed || limits_hold) {
            explain_show_answer(facts);
        }
    }
    facts->target.text = NULL;
}

/* Return the first sentence for a message that has no receiver to explain; "": it has one. */
static const char *verdict_without_limits(const json_t *message) {
    if (is_held(message)) {
        return "it is ON HOLD or frozen, and waits for no limit";
    }
    return json_array_size(json_object_get(message, "receivers")) == 0
               ? "it has no recipients left, and waits for no limit"
               : "";
}

static void print_origin(const json_t *message) {
    const char *sender = field_text(message, "sender");
    const int64_t queued_at = field_number(message, "queued_at");

    lines_printf(stdout, LINES_INDENT, "In the queue of %s%s%s, from <%s>. It counts for %s.",
                 field_text(message, "server"), queued_at > 0 ? " since " : "",
                 queued_at > 0 ? text_day_and_time(queued_at).text : "",
                 field_text(message, "from"),
                 *sender != '\0' ? sender_title(sender_forms(sender).counted).text : "no sender");
}

static void print_next_attempt(const json_t *message) {
    const json_t *receivers = json_object_get(message, "receivers");
    const json_t *last = json_array_get(receivers, json_array_size(receivers) - 1);
    const int64_t next_attempt = field_number(message, "next_attempt");
    char words[LINE_BYTES];

    if (is_held(message)) {
        print_command("To release it:", message);
    } else if (field_equals(message, "state", "active")) {
        lines_print(stdout, "It is in the active queue: in delivery, or waiting for its turn.",
                    /* first_indent = */ 0, LINES_INDENT);
    } else if (field_is_true(last, "has_failed")) { /* those come last */
        const bool is_known = next_attempt > time(NULL);
        (void)snprintf(words, sizeof words, "The next attempt is in a queue run %s%s. To try now:",
                       is_known ? "after " : "when its retry time has come",
                       is_known ? text_day_and_time(next_attempt).text : "");
        print_command(words, message);
    }
}

int message_finish(const char *program, json_t *message, bool as_json) {
    const json_t *receivers = json_object_get(message, "receivers");
    char verdict[LINE_BYTES] = "";
    if (*verdict_without_limits(message) != '\0') {
        (void)snprintf(verdict, sizeof verdict, "%s: %s", field_text(message, "id"),
                       verdict_without_limits(message));
    }

    if (as_json) {
        const char *answer =
            *verdict != '\0' ? verdict : field_text(json_array_get(receivers, 0), "answer");
        (void)json_object_set_new(message, "answer", text_to_json_string(answer));
        (void)json_object_set_new(message, "format", json_integer(FORMAT_VERSION));
        (void)json_object_del(message, "at_once");
        return command_print_json(program, json_incref(message));
    }

    if (*verdict != '\0') {
        lines_print(stdout, verdict, /* first_indent = */ 0, LINES_INDENT);
    } else if (json_array_size(receivers) > MESSAGE_RECEIVERS_MAX) {
        lines_printf(stdout, LINES_INDENT, "%zu more domains are left out. --json lists them.",
                     json_array_size(receivers) - MESSAGE_RECEIVERS_MAX);
    }
    print_origin(message);
    print_next_attempt(message);
    return command_flush_stdout(program, EX_OK);
}
