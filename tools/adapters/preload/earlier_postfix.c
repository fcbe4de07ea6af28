/* SPDX-License-Identifier: MIT */
/* Before 0.3.0, `slotshare postfix on` put this library into LD_PRELOAD, and master(8) keeps that
 * environment until it is restarted. A restart would interrupt deliveries, so an upgrade needs
 * none: each new smtp process loads the shim (tools/adapters/postfix) in addition. */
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

static bool path_beside_library(const char *name, char out[PATH_MAX]) {
    char own[PATH_MAX];
    Dl_info library;
    if (dladdr(&settings, &library) == 0 || realpath(library.dli_fname, own) == NULL) {
        return false;
    }
    *strrchr(own, '/') = '\0';
    return snprintf(out, PATH_MAX, "%s/%s", own, name) < PATH_MAX && access(out, R_OK) == 0;
}

/* @return the age in seconds of a process of smtp(8); -1: it is another program, or has ended */
static long long smtp_process_age(long pid) {
    enum { START_TIME_FIELD = 22 };
    char text[1024];
    struct timespec uptime;
    (void)snprintf(text, sizeof text, "/proc/%ld/stat", pid);
    FILE *file = fopen(text, "re");
    if (file == NULL) {
        return -1;
    }
    const char *field = fgets(text, sizeof text, file) != NULL ? strstr(text, "(smtp) ") : NULL;
    (void)fclose(file);
    for (int number = 2; field != NULL && number < START_TIME_FIELD; number++) {
        field = strchr(field + 1, ' ');
    }
    return field != NULL && clock_gettime(CLOCK_BOOTTIME, &uptime) == 0
               ? uptime.tv_sec - strtoll(field, NULL, 10) / sysconf(_SC_CLK_TCK)
               : -1;
}

/* Has master(8) an smtp process from before this library was installed? */
static bool pre_upgrade_smtp_is_running(void) {
    enum { ROUNDING_S = 2 };
    char text[64];
    Dl_info library;
    struct stat installed;
    if (dladdr(&settings, &library) == 0 || stat(library.dli_fname, &installed) != 0) {
        return false;
    }
    const long long library_age = time(NULL) - installed.st_ctime;
    (void)snprintf(text, sizeof text, "/proc/%d/task/%d/children", getppid(), getppid());
    FILE *children = fopen(text, "re");
    if (children == NULL) {
        return false;
    }
    bool runs = false;
    while (!runs && fscanf(children, "%63s", text) == 1) {
        const long long age = smtp_process_age(strtol(text, NULL, 10));
        runs = age >= 0 && age + ROUNDING_S >= library_age;
    }
    (void)fclose(children);
    return runs;
}

/* An earlier process takes a connection from the cache without telling the watcher, which would
 * take it for idle, and end it in the middle of a message. So processes that start beside one
 * neither fill nor use the cache. */
static void reexec_with_shim(char **argv) {
    static char *const no_cache[] = {"-o", "smtp_connection_cache_on_demand=no", "-o",
                                     "smtp_connection_cache_destinations=", NULL};
    size_t count = 0;
    while (argv[count] != NULL) {
        count++;
    }
    char **arguments = calloc(1, count * sizeof *argv + sizeof no_cache);
    if (arguments == NULL) {
        return;
    }
    memcpy(arguments, argv, count * sizeof *argv);
    if (pre_upgrade_smtp_is_running()) {
        memcpy(arguments + count, no_cache, sizeof no_cache);
    }
    /* NOLINTNEXTLINE(performance-no-int-to-ptr): the kernel passes the path so */
    (void)execv((const char *)getauxval(AT_EXECFN), arguments);
    free(arguments);
}

void postfix_start_watcher(void) {
    char path[PATH_MAX];
    if (path_beside_library(SHIM, path)) {
        (void)dlopen(path, RTLD_LAZY | RTLD_LOCAL); /* its constructor does that */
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
        if (setenv("LD_PRELOAD", libraries, 1) == 0) {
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
    for (int64_t left = CLOSE_MS; left > 0 && poll(&closed, 1, (int)left) < 0 && errno == EINTR;) {
        left = deadline - clock_ms();
    }
    (void)shutdown(fd, SHUT_RDWR);
}

/* Daemons that still run the earlier library attach two descriptors to each connection that they
 * pass on. Postfix would take that for an error, and tlsproxy(8) for a failed handshake. So drop
 * the two. One of them had the slot. While tlsproxy has a connection, the sender keeps a copy of
 * that; a cached connection would have none, so it ends here, before its slot. */
ssize_t postfix_recvmsg_drop_legacy_fds(int from, struct msghdr *message, int flags) {
    int fds[FD_PASSING_MAX];
    if (message->msg_control == NULL || message->msg_controllen < CMSG_LEN(sizeof *fds) ||
        message->msg_controllen > CMSG_SPACE(sizeof *fds)) {
        return NEXT(recvmsg)(from, message, flags); /* it expects another kind of message */
    }
    union fd_passing_buffer control = {{0}};
    struct msghdr more = *message;
    more.msg_control = control.bytes;
    more.msg_controllen = CMSG_LEN(sizeof fds);
    const ssize_t result = NEXT(recvmsg)(from, &more, flags);
    message->msg_namelen = more.msg_namelen;
    message->msg_flags = more.msg_flags;
    message->msg_controllen = 0;
    struct cmsghdr *header = result < 0 ? NULL : CMSG_FIRSTHDR(&more);
    if (header == NULL || header->cmsg_len < CMSG_LEN(sizeof *fds)) {
        return result;
    }
    if (header->cmsg_type == SCM_RIGHTS && header->cmsg_len == CMSG_LEN(sizeof fds)) {
        memcpy(fds, CMSG_DATA(header), sizeof fds);
        if (strcmp(settings.program, "tlsproxy") != 0) {
            end_cached_connection(fds[0]);
        }
        (void)NEXT(close)(fds[1]);
        (void)NEXT(close)(fds[2]);
    }
    header->cmsg_len = CMSG_LEN(sizeof *fds);
    memcpy(message->msg_control, header, CMSG_LEN(sizeof *fds));
    message->msg_controllen = CMSG_LEN(sizeof *fds);
    return result;
}
