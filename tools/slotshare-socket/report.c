/* SPDX-License-Identifier: MIT */
/* Publish the service's last warning, and the backlog of its clients, for `slotshare status`. */
#include <string.h>

#include "shm/monitor/mail/receiver_health.h"
#include "shm/monitor/mail/rows.h"
#include "shm/util/text.h"
#include "tools/lib/service/service.h"
#include "tools/slotshare-socket/base/backlog.h"

enum { EVERY_MS = 2000 };

/* A client that hangs keeps its slots, so a limit that is only full explains nothing then. */
static bool wait_is_explained(const struct limits_view *limits) {
    return limits_explain_wait(limits) &&
           (!backlog_client_is_silent() || limits_find_futile(limits, 0) != NULL);
}

static void add_mail_class_to_rows(slotshare *handle, json_t *rows, json_t *senders,
                                   struct backlog_class *class) {
    const int64_t now = service_clock();
    struct slotshare_connection to = {class->binding, class->domain, class->host};
    struct mail_class_view view = {.handle = handle, .binding = class->binding};
    view.mail = mail_figures_of_meter(&class->meter, now);
    view.mail.queued = class->queued;
    view.mail.recipients = class->recipients;
    view.mail.oldest_s = class->oldest_s;
    view.mail.repeated = class->repeated;
    view.mail.retrying = class->retrying;
    view.mail.retrying_recipients = class->retrying_recipients;
    if (!class->is_certain) {
        class->explained_at = now;
    }
    if (!mail_figures_matter(&view.mail)) {
        return;
    }
    const int64_t each = class->queued > 0 ? (class->recipients - 1) / class->queued + 1 : 1;
    (void)limits_read(handle, &to, (unsigned)each, &view.why, &view.limits);
    class->holding_id = limits_holding_id(&view.limits);
    if (class->queued > 0 && wait_is_explained(&view.limits)) {
        class->explained_at = now;
        backlog_note_wait_explained();
    }
    mail_rows_add_sender(senders, &view, &view.mail);
    view.mail.stuck_s = mail_stuck_s(class->oldest_s, class->explained_at, now, now);
    mail_rows_add_mail_class(rows, &view);
}

static void add_rows(json_t *report, slotshare *handle) {
    struct backlog_class untried;
    struct backlog_class *classes = backlog_sum_by_class(&untried);
    json_t *rows = json_object(), *senders = json_object();
    for (size_t i = 0; i < BACKLOG_CLASSES; i++) {
        if (classes[i].cached.key != 0) {
            add_mail_class_to_rows(handle, rows, senders, &classes[i]);
        }
    }
    mail_report_add_rows(report, rows);
    mail_report_add_rows(report, senders);
    const int64_t now = service_clock(), tried_at = now - 1000 * untried.oldest_s;
    const int64_t stuck_s = mail_stuck_s(untried.oldest_s, tried_at, now, now);
    (void)json_object_set_new(report, "untried", json_integer(untried.queued));
    (void)json_object_set_new(report, "untried_stuck_s", json_integer(stuck_s));
}

/* @return NULL: there is nothing to report */
static json_t *report_json(const struct service *service) {
    const bool is_listed = service->names_messages && service->segment.handle != NULL;
    char warning[SERVICE_WARNING_BYTES];
    service_recent_warning(warning);
    if (!is_listed && !service->knows_outcomes && warning[0] == '\0') {
        return NULL;
    }
    json_t *warnings = warning[0] == '\0' ? json_array()
                                          : json_pack("[{s:s, s:o}]", "about", service_program,
                                                      "text", text_to_json_string(warning));
    json_t *report = mail_report_create(service->server != NULL ? service->server : service_program,
                                        warnings, is_listed);
    if (is_listed) {
        const bool is_exim = service->server != NULL && strcmp(service->server, "Exim") == 0;
        (void)json_object_set_new(report, "tried_only", json_boolean(is_exim));
        add_rows(report, service->segment.handle);
    }
    receiver_health_report(report, service_clock() / 1000);
    return report;
}

void backlog_publish_report_if_due(struct service *service) {
    static int64_t due_at;
    if (service_clock() >= due_at) {
        due_at = service_clock() + EVERY_MS;
        if (service->leases != NULL) {
            backlog_note_wait_explained();
        }
        mail_report_publish(service->segment.handle, report_json(service));
    }
}
