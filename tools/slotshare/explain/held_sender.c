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

/* Return whether a row of the table of mail is that of a limit for senders which covers the
 * receiver, and is full. */
static bool row_shows_full_limit(const struct findings *facts, const json_t *row,
                                 const struct conf_limit *limit, slotshare *handle) {
    const struct slotshare_connection *to = &facts->connection;
    const char *row_name = field_text(row, "name");
    struct name_parts name;

    /* A [limit] keeps its name in the field `binding`. */
    if (!conf_is_by_sender(limit) || !name_split_counter(row_name, &name) || name.limit == NULL ||
        strcmp(name.limit, limit->binding) != 0) {
        return false;
    }
    /* NULL is a name that is not known. That matches only a section which needs no such name. */
    if (!section_matches_receiver(facts->conf, limit, null_if_empty(to->domain),
                                  null_if_empty(to->host))) {
        return false;
    }

    /* A sender's limit can be full on another host. This host sees that only by the queued mail. */
    if (field_number(row, "queued") > 0 &&
        (counter_is_of_sender(row_name) || facts->local_mail.held_by_senders > 0)) {
        return true;
    }

    /* Otherwise ask the counter. Its full name ends in a suffix such as ",messages". */
    char counter[2 * SLOTSHARE_COUNTER_MAX];
    struct slotshare_explanation why;
    (void)snprintf(counter, sizeof counter, "%s%s", row_name, name_option[limit->option].suffix);
    if (slotshare_explain_counter(handle, counter, &why) != SLOTSHARE_OK) {
        return false;
    }

    /* Further evidence only tells whether this host would get a share of what is left. */
    const struct limit_evidence evidence = {.recipients = 1};
    const struct limit_verdict verdict = limit_judge(handle, &why, /* index = */ 0, &evidence);
    return verdict.state == LIMIT_FULL || verdict.refusal == SLOTSHARE_REFUSAL_CLOSED;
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

const json_t *explain_find_sender_at_limit(const struct findings *facts, slotshare *handle) {
    if (facts->conf == NULL || explain_asks_about_counter(facts)) {
        return NULL;
    }
    if (identity_split(facts->connection.binding).sender[0] != '\0') {
        return NULL; /* the connection's own limits include those of its sender */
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
        for (size_t k = 0; k < facts->conf->limits; k++) {
            if (row_shows_full_limit(facts, row, &facts->conf->limit[k], handle)) {
                return row;
            }
        }
    }
    return NULL;
}

void explain_write_sender_at_limit(FILE *line, const struct findings *facts) {
    const json_t *row = facts->held_sender;
    if (row == NULL) {
        return;
    }

    /* Only this host's reports can confirm that senders' limits delay the receiver's mail. */
    const char *caveat = facts->local_mail.held_by_senders > 0 ? "" : "perhaps unrelated: ";
    fprintf(line, "\n%s%s is full", caveat, limit_title(field_text(row, "name")).text);
    if (field_number(row, "queued") > 0) {
        fprintf(line, ", with %" PRId64 " queued for all receivers", field_number(row, "queued"));
    }

    fputs("\nall such senders:\tslotshare status", line);
    explain_write_segment_options(line, facts);
}
