/* SPDX-License-Identifier: MIT */
/* Publish the watcher's warnings and its census for `slotshare status`, as a report
 * (shm/monitor/mail/report.h).
 *
 * The census (census.h) counts mail by *class*: the mail under one set of limits. This file
 * takes a new snapshot of each class's limits, and adds the class to the report's rows for
 * limits and for senders. Mail is *held* while a limit or a failing next hop keeps it waiting,
 * and *stuck* if it does not leave although nothing holds it. */
#include <time.h>

#include "base/macros.h"
#include "base/time_units.h"
#include "shm/monitor/mail/receiver_health.h"
#include "shm/monitor/mail/rows.h"
#include "shm/monitor/mail/sender_tally.h"
#include "shm/system/clock.h"
#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/base/problems.h"
#include "tools/adapters/postfix/watcher/base/route.h"
#include "tools/adapters/postfix/watcher/base/segment.h"
#include "tools/adapters/postfix/watcher/base/settings.h"
#include "tools/adapters/postfix/watcher/deliveries/job.h"
#include "tools/adapters/postfix/watcher/queue/census.h"
#include "tools/adapters/postfix/watcher/queue/oversized.h"
#include "tools/adapters/postfix/watcher/queue/queue.h"

enum {
    /* The pause between two reports. While no mail leaves, it grows with the CPU time of one. */
    MIN_PAUSE_MS = 2000,
    MAX_PAUSE_MS = 20000,
    PAUSE_PER_WORK = 100,

    AGENTS_MS = 10000, /* the pause between two searches for local delivery agents */
};

/* ---- stuck mail (shm/monitor/mail/rows.h) ---- */

/* Note whether Postfix delivers any mail. Local deliveries are no jobs, and show only by their
 * agent processes. If the queue manager hangs, those end after max_idle. */
static void note_deliveries(pid_t master) {
    static const char *const agents[] = {"local", "virtual", "lmtp", "pipe", NULL};
    static int64_t look_at;

    bool delivers = !TAILQ_EMPTY(&jobs);
    if (!delivers && now >= look_at) {
        look_at = now + AGENTS_MS;
        delivers = postfix_find_daemon(master, agents) != 0;
    }

    if (delivers) {
        census.delivery_at = now;
    }
}

/* Return for how many seconds mail that has been due since then is stuck.
 * @param rate_delay_ms  for so long, Postfix itself pauses between two deliveries */
static int64_t stuck_s(int64_t due_since, int64_t rate_delay_ms) {
    return mail_stuck_s(due_since, census.delivery_at, census.listed_at - rate_delay_ms, now);
}

/* ---- rows ---- */

static int64_t oldest_s(const struct tally *mail) {
    return mail->messages > 0 ? time(NULL) - mail->first_arrival : 0;
}

static struct mail_figures figures_of_class(const struct mail_class *class) {
    struct mail_figures mail = mail_figures_of_meter(&class->meter, now);
    mail.queued = class->queued.messages;
    mail.recipients = class->queued.recipients;
    mail.oldest_s = oldest_s(&class->queued);
    mail.repeated = class->queued.repeated;
    mail.guessed = MAX(0, class->queued.messages - class->deferred.messages);
    mail.retrying = class->retrying.messages;
    mail.retrying_recipients = class->retrying.recipients;
    return mail;
}

/* Show the limit that holds the class's deferred mail as refusing, whatever the snapshot says.
 * @return true: the mail is held */
static bool add_hold_to_view(struct mail_class_view *view, const struct mail_class *class) {
    const struct hold hold = backlog_find_hold(&class->route);
    view->recipients = MAX(hold.recipients, 1U);

    for (unsigned i = 0; i < view->limits.count; i++) {
        struct bound *bound = &view->limits.bound[i];
        if (bound->id == hold.limit && bound->retry_ms >= 0) {
            bound->admits = false;
            bound->retry_ms = MAX(hold.until - now, bound->retry_ms);
            bound->reserved = hold.reserved;
        }
    }
    return hold.at != 0 || limits_would_hold_mail(&view->limits);
}

/* Set the time for which the class's mail has been stuck, and update the class's `due_since`
 * and `room_since`, from which that is measured. */
static void update_stuck_time(struct mail_class_view *view, struct mail_class *class,
                              bool is_held) {
    const int64_t rate_delay_ms = settings_find_service(class->route.service)->rate_delay_ms;
    const bool is_failing =
        next_hops_is_paused(next_hop_id(class->route.service, class->route.domain));

    /* Deferred mail is stuck if its limits have had room for it. */
    int64_t held_at = 0;
    if (class->deferred.messages > 0 && !is_failing) {
        held_at = census.listed_at - rate_delay_ms;
    }
    view->mail.stuck_s =
        mail_held_in_vain_s(view, &class->room_since, class->meter.recorded_at, held_at, now);

    /* Mail that nothing holds is stuck if Postfix does not deliver. */
    if (is_held || view->mail.queued == 0) {
        class->due_since = 0;
    } else if (class->due_since == 0) {
        class->due_since = now;
    } else if (view->mail.stuck_s == 0) {
        view->mail.stuck_s = stuck_s(class->due_since, rate_delay_ms);
    }
}

