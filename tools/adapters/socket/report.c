/* SPDX-License-Identifier: MIT */
/*
 * Publish a report for `slotshare status` every few seconds: the service's last warning, the health
 * of receivers, the tally of senders, and rows for the mail that waits or was sent. The rows come
 * from the classes of the backlog (backlog.h), each of which is the mail with the same limits.
 *
 * Mail is *held* while a limit refuses it, and *stuck* if it stays although no limit explains that.
 * To see the difference, each report also updates the times in a class: when it was last held, and
 * since when its mail has been due.
 */
#include <string.h>

#include "base/macros.h"
#include "shm/monitor/mail/receiver_health.h"
#include "shm/monitor/mail/rows.h"
#include "shm/monitor/mail/sender_tally.h"
#include "tools/adapters/exim/service/queue_runs.h"
#include "tools/adapters/lib/service/booking.h"
#include "tools/adapters/lib/service/service.h"
#include "tools/adapters/socket/base/backlog.h"

enum { PUBLISH_EVERY_MS = 2000 };

/* Read the limits of a class into its view, and return whether they would delay its mail now.
 * Minutes can pass until a client asks again, so only a new reading shows that a refusal still
 * stands. A client that hangs keeps its slots and reservations. So while it is silent, only a limit
 * for which waiting is futile counts as a reason. */
static bool read_what_holds_mail(struct mail_class_view *view, struct slotshare_connection to) {
    (void)limits_read(view->handle, &to, view->recipients, &view->why, &view->limits);
    if (backlog_client_is_silent()) {
        return limits_find_futile(&view->limits, 0) != NULL;
    }

    for (unsigned i = 0; i < view->limits.count; i++) {
        booking_add_to_view(&view->limits.bound[i], view->recipients);
    }
    return limits_would_hold_mail(&view->limits);
}

/* Update the times of a class, and add it to the rows of limits and of senders, unless it has
 * nothing to show.
 * @param delivery_at  when any client last had a delivery */
static void add_mail_class_to_rows(slotshare *handle, struct mail_rows **rows,
                                   struct mail_rows **senders, struct backlog_class *class,
                                   int64_t delivery_at) {
    const int64_t now = service_clock();
    struct slotshare_connection to = {
        .binding = class->binding, .domain = class->domain, .host = class->host};
    struct mail_class_view view = {.handle = handle, .binding = class->binding};

    view.mail = mail_figures_of_meter(&class->meter, now);
    view.mail.queued = class->queued;
    view.mail.recipients = class->recipients;
    view.mail.oldest_s = class->oldest_s;
    view.mail.repeated = class->repeated;
    view.mail.retrying = class->retrying;
    view.mail.retrying_recipients = class->retrying_recipients;
    view.recipients = class->queued > 0 ? class->next_recipients : 1;

    /* Mail that its client does not count may have been deleted. So each report restarts the
     * time for which it has been due. */
    if (!class->is_certain || class->due_since == 0) {
        class->due_since = now;
    }
    if (!mail_figures_matter(&view.mail)) {
        class->room_since = 0;
        return;
    }
    if (read_what_holds_mail(&view, to) && class->queued > 0) {
        class->held_at = now;
    }

    class->holding_id = limits_holding_id(&view.limits);
    mail_rows_add_sender(senders, &view, &view.mail);

    const int64_t held_at = class->queued > 0 ? class->held_at : 0;
    view.mail.stuck_s =
        mail_held_in_vain_s(&view, &class->room_since, class->meter.recorded_at, held_at, now);
    if (view.mail.stuck_s == 0) {
        const int64_t free_since = MAX(class->due_since, class->held_at);
        view.mail.stuck_s = mail_stuck_s(free_since, delivery_at, now, now);
    }
    mail_rows_add_mail_class(rows, &view);
}

static void add_rows(struct mail_report *report, slotshare *handle, int64_t delivery_at) {
    struct backlog_class untried;
    struct backlog_class *classes = backlog_sum_by_class(&untried);
    struct mail_rows *rows = NULL;
    struct mail_rows *senders = NULL;

    for (size_t i = 0; i < BACKLOG_CLASSES; i++) {
        delivery_at = MAX(delivery_at, classes[i].meter.recorded_at);
    }

    for (size_t i = 0; i < BACKLOG_CLASSES; i++) {
        if (classes[i].cached.key != 0) {
            add_mail_class_to_rows(handle, &rows, &senders, &classes[i], delivery_at);
        }
    }
    mail_report_add_rows(report, rows);
    mail_report_add_rows(report, senders);

    const int64_t now = service_clock();
    const int64_t tried_at = now - 1000 * untried.oldest_s;
    report->untried = untried.queued;
    report->untried_stuck_s = mail_stuck_s(tried_at, delivery_at, now, now);
}

/* Only these mail servers tell the service of each recipient's fate. */
static bool tallies_senders(const struct service *service) {
    const char *server = empty_if_null(service->server);
    return strcmp(server, "Exim") == 0 || strcmp(server, "Haraka") == 0;
}

/* @return NULL: there is nothing to report, or no memory */
static struct mail_report *build_report(struct service *service) {
    const bool is_listed = service->names_messages && service->segment.handle != NULL;
    char warning[SERVICE_WARNING_BYTES];
    service_recent_warning(warning);
    if (!is_listed && !service->knows_outcomes && !tallies_senders(service) && warning[0] == '\0') {
        return NULL;
    }

    const char *server = service->server != NULL ? service->server : service_program;
    struct mail_report *report = mail_report_create(server);
    if (report == NULL) {
        return NULL;
    }

    if (warning[0] != '\0') {
        mail_report_add_warning(report, service_program, warning);
    }
    queue_runs_report(report);
    if (is_listed) {
        report->is_listed = true;
        report->tried_only = strcmp(server, "Exim") == 0;
        add_rows(report, service->segment.handle, service->delivery_at);
    }
    if (service->knows_outcomes) {
        receiver_health_report(service->segment.handle, report, service_clock() / 1000);
    }
    if (tallies_senders(service)) {
        sender_tally_report(service->segment.handle, report, service_clock() / 1000);
    }
    return report;
}

void backlog_publish_report_if_due(struct service *service) {
    static int64_t due_at;
    if (service_clock() < due_at) {
        return;
    }
    due_at = service_clock() + PUBLISH_EVERY_MS;

    /* A lease shows that a delivery is going on, unless its client hangs. */
    if (service->leases != NULL && !backlog_client_is_silent()) {
        service->delivery_at = service_clock();
    }
    mail_report_publish(service->segment.handle, build_report(service));
}
