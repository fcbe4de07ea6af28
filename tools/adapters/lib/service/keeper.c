/* SPDX-License-Identifier: MIT */
/* Keep a service's slots counted after the service has ended, while its clients' connections are
 * still open. A slot lasts as long as any copy of the descriptor that it belongs to.
 *
 * The service is the *holder* of the slots. One copy goes to its child process, the *keeper*. A
 * socket pair, the *lifeline*, connects the two, so that each notices when the other has ended.
 *
 * In case both processes are killed, a service can give another copy to systemd's descriptor store
 * (sd_notify(3)), which passes it to the next instance of the service. */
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
    enum { HOLDER_END, KEEPER_END };
    int lifeline[2];

    keeper_stop(keeper);
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, lifeline) != 0) {
        return -1;
    }

    const pid_t pid = fork();
    const int saved_errno = errno;
    if (pid == 0) {
        (void)setsid();
        (void)prctl(PR_SET_NAME, "slotshare-keep");
        (void)signal(SIGTERM, SIG_DFL);
        (void)signal(SIGINT, SIG_DFL);
        (void)signal(SIGPIPE, SIG_IGN);
        (void)close(lifeline[HOLDER_END]);
        keeper->lifeline = lifeline[KEEPER_END];
        return 0;
    }

    (void)close(lifeline[KEEPER_END]);
    if (pid > 0) {
        *keeper = (struct keeper){.pid = pid, .lifeline = lifeline[HOLDER_END]};
    } else {
        (void)close(lifeline[HOLDER_END]);
    }
    errno = saved_errno;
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
    return keeper->pid > 0 && !keeper_wait_for_lifeline_close(keeper, /* timeout_ms = */ 0);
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

void keeper_close_other_descriptors(const int *kept, size_t count) {
    /* `kept` is not sorted. Find the next higher one each time, and close the gap below it. */
    for (int last_kept = STDERR_FILENO; last_kept < INT_MAX;) {
        int next_kept = INT_MAX;
        for (size_t i = 0; i < count; i++) {
            if (kept[i] > last_kept && kept[i] < next_kept) {
                next_kept = kept[i];
            }
        }

        close_fd_range(last_kept + 1, next_kept - 1);
        last_kept = next_kept;
    }
}

void keeper_redirect_stdio_to_null(void) {
    const int null_fd = open("/dev/null", O_RDWR | O_CLOEXEC);
    for (int fd = STDIN_FILENO; fd <= STDERR_FILENO; fd++) {
        (void)dup2(null_fd, fd);
    }
    (void)close(null_fd);
}

/* ---- systemd's descriptor store ---- */

#define STORED_NAME "slots"    /* the name of the present holder's descriptor in the store */
#define EARLIER_NAME "earlier" /* the name of those of earlier holders */

enum { FIRST_PASSED = 3 }; /* SD_LISTEN_FDS_START in sd_listen_fds(3) */

void fd_store_replace(int fd) {
    notify_systemd_blocking("FDSTOREREMOVE=1\nFDNAME=" STORED_NAME, /* fd = */ -1);
    if (fd >= 0) {
        notify_systemd_blocking("FDSTORE=1\nFDPOLL=0\nFDNAME=" STORED_NAME, fd);
    }
}

/* Return the number of descriptors that systemd has passed, once. */
static int take_passed_descriptors(void) {
    const char *pid = getenv("LISTEN_PID");
    const char *fds = getenv("LISTEN_FDS");

    const bool is_for_this_process = pid != NULL && strtol(pid, NULL, 10) == getpid();
    const long passed = is_for_this_process && fds != NULL ? strtol(fds, NULL, 10) : 0;
    (void)unsetenv("LISTEN_PID"); /* this process can execute itself again */

    int count = 0;
    while (count < passed && fcntl(FIRST_PASSED + count, F_SETFD, FD_CLOEXEC) == 0) {
        count++;
    }
    return count;
}

int fd_store_inherit(void) {
    const char *names = getenv("LISTEN_FDNAMES");
    const bool is_ours = names != NULL && strcmp(names, STORED_NAME) == 0;

    return take_passed_descriptors() > 0 && is_ours ? FIRST_PASSED : -1;
}

int fd_store_inherit_all(void) {
    const int count = take_passed_descriptors();

    /* systemd ignores a descriptor that it has already, so the old name must go first. */
    if (count > 0) {
        fd_store_replace(-1);
    }
    for (int i = 0; i < count; i++) {
        notify_systemd_blocking("FDSTORE=1\nFDPOLL=0\nFDNAME=" EARLIER_NAME, FIRST_PASSED + i);
    }
    return count;
}

void fd_store_close_inherited(int count) {
    close_fd_range(FIRST_PASSED, FIRST_PASSED + count - 1);
}

void fd_store_remove_inherited(void) {
    notify_systemd_blocking("FDSTOREREMOVE=1\nFDNAME=" EARLIER_NAME, /* fd = */ -1);
}
