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

#include "conf/base/parser.h"
#include "conf/base/sender.h"
#include "shm/monitor/mail/table.h"
#include "shm/monitor/suggested_command.h"
#include "tools/slotshare/explain/explain.h"

/* section_matches_name() takes NULL for a name that is not known. That matches only a section
 * which needs no such name. */
static const char *null_if_empty(const char *name) {
    return *name != '\0' ? name : NULL;
}

static bool limit_applies_to_receiver(const struct findings *facts,
                                      const struct conf_limit *limit) {
    const struct slotshare_connection *to = &facts->connection;
    return section_matches_name(facts->conf, limit, PART_DOMAIN, null_if_empty(to->domain)) &&
           section_matches_name(facts->conf, limit, PART_HOST, null_if_empty(to->host));
}

/* Return whether this host reports mail for the receiver that waits for some limit for senders. */
static bool senders_delay_local_mail(const struct findings *facts) {
    return facts->local_mail.held_by_senders > 0;
}

/* Return whether a row of the table of mail belongs to this [limit], and is full. */
static bool row_shows_limit_is_full(const struct findings *facts, const json_t *row,
                                    const struct conf_limit *limit, slotshare *handle) {
    const char *row_name = field_text(row, "name");
    const char *limit_name = limit->binding; /* a [limit] keeps its name in this field */
    char counter[2 * SLOTSHARE_COUNTER_MAX]; /* room for a row's name and a suffix */

    /* The names of the limit's counters begin with "limit:NAME". The row's name must end there, or
     * continue with the sender after a comma. */
    const size_t prefix_length = (size_t)snprintf(counter, sizeof counter, "limit:%s", limit_name);
    const bool is_per_sender = conf_counts_per_sender(limit);
    const char after_prefix = is_per_sender ? ',' : '\0';
    if (strncmp(row_name, counter, prefix_length) != 0 || row_name[prefix_length] != after_prefix) {
        return false;
    }

    /* A sender's limit can be full on another host. This host sees that only by the queued mail. */
    if ((is_per_sender || senders_delay_local_mail(facts)) && field_number(row, "queued") > 0) {
        return true;
    }

    /* Otherwise ask this host's counter. Its full name ends in a suffix such as ",messages". */
    struct slotshare_explanation why;
    (void)snprintf(counter, sizeof counter, "%s%s", row_name, name_option[limit->option].suffix);
    if (slotshare_explain_counter(handle, counter, &why) != SLOTSHARE_OK || why.would_admit) {
        return false;
    }

    /* A quota also refuses below its share, but only until the bridge has stored its usage. That
     * does not count as full. */
    const struct slotshare_limit *refusing = &why.counter[why.decisive];
    return refusing->in_use >= refusing->share;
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

/* Return whether any limit of the connection is finite, and is not only observed. */
static bool connection_has_enforced_limit(const struct findings *facts) {
    bool has_limit = false;
    for (uint32_t i = 0; i < facts->why.count; i++) {
        const struct slotshare_limit *limit = &facts->why.counter[i];
        if (limit->limit >= 0 && !limit->observed) {
            has_limit = true;
        }
    }
    return has_limit;
}

/* Return whether it is certain that none of the queued mail in a sender's row is for this receiver.
 * Only this host's reports can show that: they have mail in the sender's row, but the receiver's
 * rows have none that waits for a sender's limit. This requires that the receiver has a limit. */
static bool row_surely_lacks_mail_for_receiver(const struct findings *facts, const json_t *row) {
    if (!connection_has_enforced_limit(facts)) {
        return false;
    }
    return explain_mail_of_this_host(facts, field_text(row, "name")).queued > 0 &&
           facts->local_mail.held_by_senders == 0;
}

/* Return whether `limit` is a limit for senders that covers the receiver, and `row` is a full
 * row of that limit which may have mail for the receiver. */
static bool sender_limit_may_delay_mail(const struct findings *facts,
                                        const struct conf_limit *limit, const json_t *row,
                                        slotshare *handle) {
    if (!conf_is_by_sender(limit) || !limit_applies_to_receiver(facts, limit)) {
        return false;
    }
    return row_shows_limit_is_full(facts, row, limit, handle) &&
           !row_surely_lacks_mail_for_receiver(facts, row);
}

static bool row_has_mail(const json_t *row) {
    return !field_equals(row, "state", MAIL_EMPTY);
}

/* Return whether a row has mail, and belongs to any limit for senders that may delay the receiver's
 * mail. */
static bool row_may_delay_mail(const struct findings *facts, const json_t *row, slotshare *handle) {
    for (size_t i = 0; row_has_mail(row) && i < facts->conf->limits; i++) {
        if (sender_limit_may_delay_mail(facts, &facts->conf->limit[i], row, handle)) {
            return true;
        }
    }
    return false;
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
        if (row_may_delay_mail(facts, row, handle)) {
            return row;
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
    const char *caveat = senders_delay_local_mail(facts) ? "" : "perhaps unrelated: ";
    fprintf(line, "\n%s%s is full", caveat, field_text(row, "name"));
    if (field_number(row, "queued") > 0) {
        fprintf(line, ", with %" PRId64 " queued for all receivers", field_number(row, "queued"));
    }

    fputs("\nall such senders:\tslotshare status", line);
    suggested_command_write_segment(line, facts->client->name, facts->client->directory);
}
