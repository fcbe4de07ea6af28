/* SPDX-License-Identifier: MIT */
/*
 * Open the segment in an Exim process when it is first needed, and log problems with it without
 * repeating the same line for every delivery.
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

/* Exim exports one of these for its local_scan(), depending on its version. */
extern const char *expand_string(const char *text) __attribute__((weak));
extern const char *expand_string_2(const char *text, void *is_plain) __attribute__((weak));

/* Log through an ACL, because the parameters of Exim's log_write() differ between versions, and a
 * wrong call ends the process. */
void exim_log(const char *text) {
    enum { ESCAPE_BYTES = sizeof "\\x00" - 1, END_BYTES = sizeof "}}" };
    char item[12 * TEXT_BYTES] = "${acl{accept logwrite = slotshare: \\$acl_arg1}{";
    size_t length = strlen(item);
    for (const char *at = text; *at != '\0' && length + ESCAPE_BYTES + END_BYTES <= sizeof item;
         at++) {
        length += (size_t)snprintf(item + length, ESCAPE_BYTES + 1, "\\x%02x", (unsigned char)*at);
    }
    memcpy(item + length, "}}", END_BYTES);
    if (expand_string_2 != NULL) {
        (void)expand_string_2(item, NULL);
    } else if (expand_string != NULL) {
        (void)expand_string(item);
    } else {
        (void)fprintf(stderr, "slotshare: %s\n", text);
    }
}

/* Is this line new in the file of logged problems? Then add it. Another process that has the lock
 * is logging now. */
static bool record_logged_problem(const char *path, const char *line) {
    enum { MARK_BYTES = 8192 }; /* after so many bytes of different problems, log no more */
    char old[MARK_BYTES + 1];
    const int fd = open(path, O_RDWR | O_CREAT | O_APPEND | O_CLOEXEC | O_NOFOLLOW, 0600);
    if (fd < 0) {
        return true; /* without the file, each process logs for itself */
    }
    bool is_new = false;
    const ssize_t length = flock(fd, LOCK_EX | LOCK_NB) == 0 ? read(fd, old, MARK_BYTES) : -1;
    if (length >= 0 && length < MARK_BYTES) {
        old[length] = '\0';
        is_new = strstr(old, line) == NULL && dprintf(fd, "%s\n", line) > 0;
    }
    (void)close(fd);
    return is_new;
}

/* Log each problem once: by the first process that meets it. */
static void log_problem(const struct settings *settings, int result, const char *reason) {
    static int logged; /* the last one of this process */
    char line[3 * TEXT_BYTES];
    (void)snprintf(line, sizeof line, "%.1000s; until this is fixed, mail is %s", reason,
                   describe_effect_on_mail(result, settings->hold != 0));
    if (result != logged &&
        (settings->mark == NULL || record_logged_problem(settings->mark, line))) {
        exim_log(line);
    }
    logged = result;
}

/* If some processes can use the segment and others cannot, do not fill the log. */
static bool logged_problem_marker_is_old(const struct settings *settings) {
    enum { OLD_S = 60 };
    struct stat found;
    return settings->mark != NULL && lstat(settings->mark, &found) == 0 &&
           time(NULL) - found.st_mtime >= OLD_S;
}

int call_segment_and_log_errors(const struct settings *settings, struct call *call,
                                int (*function)(struct call *)) {
    call->place = &settings->place;
    const int result = safe_call(call, function);
    if (result == SLOTSHARE_ERECIPIENTS) { /* of one message, so no mark */
        exim_log(call->reason);
    } else if (result < 0) {
        log_problem(settings, result, call->reason);
    } else if (logged_problem_marker_is_old(settings) && unlink(settings->mark) == 0) {
        exim_log("the segment is there again");
    }
    return result;
}
