/* SPDX-License-Identifier: MIT */
/*
 * slotshare explain: find a full limit for senders that may delay the mail to a receiver.
 *
 * A limit for senders is a [limit] section that lists senders, or counts each of them. A
 * question about a receiver names no sender, so the limits of its connection include no such
 * limit. This file searches the table of mail (shm/monitor/mail/table.h) instead, which has a
 * *row* with the queued mail of each limit on all hosts. The row of [limit "each"] is named
 * "limit:each", or "limit:each,sender:bob" if the limit counts each sender.
 *
 * A sender's row has mail for all receivers. Only the reports of this host can show whether any of
 * that mail is for the receiver in question.
 */
#include <inttypes.h>
#include <string.h>

#include "conf/base/limit_title.h"
#include "conf/base/name.h"
#include "conf/base/parser.h"
#include "conf/base/sender.h"
#include "shm/monitor/mail/table.h"
#include "shm/monitor/verdict.h"
#include "tools/slotshare/explain/advice.h"
#include "tools/slotshare/explain/explain.h"

/* Return whether a row of the table of mail is that of this limit, which is one for senders and
 * covers the receiver. */
static bool is_row_of_limit(const struct findings *facts, const json_t *row,
                            const struct conf_limit *limit) {
    const struct slotshare_connection *to = &facts->connection;
    struct name_parts name;

    /* A [limit] keeps its name in the field `binding`. */
    if (!conf_is_by_sender(limit) || !name_split_counter(field_text(row, "name"), &name) ||
        name.limit == NULL || strcmp(name.limit, limit->binding) != 0) {
        return false;
    }
    /* NULL is a name that is not known. That matches only a section which needs no such name. */
    return section_matches_receiver(facts->conf, limit, null_if_empty(to->domain),
                                    null_if_empty(to->host));
}

static bool counter_is_full(const json_t *row, const struct conf_limit *limit, slotshare *handle) {
    char counter[2 * SLOTSHARE_COUNTER_MAX];
    struct slotshare_explanation why;

    /* Its full name ends in a suffix such as ",messages". */
    (void)snprintf(counter, sizeof counter, "%s%s", field_text(row, "name"),
                   name_option[limit->option].suffix);
    if (slotshare_explain_counter(handle, counter, &why) != SLOTSHARE_OK) {
        return false;
    }

    /* Further evidence only tells whether this host would get a share of what is left. */
    const struct limit_evidence evidence = {.recipients = 1};
    const struct limit_verdict verdict = limit_judge(handle, &why, /* index = */ 0, &evidence);
    return verdict.state == LIMIT_FULL || verdict.refusal == SLOTSHARE_REFUSAL_CLOSED;
}

/* A sender's limit can be full on another host, and this host sees only the queued mail. But that
 * is also queued while its host asks for a share. */
static bool row_has_mail_of_sender(const struct findings *facts, const json_t *row) {
    return field_number(row, "queued") > 0 &&
           (counter_is_of_sender(field_text(row, "name")) || facts->local_mail.held_by_senders > 0);
}

static struct held_sender judge_row(const struct findings *facts, const json_t *row,
                                    slotshare *handle) {
    struct held_sender found = {0};

    for (size_t i = 0; i < facts->conf->limits; i++) {
        const struct conf_limit *limit = &facts->conf->limit[i];
        if (!is_row_of_limit(facts, row, limit)) {
            continue;
        }
        if (counter_is_full(row, limit, handle)) {
            return (struct held_sender){.row = row, .is_full = true};
        }
        if (row_has_mail_of_sender(facts, row)) {
            found.row = row;
        }
    }
    return found;
}

struct mail_figures explain_mail_of_this_host(const struct findings *facts, const char *counter) {
    struct mail_figures sum = {0};
    for (size_t i = 0; i < facts->snapshot.reports.count; i++) {
        const struct mail_report *report = facts->snapshot.reports.report[i];
        for (const struct mail_row *row = report->row; row < report->row + report->rows; row++) {
            if (mail_table_joins(row->name, counter)) {
                mail_figures_add(&sum, &row->mail);
            }
        }
    }
    return sum;
}

/* Return whether it is certain that none of the queued mail in a sender's row is for this receiver.
 * Only this host's reports can show that: they have mail in the sender's row, but the receiver's
 * rows have none that waits for a sender's limit. This requires that the receiver has a limit. */
static bool row_surely_lacks_mail_for_receiver(const struct findings *facts, const json_t *row) {
    bool has_enforced_limit = false;
    for (uint32_t i = 0; i < facts->why.count; i++) {
        has_enforced_limit |= facts->why.counter[i].limit >= 0 && !facts->why.counter[i].observed;
    }
    return has_enforced_limit && facts->local_mail.held_by_senders == 0 &&
           explain_mail_of_this_host(facts, field_text(row, "name")).queued > 0;
}

struct held_sender explain_find_sender_at_limit(const struct findings *facts, slotshare *handle) {
    const struct held_sender none = {0};
    if (facts->conf == NULL || explain_asks_about_counter(facts)) {
        return none;
    }
    if (identity_split(facts->connection.binding).sender[0] != '\0') {
        return none; /* the connection's own limits include those of its sender */
    }

    size_t i;
    const json_t *row;
    json_array_foreach(json_object_get(facts->snapshot.mail, "limits"), i, row) {
        if (field_equals(row, "state", MAIL_EMPTY) ||
            row_surely_lacks_mail_for_receiver(facts, row)) {
            continue;
        }
        if (facts->local_mail.held_by_senders > 0 &&
            explain_mail_of_this_host(facts, field_text(row, "name")).queued == 0) {
            continue; /* the answer is about mail that waits on this host */
        }

        const struct held_sender found = judge_row(facts, row, handle);
        if (found.row != NULL) {
            return found;
        }
    }
    return none;
}

void explain_write_sender_at_limit(FILE *line, const struct findings *facts) {
    const json_t *row = facts->held_sender.row;
    if (row == NULL) {
        return;
    }

    /* Only this host's reports can confirm that senders' limits delay the receiver's mail. */
    const char *caveat = facts->local_mail.held_by_senders > 0 ? "" : "perhaps unrelated: ";
    fprintf(line, "\n%s%s %s", caveat, limit_title(field_text(row, "name")).text,
            facts->held_sender.is_full ? "is full" : "may be full");
    if (field_number(row, "queued") > 0) {
        fprintf(line, ", with %" PRId64 " queued for all receivers", field_number(row, "queued"));
    }

    fputs("\nall such senders:\tslotshare status", line);
    explain_write_segment_options(line, facts);
}
