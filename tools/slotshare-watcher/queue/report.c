/* SPDX-License-Identifier: MIT */
/*
 * Publish the watcher's warnings and its census for `slotshare status`, as a report
 * (shm/monitor/mail/report.h).
 *
 * shm/monitor/mail/rows.h says when a class is stuck. Mail that Postfix has not tried has no class,
 * and is stuck if none of it leaves while Postfix sends nothing else.
 */
#include <string.h>
#include <time.h>

#include "base/macros.h"
#include "shm/monitor/mail/receiver_health.h"
#include "shm/monitor/mail/rows.h"
#include "shm/system/clock.h"
#include "shm/util/text.h"
#include "tools/lib/service/children.h"
#include "tools/lib/service/events.h"
#include "tools/slotshare-watcher/base/connection.h"
#include "tools/slotshare-watcher/base/problems.h"
#include "tools/slotshare-watcher/base/route.h"
#include "tools/slotshare-watcher/base/segment.h"
#include "tools/slotshare-watcher/base/settings.h"
#include "tools/slotshare-watcher/queue/census.h"
#include "tools/slotshare-watcher/queue/queue.h"

enum {
    EVERY_MS = 2000,
    SLOWEST_MS = 20000,
    DUTY = 100, /* while no mail leaves, the pause is so many times as long as the work */
    MINUTE_MS = 60000,
    AGENTS_MS = 10000,
};

/* ---- why mail waits ---- */

static void note_open_connections(void) {
    const struct connection *connection;
    TAILQ_FOREACH(connection, &connections, link) {
        struct mail_class *class = census_class_of(&connection->route);
        if (class != NULL) {
            class->explained_at = now;
        }
    }
}

static bool delivers_locally(pid_t master) {
    static const char *const agents[] = {"local\n", "virtual\n", "lmtp\n", "pipe\n"};
    static pid_t children[32768];
    char name[64];
    size_t count = 0;
    (void)add_children_of_process(master, children, &count, ARRAY_SIZE(children));

    for (size_t i = 0; i < count; i++) {
        (void)read_proc_pid_file(children[i], "comm", name, sizeof name);
        for (size_t j = 0; j < ARRAY_SIZE(agents); j++) {
            if (strcmp(name, agents[j]) == 0) {
                return true;
            }
        }
    }
    return false;
}

/* Mail that names no route can be for a slow mailbox. If the queue manager hangs instead, the
 * agents for those end after max_idle. */
static void note_local_deliveries(pid_t master) {
    static int64_t due_at;
    if (now < due_at) {
        return;
    }
    due_at = now + AGENTS_MS;
    if (!delivers_locally(master)) {
        return;
    }

    census.untried_moved_at = now;
    TABLE_FOREACH(struct mail_class, class, &census.classes) {
        if (class->deferred.messages == 0) {
            class->explained_at = now;
        }
    }
}

static int64_t oldest_s(const struct tally *mail) {
    return mail->messages > 0 ? time(NULL) - mail->first_arrival : 0;
}

/* Return for how long mail is stuck; 0: it is not. */
static int64_t stuck_s(const struct tally *mail, int64_t explained_at, int64_t rate_delay_ms) {
    return mail_stuck_s(oldest_s(mail), explained_at, census.listed_at - rate_delay_ms, now);
}

/* ---- rows ---- */

static struct mail_figures queue_statistics_of_class(const struct mail_class *class) {
    const int64_t rate_delay_ms = settings_find_service(class->route.service)->rate_delay_ms;
    struct mail_figures mail = mail_figures_of_meter(&class->meter, now);
    mail.queued = class->queued.messages;
    mail.recipients = class->queued.recipients;
    mail.oldest_s = oldest_s(&class->queued);
    mail.repeated = class->queued.repeated;
    mail.guessed = MAX(0, class->queued.messages - class->deferred.messages);
    mail.retrying = class->retrying.messages;
    mail.retrying_recipients = class->retrying.recipients;
    mail.stuck_s =
        stuck_s(&class->queued, MAX(class->explained_at, class->meter.recorded_at), rate_delay_ms);
    return mail;
}

