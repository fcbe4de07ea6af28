/* SPDX-License-Identifier: MIT */
/* Support a Postfix that a version before 0.3.0 has set up.
 *
 * Back then, `slotshare postfix on` put this library into LD_PRELOAD, and master(8) keeps that
 * environment until it is restarted. Now Postfix needs another library, the *shim*, and a service
 * that holds its slots, the *watcher* (tools/adapters/postfix). A restart would interrupt
 * deliveries, so this file makes the upgrade work without one:
 *
 * - Each new smtp process executes itself again, with the shim in LD_PRELOAD.
 * - The other daemons load the shim only to start the watcher.
 * - Descriptors that daemons with the earlier library still pass on are dropped. */
#include <errno.h>
#include <limits.h>
#include <poll.h>
#include <stdio.h>
#include <sys/auxv.h>
#include <sys/stat.h>
#include <sysexits.h>
#include <time.h>
#include <unistd.h>

#include "shm/system/clock.h"
#include "shm/system/fd_passing.h"
#include "tools/adapters/preload/preload.h"

#define SHIM "libslotshare-postfix.so"

/* Write the path of a file in the directory of this library. @return false: it is not readable */
static bool path_beside_library(const char *name, char out[PATH_MAX]) {
    char directory[PATH_MAX];
    Dl_info library;
    if (dladdr(&settings, &library) == 0 || realpath(library.dli_fname, directory) == NULL) {
        return false;
    }

    *strrchr(directory, '/') = '\0';
    return snprintf(out, PATH_MAX, "%s/%s", directory, name) < PATH_MAX && access(out, R_OK) == 0;
}

/* Return the age of an smtp process in seconds; -1 if it is another program, or has ended. */
static long long smtp_process_age(long pid) {
    enum { NAME_FIELD = 2, START_TIME_FIELD = 22 }; /* in /proc/PID/stat */
    char text[1024]; /* first the path of that file, and then its line */
    struct timespec uptime;

    (void)snprintf(text, sizeof text, "/proc/%ld/stat", pid);
    FILE *file = fopen(text, "re");
    if (file == NULL) {
        return -1;
    }

    const char *field = NULL;
    if (fgets(text, sizeof text, file) != NULL) {
        field = strstr(text, "(smtp) ");
    }
    (void)fclose(file);

    /* Skip from the name to the start time. `field` is NULL if the line lacks either. */
    for (int number = NAME_FIELD; field != NULL && number < START_TIME_FIELD; number++) {
        field = strchr(field + 1, ' ');
    }
    if (field == NULL || clock_gettime(CLOCK_BOOTTIME, &uptime) != 0) {
        return -1;
    }

    /* The start time is in clock ticks since the boot. */
    return uptime.tv_sec - strtoll(field, NULL, 10) / sysconf(_SC_CLK_TCK);
}

/* Does master(8), the parent, have an smtp process from before this library was installed? */
static bool pre_upgrade_smtp_is_running(void) {
    enum { ROUNDING_S = 2 }; /* both ages are rounded to seconds */
    char text[64]; /* first the path of the list of children, and then each number in it */
    Dl_info library;
    struct stat installed;
    if (dladdr(&settings, &library) == 0 || stat(library.dli_fname, &installed) != 0) {
        return false;
    }

    const long long library_age_s = time(NULL) - installed.st_ctime;
    (void)snprintf(text, sizeof text, "/proc/%d/task/%d/children", getppid(), getppid());
    FILE *children = fopen(text, "re");
    if (children == NULL) {
        return false;
    }

    bool is_running = false;
    while (fscanf(children, "%63s", text) == 1) {
        const long long age_s = smtp_process_age(strtol(text, NULL, 10));
        if (age_s >= 0 && age_s + ROUNDING_S >= library_age_s) {
            is_running = true;
            break;
        }
    }
    (void)fclose(children);
    return is_running;
}

/* Execute this program again, so that the new LD_PRELOAD takes effect. Return only after a failure.
 *
 * An smtp process from before the upgrade takes connections from the cache without reporting that.
 * The watcher would consider such a connection idle, and end it in the middle of a message. So
 * while one of those processes runs, a new process gets options that turn the cache off. */
static void reexec_with_shim(char **argv) {
    static char *const no_cache[] = {"-o", "smtp_connection_cache_on_demand=no", "-o",
                                     "smtp_connection_cache_destinations=", NULL};

    size_t count = 0;
    while (argv[count] != NULL) {
        count++;
    }

    /* There is room for the options, and without them the list still ends with NULL. */
    char **arguments = calloc(1, count * sizeof *argv + sizeof no_cache);
    if (arguments == NULL) {
        return;
    }

    memcpy(arguments, argv, count * sizeof *argv);
    if (pre_upgrade_smtp_is_running()) {
        memcpy(arguments + count, no_cache, sizeof no_cache);
    }

    /* NOLINTNEXTLINE(performance-no-int-to-ptr): the kernel passes the path as an integer */
    (void)execv((const char *)getauxval(AT_EXECFN), arguments);
    free(arguments);
}

