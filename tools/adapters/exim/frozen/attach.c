/* SPDX-License-Identifier: MIT */
/*
 * Call the library from a process of Exim, and write its problems to Exim's log.
 *
 * safe_call() opens the segment when it is first needed. Each delivery is a new process, so a
 * lasting problem would be logged for each of them. To avoid that, the processes share a *mark
 * file* (the setting mark=), which has a line for each problem that was logged. A call that
 * succeeds removes the file once it is a minute old, and logs the recovery.
 */
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "tools/adapters/exim/frozen/exim.h"
#include "tools/lib/safe_call.h"

enum { LOG_LINE_BYTES = 3 * TEXT_BYTES };

/* Exim exports one of these for its local_scan(), depending on its version. */
extern const char *expand_string(const char *text) __attribute__((weak));
extern const char *expand_string_2(const char *text, void *is_plain) __attribute__((weak));

/* Log through an ACL, because the parameters of Exim's log_write() differ between versions, and a
 * wrong call ends the process. */
void exim_log(const char *text) {
    enum { ESCAPE_BYTES = sizeof "\\x00" - 1, END_BYTES = sizeof "}}" };
    enum { EXPANSION_BYTES = LOG_LINE_BYTES * ESCAPE_BYTES }; /* a longer text is cut */
    char expansion[EXPANSION_BYTES] = "${acl{accept logwrite = slotshare: \\$acl_arg1}{";
    size_t length = strlen(expansion);

    /* Escape every byte, so that Exim expands nothing in the text. */
    for (const char *c = text; *c != '\0' && length + ESCAPE_BYTES + END_BYTES <= sizeof expansion;
         c++) {
        length +=
            (size_t)snprintf(expansion + length, ESCAPE_BYTES + 1, "\\x%02x", (unsigned char)*c);
    }
    memcpy(expansion + length, "}}", END_BYTES);

    if (expand_string_2 != NULL) {
        (void)expand_string_2(expansion, NULL);
    } else if (expand_string != NULL) {
        (void)expand_string(expansion);
    } else {
        (void)fprintf(stderr, "slotshare: %s\n", text);
    }
}

/* Add a line to the mark file, and return whether it is new there. If another process
 * has the lock, that one is logging now, so the line does not count as new. */
static bool add_line_to_mark_file(const char *path, const char *line) {
    enum { MARK_BYTES = 8192 }; /* after so many bytes of different problems, log no more */
    enum { MARK_MODE = 0600 };
    char logged[MARK_BYTES + 1];
    const int fd = open(path, O_RDWR | O_CREAT | O_APPEND | O_CLOEXEC | O_NOFOLLOW, MARK_MODE);
    if (fd < 0) {
        return true; /* without the file, each process logs for itself */
    }

    bool is_new = false;
    ssize_t length = -1;
    if (flock(fd, LOCK_EX | LOCK_NB) == 0) {
        length = read(fd, logged, MARK_BYTES);
    }
    if (length >= 0 && length < MARK_BYTES) {
        logged[length] = '\0';
        if (strstr(logged, line) == NULL) {
            is_new = dprintf(fd, "%s\n", line) > 0;
        }
    }

    (void)close(fd);
    return is_new;
}

/* Log each problem once: by the first process that meets it. */
static void log_problem(const struct settings *settings, int result, const char *reason) {
    static int last_result; /* the last problem of this process */
    char line[LOG_LINE_BYTES];
    (void)snprintf(line, sizeof line, "%.1000s; until this is fixed, mail is %s", reason,
                   describe_effect_on_mail(result, settings->hold != 0));

    if (result != last_result) {
        const bool is_new = settings->mark == NULL || add_line_to_mark_file(settings->mark, line);
        if (is_new) {
            exim_log(line);
        }
    }
    last_result = result;
}

/* The mark file is removed only when it is old. Otherwise, the log would fill if some
 * processes can use the segment and others cannot. */
static bool is_mark_file_old(const struct settings *settings) {
    enum { OLD_S = 60 };
    struct stat found;
    return settings->mark != NULL && lstat(settings->mark, &found) == 0 &&
           time(NULL) - found.st_mtime >= OLD_S;
}

int call_segment_and_log_errors(const struct settings *settings, struct call *call,
                                int (*function)(struct call *)) {
    call->place = &settings->place;
    const int result = safe_call(call, function);

    if (result == SLOTSHARE_ERECIPIENTS) { /* this is about one message, so log it each time */
        exim_log(call->reason);
    } else if (result < 0) {
        log_problem(settings, result, call->reason);
    } else if (is_mark_file_old(settings) && unlink(settings->mark) == 0) {
        exim_log("the segment is there again"); /* only the process that removes the file logs */
    }
    return result;
}
