/* SPDX-License-Identifier: MIT */
/*
 * slotshare explain: decide which sender the operator means with --sender.
 *
 * A sender is a login, unless it begins with "from:" (an envelope sender) or "uid:" (a local
 * user). The operator may have left that prefix out. So this file looks for evidence that each
 * form of the name is in use, and takes the prefixed form if its evidence is stronger.
 *
 * The table of mail (shm/monitor/mail/table.h) has a row with the queued mail of each limit.
 * The names of rows and counters include their sender, as in "limit:each,sender:bob".
 */
#include <string.h>

#include "conf/base/sender.h"
#include "conf/check/senders.h"
#include "tools/slotshare/explain/explain.h"
#include "tools/slotshare/explain/lines.h"

/* What shows that a sender is in use, from the weakest to the strongest. */
enum evidence {
    EVIDENCE_NONE,
    EVIDENCE_COUNTER, /* the segment has a counter for the sender */
    EVIDENCE_CONFIG,  /* a [limit] of the configuration lists the sender */
    EVIDENCE_ROW,     /* the table of mail has a row for the sender */
};

static bool table_has_sender(const struct snapshot *snapshot, const char *sender) {
    size_t i;
    const json_t *row;
    json_array_foreach(json_object_get(snapshot->mail, "limits"), i, row) {
        if (counter_name_has_part(field_text(row, "name"), sender)) {
            return true;
        }
    }
    return false;
}

static bool config_lists_sender(const struct conf *conf, const char *sender) {
    for (size_t i = 0; i < conf->selectors; i++) {
        if (strcmp(conf->selector[i].name, sender) == 0) {
            return true;
        }
    }
    return false;
}

static bool segment_counts_sender(const struct snapshot *snapshot, const char *sender) {
    for (size_t i = 0; i < snapshot->counters; i++) {
        if (counter_name_has_part(snapshot->counter[i].stat.name, sender)) {
            return true;
        }
    }
    return false;
}

/* Return the strongest evidence that a sender is in use. `conf` can be NULL. */
static enum evidence evidence_of_sender(const struct snapshot *snapshot, const struct conf *conf,
                                        const char *sender) {
    if (table_has_sender(snapshot, sender)) {
        return EVIDENCE_ROW;
    }
    if (conf != NULL && config_lists_sender(conf, sender)) {
        return EVIDENCE_CONFIG;
    }
    return segment_counts_sender(snapshot, sender) ? EVIDENCE_COUNTER : EVIDENCE_NONE;
}

void explain_choose_sender(const struct snapshot *snapshot, const struct conf *conf,
                           char identity[SLOTSHARE_BINDING_MAX + 1]) {
    /* An identity is "BINDING,SENDER", or only "BINDING". */
    char *comma = strchr(identity, ',');
    if (comma == NULL) {
        return;
    }
    char *login = comma + 1;

    /* The alternative is an envelope sender if the name has an '@', and otherwise a local user. */
    char prefixed[2 * SLOTSHARE_SENDER_MAX]; /* room for a prefix and the longest sender */
    char numeric_uid[SLOTSHARE_SENDER_MAX + 1];
    const char *prefix = strchr(login, '@') != NULL ? "from" : "uid";
    (void)snprintf(prefixed, sizeof prefixed, "%s:%s", prefix, login);
    const char *alternative = sender_resolve_user(prefixed, numeric_uid);
    if (alternative == NULL) {
        return; /* this host has no such user */
    }

    const enum evidence for_alternative = evidence_of_sender(snapshot, conf, alternative);
    if (for_alternative > evidence_of_sender(snapshot, conf, login)) {
        lines_printf(stderr, LINES_INDENT,
                     "note: this explains the sender %s, and not the login %s", alternative, login);
        const size_t login_offset = (size_t)(login - identity);
        (void)snprintf(login, SLOTSHARE_BINDING_MAX + 1 - login_offset, "%s", alternative);
    } else if (for_alternative != EVIDENCE_NONE) {
        lines_printf(stderr, LINES_INDENT,
                     "note: this explains only the login %s. Its mail without a login counts as %s",
                     login, alternative);
    }
}