void postfix_start_watcher(void) {
    char path[PATH_MAX];
    if (path_beside_library(SHIM, path)) {
        (void)dlopen(path, RTLD_LAZY | RTLD_LOCAL); /* the shim's constructor starts it */
    }
}

void postfix_load_shim(char **argv) {
    const char *loaded = getenv("LD_PRELOAD");
    char path[PATH_MAX];
    char libraries[2 * PATH_MAX];
    if (loaded != NULL && strstr(loaded, SHIM) != NULL) {
        return;
    }

    if (path_beside_library(SHIM, path)) {
        (void)snprintf(libraries, sizeof libraries, "%s:%s", path, loaded != NULL ? loaded : "");
        if (setenv("LD_PRELOAD", libraries, /* overwrite = */ 1) == 0) {
            reexec_with_shim(argv);
        }
    }

    log_line("smtp cannot load " SHIM ", so mail is deferred: install slotshare again");
    _exit(EX_UNAVAILABLE);
}

/* End an idle connection, and wait until the receiver has closed it. QUIT also reaches a receiver
 * behind tlsproxy(8), which closes this socket after the receiver has. */
static void end_cached_connection(int fd) {
    static const char quit[] = "QUIT\r\n";
    const int64_t deadline = clock_ms() + CLOSE_MS;
    struct pollfd closed = {.fd = fd, .events = POLLRDHUP};

    (void)send(fd, quit, strlen(quit), MSG_DONTWAIT | MSG_NOSIGNAL);

    int64_t left_ms = CLOSE_MS;
    while (left_ms > 0 && poll(&closed, 1, (int)left_ms) < 0 && errno == EINTR) {
        left_ms = deadline - clock_ms();
    }
    (void)shutdown(fd, SHUT_RDWR);
}

static bool expects_one_descriptor(const struct msghdr *message) {
    return message->msg_control != NULL && message->msg_controllen >= CMSG_LEN(sizeof(int)) &&
           message->msg_controllen <= CMSG_SPACE(sizeof(int));
}

/* Daemons that still run the earlier library attach two further descriptors to each connection that
 * they pass on. Postfix would take that for an error, and tlsproxy(8) for a failed handshake. So
 * close those two.
 *
 * One of the two holds the slot. While tlsproxy has a connection, the sender keeps a copy of that
 * descriptor, so the slot lasts. A cached connection would have no slot, so it is ended. */
ssize_t postfix_recvmsg_drop_legacy_fds(int fd, struct msghdr *message, int flags) {
    enum { CONNECTION_FD, FIRST_LEGACY_FD, SECOND_LEGACY_FD, PASSED_FDS }; /* indexes in `fds` */
    _Static_assert((int)PASSED_FDS == (int)FD_PASSING_MAX, "the buffer fits exactly these");
    int fds[FD_PASSING_MAX];
    if (!expects_one_descriptor(message)) {
        return NEXT(recvmsg)(fd, message, flags);
    }

    /* Receive into a larger buffer, which has room for the two further descriptors. */
    union fd_passing_buffer control = {{0}};
    struct msghdr larger = *message;
    larger.msg_control = control.bytes;
    larger.msg_controllen = CMSG_LEN(sizeof fds);
    const ssize_t result = NEXT(recvmsg)(fd, &larger, flags);
    message->msg_namelen = larger.msg_namelen;
    message->msg_flags = larger.msg_flags;
    message->msg_controllen = 0;

    struct cmsghdr *header = result < 0 ? NULL : CMSG_FIRSTHDR(&larger);
    if (header == NULL || header->cmsg_len < CMSG_LEN(sizeof *fds)) {
        return result;
    }
    if (header->cmsg_type == SCM_RIGHTS && header->cmsg_len == CMSG_LEN(sizeof fds)) {
        memcpy(fds, CMSG_DATA(header), sizeof fds);
        if (strcmp(settings.program, "tlsproxy") != 0) {
            end_cached_connection(fds[CONNECTION_FD]);
        }
        (void)NEXT(close)(fds[FIRST_LEGACY_FD]);
        (void)NEXT(close)(fds[SECOND_LEGACY_FD]);
    }

    /* Hand Postfix only the first descriptor. */
    header->cmsg_len = CMSG_LEN(sizeof *fds);
    memcpy(message->msg_control, header, CMSG_LEN(sizeof *fds));
    message->msg_controllen = CMSG_LEN(sizeof *fds);
    return result;
}
