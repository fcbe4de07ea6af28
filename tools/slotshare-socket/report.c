/* SPDX-License-Identifier: MIT */
/* Publish the backlog and the last warning, in the format of shm/monitor/mail/reports.h. */
#include "tools/lib/report.h"

#include <time.h>

#include "shm/monitor/mail/reports.h"
#include "shm/util/text.h"
#include "tools/lib/mail_rows.h"
#include "tools/slotshare-socket/backlog.h"

enum { EVERY_MS = 3000 };

static void add_class(slotshare *handle, json_t *rows, const struct backlog_class *class) {
    struct slotshare_connection to = {class->binding, class->domain, class->host};
    struct mail_class_view view = {.handle = handle, .binding = class->binding};
    view.mail = mail_figures_of_meter(&class->meter, service_clock());
    view.mail.queued = class->queued;
    view.mail.recipients = class->recipients;
    view.mail.oldest_s = class->oldest_s;
    if (view.mail.queued > 0 || view.mail.sent > 0) {
        (void)limits_read(handle, &to, 1, &view.why, &view.limits);
        mail_rows_add(rows, &view);
    }
}

static json_t *report_json(const struct service *service, const char *warning) {
    const struct backlog_class *classes = backlog_count();
    json_t *rows = json_object();
    bool left_out = false;
    for (size_t i = 0; i < BACKLOG_CLASSES; i++) {
        if (classes[i].cached.key != 0) {
            add_class(service->segment.handle, rows, &classes[i]);
        }
    }
    json_t *limits = mail_rows_choose(rows, &left_out);
    json_decref(rows);
    json_t *warnings = warning[0] == '\0' ? json_array()
                                          : json_pack("[{s:s, s:o}]", "about", service_program,
                                                      "text", text_json(warning));
    return json_pack("{s:i, s:s, s:I, s:o, s:b, s:i, s:b, s:o}", "format", MAIL_REPORT_FORMAT,
                     "server", service->serves_exim ? "Exim" : service_program, "time",
                     (json_int_t)time(NULL), "warnings", warnings, "listed",
                     service->names_messages, "untried", 0, "left_out", left_out, "limits", limits);
}

void backlog_report(struct service *service) {
    static int file = -1;
    static int64_t due_at;
    char warning[SERVICE_WARNING_BYTES];
    if (service_clock() < due_at) {
        return;
    }
    service_recent_warning(warning);
    due_at = service_clock() + EVERY_MS;
    /* Without a report, the backlog is unknown. */
    const bool is_due =
        service->segment.handle != NULL && (service->names_messages || warning[0] != '\0');
    if (file < 0 && is_due) {
        file = mail_report_open(service->segment.handle);
    }
    report_write_json(&file, file >= 0 && is_due ? report_json(service, warning) : NULL);
}