static void add_class_to_rows(struct mail_rows **rows, struct mail_rows **senders,
                              struct mail_class *class) {
    struct slotshare_connection names = route_connection_names(&class->route);
    struct mail_class_view view; /* too large to clear for each of thousands of classes */

    view.handle = segment.handle;
    view.binding = class->route.binding;
    (void)limits_read(segment.handle, &names, /* recipients = */ 1, &view.why, &view.limits);
    const bool is_held = add_hold_to_view(&view, class);
    class->holding_id = limits_holding_id(&view.limits);

    view.mail = figures_of_class(class);
    update_stuck_time(&view, class, is_held);

    /* Only deferred mail is known to be of one sender. */
    struct mail_figures of_sender = view.mail;
    of_sender.queued = class->deferred.messages;
    of_sender.recipients = class->deferred.recipients;
    of_sender.oldest_s = oldest_s(&class->deferred);
    of_sender.repeated = class->deferred.repeated;
    of_sender.stuck_s = 0;

    mail_rows_add_sender(senders, &view, &of_sender);
    mail_rows_add_mail_class(rows, &view);
}

static bool class_is_worth_reporting(const struct mail_class *class,
                                     const struct mail_figures *mail) {
    if (mail_figures_matter(mail)) {
        return true;
    }

    const bool may_get_stuck = class->due_since != 0 || class->room_since != 0;
    return may_get_stuck || now - class->used_at < MINUTE_MS;
}

/* ---- the file ---- */

static struct mail_report *build_report(void) {
    struct mail_report *report = mail_report_create("Postfix");
    if (report == NULL) {
        return NULL;
    }

    struct mail_rows *rows = NULL;
    struct mail_rows *senders = NULL;
    TABLE_FOREACH(struct mail_class, class, &census.classes) {
        const struct mail_figures mail = figures_of_class(class);
        if (class_is_worth_reporting(class, &mail)) {
            add_class_to_rows(&rows, &senders, class);
        }
    }
    mail_report_add_rows(report, rows);
    mail_report_add_rows(report, senders);

    report->is_listed = census.listed_at != 0;
    report->untried = census.untried.messages;
    if (report->untried > 0) {
        report->untried_stuck_s = stuck_s(census.untried_since, settings->longest_rate_delay_ms);
    }
    report->lifetime_s = lifetimes_of_mail_s();
    problems_add_to_report(report);
    oversized_add_to_report(report);
    receiver_health_report(segment.handle, report, now / MS_PER_S);
    sender_tally_report(segment.handle, report, now / MS_PER_S);
    return report;
}

/* While mail leaves, report after the shortest pause. The end of an outage is reported at once,
 * because the operator looks right after a repair. */
static bool outcomes_need_report(const struct mail_outcomes *reported, int64_t age_ms) {
    enum { OUTAGE_FAILURES = 5 };
    const bool was_failing = reported->failures >= OUTAGE_FAILURES;
    if (age_ms < MIN_PAUSE_MS && !was_failing) {
        return false;
    }

    const struct mail_outcomes outcomes = sent_meter_read_all();
    if (age_ms < MIN_PAUSE_MS) {
        return outcomes.failures == 0;
    }
    return mail_outcomes_attempts(outcomes.minute) + mail_outcomes_attempts(reported->minute) > 0;
}

void report_update(pid_t master) {
    static int64_t due_at, reported_at;
    static int64_t reported_listing; /* census.listed_at at the last report */
    static struct mail_outcomes reported;

    const bool is_due = now >= due_at || census.listed_at != reported_listing ||
                        outcomes_need_report(&reported, now - reported_at) ||
                        (sender_tally_needs_report() && now - reported_at >= MIN_PAUSE_MS);
    if (segment.handle == NULL || !is_due) {
        return;
    }

    const int64_t began_cpu_ms = clock_read_ms(CLOCK_THREAD_CPUTIME_ID);
    note_deliveries(master);
    mail_report_publish(segment.handle, build_report());

    const int64_t pause_ms =
        MIN_PAUSE_MS + PAUSE_PER_WORK * (clock_read_ms(CLOCK_THREAD_CPUTIME_ID) - began_cpu_ms);
    due_at = now + MIN(pause_ms, MAX_PAUSE_MS);
    reported_at = now;
    reported_listing = census.listed_at;
    reported = sent_meter_read_all();
}

void report_close(void) {
    mail_report_publish(NULL, NULL);
}
