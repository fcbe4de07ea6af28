/* SPDX-License-Identifier: MIT */
/*
 * Exchange the reports of one host (report.h) through files beside the segment. Each holder of
 * slots writes its report as JSON into a file NAME.report-UID-N, in place, and keeps a lock on that
 * file. A reader concludes:
 *
 * - without a lock, the holder has ended, and the file is ignored;
 * - with a lock and a `time` older than STALE_S, the holder hangs.
 *
 * Bridges send the reports of their host to each other as a JSON array.
 */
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

#define REPORT_ENDING "report-" /* follows the segment's name, and precedes "UID-N" */

enum {
    BYTES_MAX = 128 * 1024, /* how much of a file is read, with a terminator */
    READ_TRIES = 3,
    ALIVE_S = 20, /* the step of a report's time, and so the longest pause between two texts */
    STALE_S = 60, /* a holder whose time is so old hangs */
};

/* ---- writing ---- */

/* Open and lock a file for this process, and return its descriptor; -1: there is none. Use the
 * first name that is free, because several holders can share a segment. */
static int open_report(slotshare *handle, enum report_lock lock) {
    struct slotshare_segment_stat stat;
    if (slotshare_stat_segment(handle, &stat) != SLOTSHARE_OK) {
        return -1;
    }

    int fd = -1;
    for (int i = 0; i < MAIL_REPORTS_MAX && fd < 0; i++) {
        char ending[64];
        char path[PATH_MAX];
        (void)snprintf(ending, sizeof ending, REPORT_ENDING "%u-%d", geteuid(), i);
        path_beside_segment(stat.path, ending, path);
        fd = report_open(path, lock);
    }
    return fd;
}

void mail_report_publish(slotshare *handle, struct mail_report *report) {
    static int file = -1; /* stays open, because it holds the lock */
    char *text = NULL;

    if (report != NULL) {
        report->time = time(NULL) / ALIVE_S * ALIVE_S;
        json_t *object = mail_report_encode(report);
        text = json_dumps(object, JSON_COMPACT);
        json_decref(object);
    }

    if (file < 0 && text != NULL && handle != NULL) {
        /* Only the bridge's report is `is_sent_only`. The bridge also reads its own file, and
         * closing it after that would end a lock that belongs to the process. */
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

/* Read the reports of all holders that run into the array, and return their number. An entry
 * that the array has already is kept if its text is the same, and otherwise freed and replaced. */
static size_t read_files(const char *segment, struct mail_report *report[MAIL_REPORTS_MAX]) {
    char path[PATH_MAX];

    path_beside_segment(segment, REPORT_ENDING, path);

    /* Split the path into the directory and the beginning of the files' names. */
    char *slash = strrchr(path, '/');
    if (slash == NULL) {
        return 0;
    }
    *slash = '\0';
    const char *prefix = slash + 1;

    DIR *directory = opendir(path);
    if (directory == NULL) {
        return 0;
    }

    size_t count = 0;
    while (count < MAIL_REPORTS_MAX) {
        const struct dirent *entry = readdir(directory);
        if (entry == NULL) {
            break;
        }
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

    /* The digest is a sum, so the order of the files does not matter. */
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
