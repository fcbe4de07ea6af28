/* SPDX-License-Identifier: MIT */
/* slotshare explain: find a limit for senders that holds mail. A question about a receiver names no
 * sender, so such limits are not among those of its connection. The table of mail has them. */
#include <inttypes.h>
#include <string.h>

#include "conf/base/parser.h"
#include "conf/base/sender.h"
#include "conf/check/senders.h"
#include "shm/monitor/mail/table.h"
#include "shm/monitor/suggested_command.h"
#include "tools/slotshare/explain/explain.h"
#include "tools/slotshare/explain/lines.h"

enum { DOMAIN = 1, HOST }; /* the parts of section_matches_name() */

/* What shows that a sender is in use, from the weakest to the strongest. */
enum evidence { UNKNOWN, IS_COUNTED, IS_LISTED, HAS_QUEUE };

static enum evidence evidence_of_sender(const struct snapshot *snapshot, const struct conf *conf,
                                        const char *sender) {
    size_t i;
    const json_t *row;
    json_array_foreach(json_object_get(snapshot->mail, "limits"), i, row) {
        if (counter_name_has_part(field_text(row, "name"), sender)) {
            return HAS_QUEUE;
        }
    }

    for (i = 0; conf != NULL && i < conf->selectors; i++) {
        if (strcmp(conf->selector[i].name, sender) == 0) {
            return IS_LISTED;
        }
    }

    for (i = 0; i < snapshot->counters; i++) {
        if (counter_name_has_part(snapshot->counter[i].stat.name, sender)) {
            return IS_COUNTED;
        }
    }
    return UNKNOWN;
}

void explain_choose_sender(const struct snapshot *snapshot, const struct conf *conf,
                           char identity[SLOTSHARE_BINDING_MAX + 1]) {
    char *login = strchr(identity, ',');
    if (login == NULL) {
        return;
    }

    login++;

    /* The name can also be an envelope sender if it has an '@', or else a local user. */
    char prefixed[2 * SLOTSHARE_SENDER_MAX];
    char buffer[SLOTSHARE_SENDER_MAX + 1];
    const char *prefix = strchr(login, '@') != NULL ? "from" : "uid";
    (void)snprintf(prefixed, sizeof prefixed, "%s:%s", prefix, login);
    const char *other = sender_resolve_user(prefixed, buffer);

    if (other != NULL &&
        evidence_of_sender(snapshot, conf, other) > evidence_of_sender(snapshot, conf, login)) {
        lines_printf(stderr, 2, "note: this explains the sender %s, and not the login %s", other,
                     login);
        (void)snprintf(login, SLOTSHARE_BINDING_MAX + 1 - (size_t)(login - identity), "%s", other);
    }
}

static const char *nonempty_or_null(const char *name) {
    return *name != '\0' ? name : NULL;
}

static bool limit_applies_to_receiver(const struct findings *facts,
                                      const struct conf_limit *limit) {
    const struct slotshare_connection *to = &facts->connection;
    return section_matches_name(facts->conf, limit, DOMAIN, nonempty_or_null(to->domain)) &&
           section_matches_name(facts->conf, limit, HOST, nonempty_or_null(to->host));
}

/* Return whether a row of the table of mail belongs to this limit, and is full. */
static bool row_shows_limit_is_full(const struct findings *facts, const json_t *row,
                                    const struct conf_limit *limit, slotshare *handle) {
    const char *name = field_text(row, "name");
    char counter[2 * SLOTSHARE_COUNTER_MAX];
    const size_t length = (size_t)snprintf(counter, sizeof counter, "limit:%s", limit->binding);
    const bool is_per_sender = conf_counts_per_sender(limit);
    const char after_limit = is_per_sender ? ',' : '\0';
    if (strncmp(name, counter, length) != 0 || name[length] != after_limit) {
        return false;
    }

    /* A sender's limit can be full on another host, which only its queued mail shows here. */
    if ((is_per_sender || facts->local_mail.held_by_senders > 0) &&
        field_number(row, "queued") > 0) {
        return true;
    }

    struct slotshare_explanation why;
    (void)snprintf(counter, sizeof counter, "%s%s", name, name_option[limit->option].suffix);
    if (slotshare_explain_counter(handle, counter, &why) != SLOTSHARE_OK || why.would_admit) {
        return false;
    }

    /* Below its share, a quota refuses only until the bridge has stored it. */
    return why.counter[why.decisive].in_use >= why.counter[why.decisive].share;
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

/* Return whether it is certain that none of a sender's queued mail is for this receiver. Only this
 * host's reports tell that, and only if the receiver has a limit. */
static bool has_no_mail_for_receiver(const struct findings *facts, const json_t *sender) {
    bool has_limit = false;
    for (uint32_t i = 0; i < facts->why.count; i++) {
        const struct slotshare_limit *limit = &facts->why.counter[i];
        if (limit->limit >= 0 && !limit->observed) {
            has_limit = true;
        }
    }

    return has_limit && explain_mail_of_this_host(facts, field_text(sender, "name")).queued > 0 &&
           facts->local_mail.held_by_senders == 0;
}

static bool limit_delays_mail_of_row(const struct findings *facts, const struct conf_limit *limit,
                                     const json_t *row, slotshare *handle) {
    if (!conf_is_by_sender(limit) || !limit_applies_to_receiver(facts, limit)) {
        return false;
    }
    return row_shows_limit_is_full(facts, row, limit, handle) &&
           !has_no_mail_for_receiver(facts, row);
}

const json_t *explain_find_sender_at_limit(const struct findings *facts, slotshare *handle) {
    if (facts->conf == NULL || facts->target.counter[0] != '\0' ||
        identity_split(facts->connection.binding).sender[0] != '\0') {
        return NULL;
    }

    size_t i;
    const json_t *row;
    json_array_foreach(json_object_get(facts->snapshot.mail, "limits"), i, row) {
        for (size_t k = 0; !field_equals(row, "state", MAIL_EMPTY) && k < facts->conf->limits;
             k++) {
            if (limit_delays_mail_of_row(facts, &facts->conf->limit[k], row, handle)) {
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

    const char *caveat = facts->local_mail.held_by_senders > 0 ? "" : "perhaps unrelated: ";
    fprintf(line, "\n%s%s is full", caveat, field_text(row, "name"));
    if (field_number(row, "queued") > 0) {
        fprintf(line, ", with %" PRId64 " queued for all receivers", field_number(row, "queued"));
    }

    fputs("\nall such senders:\tslotshare status", line);
    suggested_command_write_segment(line, facts->client->name, facts->client->directory);
}
