/* SPDX-License-Identifier: MIT */
/* Publish this process's report in a file beside the segment, and read those of all holders of the
 * host. */
#include "shm/monitor/mail/reports.h"

#include <dirent.h>
#include <fcntl.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include <slotshare/stat.h>

#include "shm/monitor/mail/limits.h"
#include "shm/util/report_file.h"
#include "shm/util/text.h"

#define ENDING "report-"

enum {
    BYTES_MAX = 128 * 1024,
    READ_TRIES = 3,
    ALIVE_S = 20, /* the step of a report's time, and so the longest pause between two texts */
    STALE_S = 60, /* a holder whose time is so old hangs */
};

/* ---- writing ---- */

/* Use the first name that is free, because holders can share a segment. @return -1: none is */
static int open_report(slotshare *handle, enum report_lock lock) {
    struct slotshare_segment_stat stat;
    if (slotshare_stat_segment(handle, &stat) != SLOTSHARE_OK) {
        return -1;
    }

    int fd = -1;
    for (int i = 0; i < MAIL_REPORTS_MAX && fd < 0; i++) {
        char ending[64];
        char path[PATH_MAX];
        (void)snprintf(ending, sizeof ending, ENDING "%u-%d", geteuid(), i);
        path_beside_segment(stat.path, ending, path);
        fd = report_open(path, lock);
    }
    return fd;
}

void mail_report_publish(slotshare *handle, struct mail_report *report) {
    static int file = -1;
    char *text = NULL;

    if (report != NULL) {
        report->time = time(NULL) / ALIVE_S * ALIVE_S;
        json_t *object = mail_report_encode(report);
        text = json_dumps(object, JSON_COMPACT);
        json_decref(object);
    }

    if (file < 0 && text != NULL && handle != NULL) {
        /* Only the bridge reports no queue. It also reads its own report, which a lock of the
         * process would not survive. */
        const enum report_lock lock =
            report->is_sent_only ? REPORT_LOCK_OF_FILE : REPORT_LOCK_OF_PROCESS;
        file = open_report(handle, lock);
    }

    if (file >= 0 && (text == NULL || !report_write(file, text, strlen(text)))) {
        (void)close(file); /* an old text would say that the holder hangs */
        file = -1;
    }

    free(text);
    mail_report_free(report);
}

/* ---- reading ---- */

/* Replace a report, unless it was made from this text. @return false: the text is no report */
static bool parse_if_changed(const char *text, struct mail_report **report) {
    const uint64_t hash = limits_hash_name(text);
    if (*report != NULL && (*report)->text_hash == hash) {
        return true;
    }

    /* The end of a longer, earlier text can still follow. */
    json_t *object = json_loads(text, JSON_DISABLE_EOF_CHECK, NULL);
    mail_report_free(*report);
    *report = mail_report_decode(object);
    json_decref(object);
    if (*report != NULL) {
        (*report)->text_hash = hash;
    }
    return *report != NULL;
}

/* The holder writes in place, so a reading can meet half a text, and is then repeated. */
static bool read_report(int fd, char text[BYTES_MAX], struct mail_report **report) {
    for (int i = 0; i < READ_TRIES; i++) {
        const ssize_t size = pread(fd, text, BYTES_MAX - 1, 0);
        text[size > 0 ? size : 0] = '\0';
        if (parse_if_changed(text, report)) {
            return true;
        }
    }
    return false;
}

/* A file without a lock is that of a holder that has ended. */
static bool read_if_locked(DIR *directory, const char *name, struct mail_report **report) {
    const int fd = openat(dirfd(directory), name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0) {
        return false;
    }

    struct flock lock = {.l_type = F_RDLCK};
    const bool is_locked = fcntl(fd, F_GETLK, &lock) == 0 && lock.l_type != F_UNLCK;
    char *text = malloc(BYTES_MAX);
    const bool is_read = is_locked && text != NULL && read_report(fd, text, report);

    free(text);
    (void)close(fd);
    return is_read;
}

/* @return the number of reports */
static size_t read_files(const char *segment, struct mail_report *report[MAIL_REPORTS_MAX]) {
    char path[PATH_MAX];

    path_beside_segment(segment, ENDING, path);

    /* Split the path into the directory and the beginning of the files' names. */
    char *prefix = strrchr(path, '/');
    if (prefix == NULL) {
        return 0;
    }
    *prefix++ = '\0';

    DIR *directory = opendir(path);
    if (directory == NULL) {
        return 0;
    }

    size_t count = 0;
    const struct dirent *entry;
    while (count < MAIL_REPORTS_MAX && (entry = readdir(directory)) != NULL) {
        if (strncmp(entry->d_name, prefix, strlen(prefix)) != 0) {
            continue;
        }
        if (read_if_locked(directory, entry->d_name, &report[count])) {
            count++;
        }
    }
    (void)closedir(directory);
    return count;
}

bool mail_reports_refresh(struct mail_reports *reports, const char *segment) {
    const uint32_t old_digest = reports->digest;

    reports->count = read_files(segment, reports->report);

    reports->digest = 0;
    for (size_t i = 0; i < reports->count; i++) {
        struct mail_report *report = reports->report[i];
        report->is_silent = report->time < time(NULL) - STALE_S;
        reports->digest += (uint32_t)report->text_hash + report->is_silent;
    }
    return reports->digest != old_digest;
}

bool mail_reports_show_no_backlog(const struct mail_reports *reports, const char *counter) {
    char name[SLOTSHARE_COUNTER_MAX + 1];
    mail_row_name(counter, name); /* a full sender with mail has a row of its own */

    for (size_t i = 0; i < reports->count; i++) {
        const struct mail_report *report = reports->report[i];
        const struct mail_row *row = mail_report_find_row(report, name);
        if (!report->is_listed || report->is_silent || report->left_out) {
            return false;
        }
        if (row != NULL && row->mail.queued > 0) {
            return false;
        }
    }
    return reports->count > 0;
}

/* ---- between bridges ---- */

json_t *mail_reports_encode(const struct mail_reports *reports) {
    json_t *array = json_array();
    for (size_t i = 0; i < reports->count; i++) {
        (void)json_array_append_new(array, mail_report_encode(reports->report[i]));
    }
    return array;
}

void mail_reports_decode(struct mail_reports *reports, const json_t *array) {
    mail_reports_clear(reports);
    for (size_t i = 0; i < json_array_size(array) && i < MAIL_REPORTS_MAX; i++) {
        struct mail_report *report = mail_report_decode(json_array_get(array, i));
        if (report != NULL) {
            reports->report[reports->count++] = report;
        }
    }
}

void mail_reports_copy(struct mail_reports *reports, const struct mail_reports *from) {
    mail_reports_clear(reports);
    for (size_t i = 0; i < from->count; i++) {
        struct mail_report *report = mail_report_copy(from->report[i]);
        if (report != NULL) {
            reports->report[reports->count++] = report;
        }
    }
}

void mail_reports_clear(struct mail_reports *reports) {
    for (size_t i = 0; i < MAIL_REPORTS_MAX; i++) {
        mail_report_free(reports->report[i]);
    }
    *reports = (struct mail_reports){0};
}
