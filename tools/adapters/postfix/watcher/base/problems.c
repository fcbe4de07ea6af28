/* SPDX-License-Identifier: MIT */
/*
 * The watcher's current warnings. They go to Postfix's log and into the report, and `slotshare
 * postfix check` lists them.
 *
 * Each kind of problem keeps only its latest text. Warnings go to syslog, and for a Postfix
 * with maillog_file also to postlogd(8). The socket to postlogd can come late, from an smtp
 * process, so a warning stays due until it has been sent. */
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <syslog.h>
#include <time.h>
#include <unistd.h>

#include "shm/monitor/mail/report.h"
#include "shm/util/text.h"
#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/base/problems.h"
#include "tools/adapters/postfix/watcher/base/settings.h"

enum { REPEAT_MS = 5 * 60 * 1000 }; /* each kind of problem is logged at most this often */

enum {
    TEXT_BYTES = 1024,
    LOG_PREFIX_BYTES = 256, /* room for the time, the host and the program before the text */
    HOST_BYTES = 64
};

static struct {
    char text[TEXT_BYTES]; /* "": there is no such problem now */
    int64_t set_at;
    int64_t quiet_until; /* it is not logged again before this time */
    bool is_due;         /* it is still to be sent to postlogd */
} problems[PROBLEMS];

static int postlog = -1; /* a socket to postlogd(8) */

/* postlog(1) would do this, but Debian does not let other users than root run it. */
static bool send_to_postlog(const char *level, const char *text) {
    char line[TEXT_BYTES + LOG_PREFIX_BYTES];
    char host[HOST_BYTES] = "";

    (void)gethostname(host, sizeof host - 1);
    (void)snprintf(line, sizeof line, "%s %s slotshare-watcher[%d]: %s%s",
                   text_local_time(time(NULL), "%b %d %H:%M:%S").text, host, getpid(), level, text);
    return send(postlog, line, strlen(line), MSG_DONTWAIT | MSG_NOSIGNAL) >= 0;
}

/* Send a problem to postlogd if it is due. */
static void write_to_postlog(enum problem problem) {
    if (problems[problem].is_due && postlog >= 0 && problems[problem].text[0] != '\0') {
        problems[problem].is_due = !send_to_postlog("warning: ", problems[problem].text);
    }
}

bool problems_log_info(char *text) {
    (void)text_make_printable(text);
    if (settings->has_log_file) {
        return postlog >= 0 && send_to_postlog("", text);
    }

    syslog(LOG_INFO, "%s", text);
    return true;
}

void problems_set_postlog_socket(int fd) {
    (void)close(postlog);
    postlog = fd;

    for (enum problem i = 0; i < PROBLEMS; i++) {
        write_to_postlog(i);
    }
}

void problem_set(enum problem problem, const char *format, ...) {
    char *text = problems[problem].text;

    va_list arguments;
    va_start(arguments, format);
    /* NOLINTNEXTLINE(clang-analyzer-valist.Uninitialized): va_start() is above */
    (void)vsnprintf(text, sizeof problems[problem].text, format, arguments);
    va_end(arguments);

    (void)text_make_printable(text);
    problems[problem].set_at = now;
    if (now < problems[problem].quiet_until) {
        return;
    }

    problems[problem].quiet_until = now + REPEAT_MS;
    syslog(LOG_WARNING, "warning: %s", text);
    problems[problem].is_due = settings->has_log_file;
    write_to_postlog(problem);
}

void problem_clear(enum problem problem) {
    problems[problem].text[0] = '\0';
}

void problems_list(char *out, size_t size) {
    out[0] = '\0';
    for (enum problem i = 0; i < PROBLEM_CHECKED; i++) {
        const size_t used = strlen(out);
        if (problems[i].text[0] != '\0') {
            (void)snprintf(out + used, size - used, "%s\n", problems[i].text);
        }
    }
}

void problems_add_to_report(struct mail_report *report) {
    static const struct {
        const char *about; /* its name in the report */
        bool is_event; /* it leaves the report after REPEAT_MS, or it would keep an alert firing */
    } kinds[PROBLEM_CHECKED] = {
        [PROBLEM_PRESENCE] = {.about = "presence"},
        [PROBLEM_SEGMENT] = {.about = "segment"},
        [PROBLEM_LISTING] = {.about = "listing"},
        [PROBLEM_RETRY] = {.about = "retry", .is_event = true},
        [PROBLEM_KEEPER] = {.about = "keeper"},
        [PROBLEM_RESOURCES] = {.about = "resources", .is_event = true},
        [PROBLEM_PROTOCOL] = {.about = "protocol", .is_event = true},
        [PROBLEM_QUEUE_FILE] = {.about = "queue-file", .is_event = true},
        [PROBLEM_TLS] = {.about = "tls", .is_event = true},
        [PROBLEM_SENDERS] = {.about = "senders", .is_event = true},
        [PROBLEM_EXPIRY] = {.about = "expiry"},
        [PROBLEM_LAST_ATTEMPT] = {.about = "last-attempt"},
        [PROBLEM_LOGINS] = {.about = "logins"},
    };

    for (enum problem i = 0; i < PROBLEM_CHECKED; i++) {
        const bool is_over = kinds[i].is_event && now - problems[i].set_at > REPEAT_MS;
        if (problems[i].text[0] != '\0' && !is_over) {
            mail_report_add_warning(report, kinds[i].about, problems[i].text);
        }
    }
}
