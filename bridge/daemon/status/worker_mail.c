/* SPDX-License-Identifier: MIT */
/*
 * Report the mail of the workers that use <slotshare/smtp.h>, for `slotshare status`. A worker
 * writes the outcome of each delivery to a ring in the segment. This file reads those outcomes,
 * adds them up by class of mail, and publishes the sums as a report.
 *
 * A class is all mail to which the same limits apply, and its meter counts the recent outcomes. The
 * classes are in a cache of fixed size, so a new class can displace an old one. All of this runs in
 * the main loop, and `now` is daemon->now, in milliseconds.
 */
#include "bridge/daemon/status/worker_mail.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/macros.h"
#include "conf/base/sender.h"
#include "shm/control/outcomes.h"
#include "shm/monitor/mail/receiver_health.h"
#include "shm/monitor/mail/rows.h"
#include "shm/util/cache.h"

enum {
    READ_MS = 10,      /* read no longer in one tick: the protocol matters more than statistics */
    PUBLISH_MS = 2000, /* between two reports */
    WITHDRAW_MS = 86400000, /* the report is withdrawn so long after the last outcome */
    LOG_LOSS_MS = 3600000,  /* between log lines about lost outcomes */
    CLASSES_MAX = 1024,
};

/* Mail that belongs to the same rows of the report, with the names of one of its messages. */
struct worker_class {
    struct cached cached;
    char binding[SLOTSHARE_BINDING_MAX + 1];
    char domain[SLOTSHARE_DOMAIN_MAX + 1], host[SLOTSHARE_DOMAIN_MAX + 1];
    struct sent_meter meter;
};

/* Like the meters, these exist once in a process. */
static struct worker_class classes[CLASSES_MAX];
static int64_t publish_at;  /* when the next report is due */
static int64_t withdraw_at; /* from this time on, there is no report */

/* ---- reading ---- */

/* Return a key that is the same for all mail under the same limits; 0: no limit applies. All
 * senders share one row, so that thousands of them displace no class. */
static uint64_t class_key(const struct slotshare_explanation *explanation) {
    uint64_t key = 0;

    for (uint32_t i = 0; i < explanation->count; i++) {
        const struct slotshare_limit *limit = &explanation->counter[i];
        if (limit->limit != SLOTSHARE_UNLIMITED) {
            const char *row =
                counter_is_of_sender(limit->counter) ? MAIL_ROW_OF_SENDERS : limit->counter;
            key += limits_hash_name(row);
        }
    }
    return key;
}

/* Return the meter of the class of this connection. Create the class if the cache lacks it, and
 * store the connection's names in it.
 * @return NULL: no limit applies, or the limits cannot be read, so this mail has no row */
static struct sent_meter *find_or_add_meter(slotshare *handle,
                                            const struct slotshare_connection *to, int64_t now) {
    struct slotshare_explanation explanation;

    if (slotshare_explain(handle, to, &explanation) != SLOTSHARE_OK) {
        return NULL;
    }
    const uint64_t key = class_key(&explanation);
    if (key == 0) {
        return NULL;
    }

    struct worker_class *class = CACHE_PLACE(classes, key);
    if (class->cached.key != key) {
        *class = (struct worker_class){.cached.key = key};
    }

    class->cached.used_at = now;
    (void)snprintf(class->binding, sizeof class->binding, "%s", to->binding);
    (void)snprintf(class->domain, sizeof class->domain, "%s", to->domain);
    (void)snprintf(class->host, sizeof class->host, "%s", to->host);
    return &class->meter;
}

static void note_outcome(slotshare *handle, const struct outcome *outcome, int64_t now) {
    static const enum mail_outcome meanings[] = {[OUTCOME_ACCEPTED] = MAIL_ACCEPTED,
                                                 [OUTCOME_DEFERRED] = MAIL_DEFERRED,
                                                 [OUTCOME_REJECTED] = MAIL_REJECTED,
                                                 [OUTCOME_UNREACHABLE] = MAIL_UNREACHABLE};
    char message_id[2 * sizeof outcome->message + 1] = ""; /* in hexadecimal; "": none */

    if (outcome->message != 0) {
        (void)snprintf(message_id, sizeof message_id, "%" PRIx64, outcome->message);
    }

    const struct delivery_result result = {
        .outcome = meanings[outcome->kind],
        .reply = outcome->reply,
        .to = outcome->to,
        .message = message_id,
        .age_s = outcome->age_s,
        .is_relay = (outcome->flags & SLOTSHARE_MAIL_RELAY) != 0,
        .is_bounce = (outcome->flags & SLOTSHARE_MAIL_BOUNCE) != 0,
        .is_of_worker = true,
    };
    sent_meter_record(find_or_add_meter(handle, &result.to, now), result.outcome, result.reply,
                      now);
    receiver_health_note(handle, &result, now / 1000);
    withdraw_at = now + WITHDRAW_MS;
}

static void read_outcomes(struct daemon *daemon) {
    static struct log_rate loss_rate;
    const uint64_t lost_before = control_lost_outcomes(daemon->control);
    const uint64_t until = control_now() + READ_MS;

    struct outcome outcome;
    while (control_now() < until && control_next_outcome(daemon->control, &outcome)) {
        note_outcome(daemon->own.handle, &outcome, (int64_t)daemon->now);
    }

    const uint64_t lost = control_lost_outcomes(daemon->control);
    if (lost > lost_before && log_rate_try_take_line(&loss_rate, daemon->now, LOG_LOSS_MS)) {
        log_event(daemon->log, LOG_LEVEL_WARNING, "outcomes_lost", "total",
                  log_format_uint(lost).text, "note",
                  "workers deliver faster than this bridge counts, so it shows too little mail. "
                  "Limits and mail are not affected",
                  NULL);
    }
}

/* ---- publishing ---- */

static void add_class_to_rows(slotshare *handle, struct mail_rows **rows,
                              const struct worker_class *class, int64_t now) {
    const struct mail_figures mail = mail_figures_of_meter(&class->meter, now);

    if (!mail_figures_matter(&mail)) {
        return;
    }

    struct slotshare_connection to = {
        .binding = class->binding, .domain = class->domain, .host = class->host};
    struct mail_class_view view = {.handle = handle, .binding = class->binding, .mail = mail};
    if (limits_read(handle, &to, /* recipients = */ 1, &view.why, &view.limits) == SLOTSHARE_OK) {
        mail_rows_add_mail_class(rows, &view);
    }
}

static void publish_report(slotshare *handle, int64_t now) {
    struct mail_report *report = mail_report_create("a mail worker");

    if (report == NULL) {
        return;
    }
    report->is_sent_only = true;

    struct mail_rows *rows = NULL;
    for (size_t i = 0; i < ARRAY_SIZE(classes); i++) {
        if (classes[i].cached.key != 0) {
            add_class_to_rows(handle, &rows, &classes[i], now);
        }
    }
    mail_report_add_rows(report, rows);

    receiver_health_report(handle, report, now / 1000);
    mail_report_publish(handle, report);
}

void worker_mail_withdraw_report(void) {
    mail_report_publish(NULL, NULL);
}

void worker_mail_tick(struct daemon *daemon) {
    if (!daemon->serving) {
        return;
    }
    read_outcomes(daemon);

    const int64_t now = (int64_t)daemon->now;
    if (now >= withdraw_at) {
        worker_mail_withdraw_report();
    } else if (now >= publish_at) {
        publish_at = now + PUBLISH_MS;
        publish_report(daemon->own.handle, now);
    }
}