/* Those of the average message or, if it has more, of the oldest, behind which the others stand. */
static unsigned recipients_that_must_fit(const struct mail_class *class) {
    const int64_t messages = class->queued.messages;
    const int64_t each = messages > 0 ? (class->queued.recipients + messages - 1) / messages : 1;
    const int64_t recipients = MAX(each, class->deferred.oldest_recipients);
    return route_max_recipients(&class->route,
                                (unsigned)MIN(recipients, (int64_t)settings->recipient_limit));
}

static void add_mail_class_to_rows(struct mail_rows **rows, struct mail_rows **senders,
                                   struct mail_class *class) {
    struct slotshare_connection names = route_connection_names(&class->route);
    struct mail_class_view view; /* too large to clear for each of thousands of classes */
    view.handle = segment.handle;
    view.binding = class->route.binding;
    (void)limits_read(segment.handle, &names, recipients_that_must_fit(class), &view.why,
                      &view.limits);
    if (limits_explain_wait(&view.limits) || service_is_in_defer_transports(class->route.service)) {
        class->explained_at = now;
    }
    class->holding_id = limits_holding_id(&view.limits);
    view.mail = queue_statistics_of_class(class);
    struct mail_figures own = view.mail; /* only deferred mail is known to be of one sender */
    own.queued = class->deferred.messages;
    own.recipients = class->deferred.recipients;
    own.oldest_s = oldest_s(&class->deferred);
    own.repeated = class->deferred.repeated;
    own.stuck_s = 0;
    mail_rows_add_sender(senders, &view, &own);
    mail_rows_add_mail_class(rows, &view);
}

/* ---- the file ---- */

static struct mail_report *build_report(void) {
    struct mail_report *report = mail_report_create("Postfix");
    if (report == NULL) {
        return NULL;
    }

    struct mail_rows *rows = NULL, *senders = NULL;
    note_open_connections();
    census_note_attempts_in_progress();
    TABLE_FOREACH(struct mail_class, class, &census.classes) {
        const struct mail_figures mail = queue_statistics_of_class(class);
        if (mail_figures_matter(&mail) || now - class->used_at < MINUTE_MS) {
            add_mail_class_to_rows(&rows, &senders, class);
        }
    }
    mail_report_add_rows(report, rows);
    mail_report_add_rows(report, senders);

    report->is_listed = census.listed_at != 0;
    report->untried = census.untried.messages;
    report->untried_stuck_s =
        stuck_s(&census.untried, census.untried_moved_at, settings->longest_rate_delay_ms);
    report->lifetime_s = lifetime_of_mail_s();
    problems_add_to_report(report);
    receiver_health_report(segment.handle, report, now / 1000);
    return report;
}

/* After a repair, the operator looks at once. */
static bool outcomes_need_report(const struct mail_outcomes *reported, int64_t age_ms) {
    enum { OUTAGE = 5 };
    const bool was_failing = reported->failures >= OUTAGE;
    if (age_ms < EVERY_MS && !was_failing) {
        return false;
    }

    const struct mail_outcomes outcomes = sent_meter_read_all();
    if (age_ms < EVERY_MS) {
        return outcomes.failures == 0;
    }
    return mail_outcomes_attempts(outcomes.minute) + mail_outcomes_attempts(reported->minute) > 0;
}

void report_update(pid_t master) {
    static int64_t due_at, reported_at, reported_listing;
    static struct mail_outcomes reported;
    const bool is_due = now >= due_at || census.listed_at != reported_listing ||
                        outcomes_need_report(&reported, now - reported_at);
    if (segment.handle == NULL || !is_due) {
        return;
    }

    const int64_t began = clock_read_ms(CLOCK_THREAD_CPUTIME_ID);
    note_local_deliveries(master);
    mail_report_publish(segment.handle, build_report());

    const int64_t pause = EVERY_MS + DUTY * (clock_read_ms(CLOCK_THREAD_CPUTIME_ID) - began);
    due_at = now + MIN(pause, SLOWEST_MS);
    reported_at = now;
    reported_listing = census.listed_at;
    reported = sent_meter_read_all();
}

void report_close(void) {
    mail_report_publish(NULL, NULL);
}
