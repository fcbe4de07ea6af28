/* SPDX-License-Identifier: MIT */
/* Start and stop the keeper, the process that holds a service's slots after the service has ended,
 * and pass those slots through systemd's descriptor store. keeper.h explains both. */
#include "tools/adapters/lib/service/keeper.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "shm/system/syscalls.h"
#include "shm/util/sd_notify.h"

/* ---- the process ---- */

pid_t keeper_fork(struct keeper *keeper) {
    int ends[2]; /* of the lifeline: the holder's, and the keeper's */

    keeper_stop(keeper);
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends) != 0) {
        return -1;
    }

    const pid_t pid = fork();
    const int error = errno;
    if (pid == 0) {
        (void)setsid();
        (void)prctl(PR_SET_NAME, "slotshare-keep");
        (void)signal(SIGTERM, SIG_DFL);
        (void)signal(SIGINT, SIG_DFL);
        (void)signal(SIGPIPE, SIG_IGN);
        (void)close(ends[0]);
        keeper->lifeline = ends[1];
        return 0;
    }

    (void)close(ends[1]);
    if (pid > 0) {
        *keeper = (struct keeper){pid, ends[0]};
    } else {
        (void)close(ends[0]);
    }
    errno = error;
    return pid;
}

bool keeper_wait_for_lifeline_close(const struct keeper *keeper, int timeout_ms) {
    struct pollfd lifeline = {.fd = keeper->lifeline, .events = POLLIN};
    int ready;

    do {
        ready = poll(&lifeline, 1, timeout_ms);
    } while (ready < 0 && errno == EINTR);
    return ready > 0;
}

bool keeper_is_running(const struct keeper *keeper) {
    return keeper->pid > 0 && !keeper_wait_for_lifeline_close(keeper, 0);
}

void keeper_detach(struct keeper *keeper) {
    if (keeper->pid > 0) {
        (void)close(keeper->lifeline);
    }
    *keeper = (struct keeper){0};
}

void keeper_stop(struct keeper *keeper) {
    if (keeper_is_running(keeper)) { /* otherwise, another process may have its number by now */
        (void)kill(keeper->pid, SIGKILL);
    }
    if (keeper->pid > 0) {
        (void)waitpid(keeper->pid, NULL, 0);
    }
    keeper_detach(keeper);
}

/* ---- its descriptors ---- */

/* If the kernel lacks close_range(), the descriptors are closed one by one. */
static void close_fd_range(int first, int last) {
    if (first <= last && syscall(SYS_close_range, first, last, 0) != 0) {
        const long fd_limit = sysconf(_SC_OPEN_MAX);
        for (int fd = first; fd <= last && fd < fd_limit; fd++) {
            (void)close(fd);
        }
    }
}

void close_other_descriptors(const int *kept, size_t count) {
    /* `kept` is not sorted. Find the next higher one each time, and close the gap below it. */
    for (int last = STDERR_FILENO; last < INT_MAX;) {
        int next = INT_MAX;
        for (size_t i = 0; i < count; i++) {
            if (kept[i] > last && kept[i] < next) {
                next = kept[i];
            }
        }

        close_fd_range(last + 1, next - 1);
        last = next;
    }
}

void redirect_stdio_to_null(void) {
    const int null = open("/dev/null", O_RDWR | O_CLOEXEC);
    for (int fd = STDIN_FILENO; fd <= STDERR_FILENO; fd++) {
        (void)dup2(null, fd);
    }
    (void)close(null);
}

/* ---- systemd's descriptor store ---- */

#define STORED_NAME "slots"

void fd_store_replace(int fd) {
    notify_systemd_blocking("FDSTOREREMOVE=1\nFDNAME=" STORED_NAME, -1);
    if (fd >= 0) {
        notify_systemd_blocking("FDSTORE=1\nFDPOLL=0\nFDNAME=" STORED_NAME, fd);
    }
}

int fd_store_inherit(void) {
    enum { FIRST_PASSED = 3 }; /* sd_listen_fds(3) */
    const char *pid = getenv("LISTEN_PID");
    const char *names = getenv("LISTEN_FDNAMES");

    const bool is_for_this_process = pid != NULL && strtol(pid, NULL, 10) == getpid();
    const bool is_passed = is_for_this_process && names != NULL && strcmp(names, STORED_NAME) == 0;
    (void)unsetenv("LISTEN_PID"); /* this process can start itself again */

    if (!is_passed || fcntl(FIRST_PASSED, F_SETFD, FD_CLOEXEC) != 0) {
        return -1;
    }
    return FIRST_PASSED;
}
