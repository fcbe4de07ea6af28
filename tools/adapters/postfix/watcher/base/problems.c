/* SPDX-License-Identifier: MIT */
/*
 * The watcher's current warnings. They go to Postfix's log and into the report, and `slotshare
 * postfix check` lists them.
 */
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

static struct {
    char text[1024]; /* "": there is no such problem now */
    int64_t set_at;
    int64_t quiet_until; /* it is not logged again before this time */
    bool is_due;         /* it is still to be sent to postlogd */
} problems[PROBLEMS];

static int postlog = -1; /* a socket to postlogd(8) */

/* postlog(1) would do this, but Debian does not let other users than root run it. */
static void write_to_postlog(enum problem problem) {
    char line[sizeof problems->text + 256];
    char host[64] = "";
    if (!problems[problem].is_due || postlog < 0 || problems[problem].text[0] == '\0') {
        return;
    }

    (void)gethostname(host, sizeof host - 1);
    const int length = snprintf(line, sizeof line, "%s %s slotshare-watcher[%d]: warning: %s",
                                text_local_time(time(NULL), "%b %d %H:%M:%S").text, host, getpid(),
                                problems[problem].text);

    const ssize_t sent = send(postlog, line, (size_t)length, MSG_DONTWAIT | MSG_NOSIGNAL);
    problems[problem].is_due = sent < 0;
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
        const char *about;
        bool is_event; /* nothing clears it, so it would keep an alert firing */
    } kinds[PROBLEM_RECIPIENTS + 1] = {
        [PROBLEM_PRESENCE] = {"presence", false},
        [PROBLEM_SEGMENT] = {"segment", false},
        [PROBLEM_LISTING] = {"listing", false},
        [PROBLEM_RETRY] = {"retry", true},
        [PROBLEM_KEEPER] = {"keeper", false},
        [PROBLEM_RESOURCES] = {"resources", true},
        [PROBLEM_PROTOCOL] = {"protocol", true},
        [PROBLEM_QUEUE_FILE] = {"queue-file", true},
        [PROBLEM_TLS] = {"tls", true},
        [PROBLEM_SENDERS] = {"senders", true},
        [PROBLEM_EXPIRY] = {"expiry", false},
        [PROBLEM_LAST_ATTEMPT] = {"last-attempt", false},
        [PROBLEM_LOGINS] = {"logins", false},
        [PROBLEM_RECIPIENTS] = {"recipients", false},
    };

    for (enum problem i = 0; i <= PROBLEM_RECIPIENTS; i++) {
        const bool is_over = kinds[i].is_event && now - problems[i].set_at > REPEAT_MS;
        if (problems[i].text[0] != '\0' && !is_over) {
            mail_report_add_warning(report, kinds[i].about, problems[i].text);
        }
    }
}
