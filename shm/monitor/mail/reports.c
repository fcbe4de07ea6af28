/* SPDX-License-Identifier: MIT */
#include "shm/monitor/mail/reports.h"

#include <dirent.h>
#include <fcntl.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "conf/base/sender.h"
#include "shm/util/json_fields.h"
#include "shm/util/text.h"

enum { BYTES_MAX = 128 * 1024, TRIES = 3 };

json_t *mail_report_parse(const char *text, size_t size) {
    /* The end of a longer, earlier text can still follow. */
    json_t *report = json_loadb(text, size, JSON_DISABLE_EOF_CHECK, NULL);
    if (field_number(report, "format") != MAIL_REPORT_FORMAT) {
        json_decref(report);
        return NULL;
    }
    return report;
}

/* The holder writes in place, so a reading can meet half a text. */
static json_t *read_locked_report(int fd) {
    struct flock lock = {.l_type = F_RDLCK};
    if (fcntl(fd, F_GETLK, &lock) != 0 || lock.l_type == F_UNLCK) {
        return NULL;
    }
    char *text = malloc(BYTES_MAX);
    json_t *report = NULL;
    for (int i = 0; i < TRIES && text != NULL && report == NULL; i++) {
        const ssize_t size = pread(fd, text, BYTES_MAX, 0);
        report = size > 0 ? mail_report_parse(text, (size_t)size) : NULL;
    }
    free(text);
    return report;
}

static void add_report(DIR *directory, const char *name, json_t *out) {
    const int fd = openat(dirfd(directory), name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0) {
        return;
    }
    json_t *report = read_locked_report(fd);
    (void)close(fd);
    if (report != NULL) {
        const bool is_silent = field_number(report, "time") < time(NULL) - MAIL_REPORT_STALE_S;
        (void)json_object_set_new(report, "silent", json_boolean(is_silent));
        (void)json_array_append_new(out, report);
    }
}

json_t *mail_reports_read(const char *segment) {
    char path[PATH_MAX];
    json_t *out = json_array();
    path_beside_segment(segment, MAIL_REPORT_ENDING, path);
    char *slash = strrchr(path, '/');
    if (slash == NULL) {
        return out;
    }
    *slash = '\0';
    const char *prefix = slash + 1;
    DIR *directory = opendir(path);
    if (directory == NULL) {
        return out;
    }
    for (const struct dirent *entry;
         json_array_size(out) < MAIL_REPORTS_MAX && (entry = readdir(directory)) != NULL;) {
        if (strncmp(entry->d_name, prefix, strlen(prefix)) == 0) {
            add_report(directory, entry->d_name, out);
        }
    }
    (void)closedir(directory);
    return out;
}

int64_t mail_report_get_number_field(const json_t *object, const char *key) {
    const int64_t number = field_number(object, key);
    return number > 0 && number <= INT32_MAX ? number : 0;
}

void mail_row_name(const char *counter, char out[SLOTSHARE_COUNTER_MAX + 1]) {
    (void)snprintf(out, SLOTSHARE_COUNTER_MAX + 1, "%s", counter);
    char *last = strrchr(out, ',');
    if (last != NULL && strchr(last, ':') == NULL) {
        *last = '\0';
    }
}

const json_t *mail_report_find_row(const json_t *report, const char *counter) {
    char name[SLOTSHARE_COUNTER_MAX + 1];
    mail_row_name(counter_is_of_sender(counter) ? MAIL_ROW_OF_SENDERS : counter, name);
    return find_entry_by_name(json_object_get(report, "limits"), name);
}

bool mail_reports_show_no_backlog(const json_t *reports, const char *counter) {
    char name[SLOTSHARE_COUNTER_MAX + 1];
    size_t i;
    json_t *report;
    mail_row_name(counter, name); /* a full sender with mail has a row of its own */
    json_array_foreach(reports, i, report) {
        const json_t *row = find_entry_by_name(json_object_get(report, "limits"), name);
        if (!field_is_true(report, "listed") || field_is_true(report, "silent") ||
            field_is_true(report, "left_out") || mail_report_get_number_field(row, "queued") > 0) {
            return false;
        }
    }
    return json_array_size(reports) > 0;
}
