/* SPDX-License-Identifier: MIT */
/*
 * Find a sender's mail in the table of mail (mail/table.h). A mail server reports mail under its
 * sender only while a limit or a pause of that sender holds it, and only for the senders with the
 * longest queues. So 0 does not mean that nothing is queued, and the sentence says so.
 */
#include "shm/monitor/senders/queue.h"

#include <inttypes.h>

#include "base/macros.h"
#include "base/time_units.h"
#include "conf/base/local_user.h"
#include "conf/overrides/pause_name.h"
#include "shm/monitor/senders/title.h"
#include "shm/monitor/sentence.h"
#include "shm/util/json_fields.h"

struct held_mail {
    int64_t messages;
    int64_t oldest_ms;
    bool is_shared; /* some of it can be of other senders */
};

static const json_t *find_limit_of_row(const json_t *limits, const char *row_name) {
    size_t i;
    const json_t *limit;

    json_array_foreach(limits, i, limit) {
        char name[SLOTSHARE_COUNTER_MAX + 1];
        mail_row_name(field_text(limit, "counter"), name);
        if (strcmp(name, row_name) == 0) {
            return limit;
        }
    }
    return NULL;
}

static struct held_mail add_up_rows(const json_t *table, const char *sender, const char *envelope,
                                    const json_t *limits) {
    struct held_mail held = {0};
    size_t i;
    const json_t *row;

    json_array_foreach(json_object_get(table, "limits"), i, row) {
        const char *name = field_text(row, "name");
        const struct sender_name of_row = sender_of_counter(name);
        const json_t *limit = find_limit_of_row(limits, name);
        const int64_t queued = field_number(row, "queued");
        const int64_t oldest_ms = field_number(row, "oldest_ms");

        const bool names_sender = *of_row.text != '\0' && sender_is_listed_as(of_row.text, sender);
        /* While an address is paused, all mail with it is reported under that, also a login's. */
        const bool is_by_address =
            counter_is_of_pause(name) && strcmp(of_row.text, envelope) == 0 && *envelope != '\0';
        if (queued > 0 && (names_sender || is_by_address || limit != NULL)) {
            held.messages += queued;
            held.oldest_ms = MAX(held.oldest_ms, oldest_ms);
            held.is_shared |= !names_sender && (is_by_address || field_is_true(limit, "shared"));
        }
    }
    return held;
}

static void write_held_mail(FILE *out, const struct held_mail *held, bool has_warning) {
    if (held->messages == 0 && has_warning) {
        fputs("only the mail in the warning is reported to wait for this sender's limits", out);
        return;
    }
    if (held->messages == 0) {
        fputs(
            "no mail is reported to wait for a limit or pause of this sender; mail that waits for "
            "a receiver, or for a pause of its envelope sender, is in 'slotshare status'",
            out);
        return;
    }

    fprintf(out, "%" PRId64 " message%s, the oldest for %s", held->messages,
            held->messages == 1 ? " waits" : "s wait",
            text_duration_seconds(held->oldest_ms / MS_PER_S).text);
    if (held->is_shared) {
        fputs("; some can be of the senders who share its limit or address", out);
    }
}

static void write_caveats(FILE *out, const json_t *table, const struct held_mail *held) {
    const json_t *uncounted = json_object_get(table, "uncounted_on");

    if (json_array_size(uncounted) > 0) {
        fputs("; the queue is not fully counted", out);
        if (json_string_length(json_array_get(uncounted, 0)) > 0) { /* a single host has no name */
            sender_write_hosts(out, uncounted);
        }
    }
    if (held->messages == 0 && field_is_true(table, "left_out")) {
        fputs("; only the longest queues are reported", out);
    }
    if (field_is_true(table, "tried_only") || field_number(table, "untried") > 0) {
        fputs("; mail that was not tried yet is missing", out);
    }
}

/* The bridge leaves witnesses out of its table, because they have no mail. */
static bool some_host_counts_its_queue(const struct snapshot *snapshot) {
    size_t hosts = MAX(snapshot->members, 1);
    size_t i;
    const json_t *node;

    json_array_foreach(json_object_get(snapshot->status_file, "cluster"), i, node) {
        if (field_equals(node, "role", "witness") && hosts > 1) {
            hosts--;
        }
    }
    return json_array_size(json_object_get(snapshot->mail, "uncounted_on")) < hosts;
}

/* Return a new string with the first warning about this sender's queued mail; NULL: none. */
static json_t *find_warning(const json_t *table, const char *sender) {
    size_t i;
    const json_t *warning;

    json_array_foreach(json_object_get(table, "warnings"), i, warning) {
        const char *host = field_text(warning, "host"); /* a single host has no name */
        if (sender_is_listed_as(field_text(warning, "sender"), sender)) {
            return json_sprintf("%s%s%s", host, *host != '\0' ? ": " : "",
                                field_text(warning, "text"));
        }
    }
    return NULL;
}

json_t *sender_queue_json(const struct snapshot *snapshot, const char *sender, const char *envelope,
                          const json_t *limits) {
    const struct held_mail held = add_up_rows(snapshot->mail, sender, envelope, limits);
    json_t *warning = find_warning(snapshot->mail, sender);
    if (held.messages == 0 && !some_host_counts_its_queue(snapshot)) {
        return json_pack("{s:n, s:b, s:s, s:o*}", "held", "shared", false, "text",
                         "not known: no mail server reports its whole queue", "warning", warning);
    }

    struct sentence text;
    if (sentence_begin(&text)) {
        write_held_mail(text.out, &held, warning != NULL);
        write_caveats(text.out, snapshot->mail, &held);
    }
    return json_pack("{s:I, s:b, s:o, s:o*}", "held", (json_int_t)held.messages, "shared",
                     held.is_shared, "text", sentence_end(&text), "warning", warning);
}
