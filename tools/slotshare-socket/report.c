/* SPDX-License-Identifier: MIT */
/* Publish the service's last warning, and the backlog of its clients, for `slotshare status`. */
#include <string.h>

#include "shm/util/text.h"
#include "tools/lib/mail_rows.h"
#include "tools/lib/service.h"
#include "tools/slotshare-socket/backlog.h"

enum { EVERY_MS = 2000 };

static void add_mail_class_to_rows(slotshare *handle, json_t *rows, json_t *senders,
                                   const struct backlog_class *class) {
    struct slotshare_connection to = {class->binding, class->domain, class->host};
    struct mail_class_view view = {.handle = handle, .binding = class->binding};
    view.mail = mail_figures_of_meter(&class->meter, service_clock());
    view.mail.queued = class->queued;
    view.mail.recipients = class->recipients;
    view.mail.oldest_s = class->oldest_s;
    if (view.mail.queued > 0 || view.mail.sent > 0) {
        const int64_t each =
            class->queued > 0 ? (class->recipients + class->queued - 1) / class->queued : 1;
        (void)limits_read(handle, &to, (unsigned)each, &view.why, &view.limits);
        for (unsigned i = 0; i < view.limits.count && view.mail.queued > 0; i++) {
            if (bound_explains_wait(&view.limits.bound[i])) {
                backlog_note_wait_explained();
            }
        }
        mail_rows_add_mail_class(rows, &view);
        mail_rows_add_sender(senders, &view, &view.mail);
    }
}

static void add_rows(json_t *report, slotshare *handle) {
    const struct backlog_class *classes = backlog_sum_by_class();
    json_t *rows = json_object(), *senders = json_object();
    for (size_t i = 0; i < BACKLOG_CLASSES; i++) {
        if (classes[i].cached.key != 0) {
            add_mail_class_to_rows(handle, rows, senders, &classes[i]);
        }
    }
    mail_report_add_rows(report, rows);
    mail_report_add_rows(report, senders);
}

/* @return NULL: there is nothing to report */
static json_t *report_json(const struct service *service) {
    const bool is_listed = service->names_messages && service->segment.handle != NULL;
    char warning[SERVICE_WARNING_BYTES];
    service_recent_warning(warning);
    if (!is_listed && warning[0] == '\0') {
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
