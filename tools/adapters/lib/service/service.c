/* SPDX-License-Identifier: MIT */
/* The log of a service, which is its standard error, and its limit on open files.
 *
 * A *warning* is a log line about a fault that an operator must fix. The last one is also kept for
 * ten minutes, so that the service can put it into its report for monitors. */
#include "tools/adapters/lib/service/service.h"

#include <pthread.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <sys/resource.h>
#include <syslog.h>
#include <unistd.h>

#include "shm/system/clock.h"
#include "shm/util/sd_notify.h"
#include "shm/util/text.h"

/* The last warning, for the service's report. */
static struct {
    pthread_mutex_t lock;
    char text[SERVICE_WARNING_BYTES];
    int64_t shown_until; /* in ms of clock_ms() */
} warning = {.lock = PTHREAD_MUTEX_INITIALIZER};

static void log_line(bool is_warning, const char *format, va_list arguments) {
    enum { SHOWN_MS = 10 * 60 * 1000 };
    char line[4096];

    /* NOLINTNEXTLINE(clang-analyzer-valist.Uninitialized): the caller has started it */
    (void)vsnprintf(line, sizeof line, format, arguments);
    const char *prefix = is_warning ? journal_prefix(STDERR_FILENO, LOG_WARNING) : "";
    fprintf(stderr, "%s%s: %s\n", prefix, service_program, text_make_printable(line));

    if (is_warning) {
        (void)pthread_mutex_lock(&warning.lock);
        (void)snprintf(warning.text, sizeof warning.text, "%.*s", SERVICE_WARNING_BYTES - 1, line);
        warning.shown_until = clock_ms() + SHOWN_MS;
        (void)pthread_mutex_unlock(&warning.lock);
    }
}

void service_log(const char *format, ...) {
    va_list arguments;
    va_start(arguments, format);
    log_line(/* is_warning = */ false, format, arguments);
    va_end(arguments);
}

void service_warn(const char *format, ...) {
    va_list arguments;
    va_start(arguments, format);
    log_line(/* is_warning = */ true, format, arguments);
    va_end(arguments);
}

void service_end_warning(const char *prefix) {
    (void)pthread_mutex_lock(&warning.lock);
    if (strncmp(warning.text, prefix, strlen(prefix)) == 0) {
        warning.shown_until = 0;
    }
    (void)pthread_mutex_unlock(&warning.lock);
}

void service_recent_warning(char out[SERVICE_WARNING_BYTES]) {
    (void)pthread_mutex_lock(&warning.lock);
    const bool is_recent = clock_ms() < warning.shown_until;
    (void)snprintf(out, SERVICE_WARNING_BYTES, "%s", is_recent ? warning.text : "");
    (void)pthread_mutex_unlock(&warning.lock);
}

uint64_t service_raise_fd_limit(void) {
    struct rlimit files;
    if (getrlimit(RLIMIT_NOFILE, &files) != 0) {
        return 0;
    }

    files.rlim_cur = files.rlim_max;
    (void)setrlimit(RLIMIT_NOFILE, &files);
    return files.rlim_max;
}
