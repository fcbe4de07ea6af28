/* SPDX-License-Identifier: MIT */
/* Release a slot when the receiver has closed the connection, too, because the receiver counts it
 * until then. The program has closed its descriptor meanwhile, and goes on. A thread has a copy of
 * it, and waits. */
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <sched.h>
#include <signal.h>
#include <unistd.h>

#include "shm/system/clock.h"
#include "tools/adapters/preload/preload.h"

static atomic_int threads; /* those that wait for a receiver */

/* Return when the other end is closed, too, or after CLOSE_MS. */
static void wait_for_receiver_to_close(int fd) {
    const int64_t deadline = clock_ms() + CLOSE_MS;
    char discarded[512];

    for (int64_t left_ms = CLOSE_MS; left_ms > 0; left_ms = deadline - clock_ms()) {
        struct pollfd readable = {.fd = fd, .events = POLLIN};
        if (poll(&readable, 1, (int)left_ms) > 0 && read(fd, discarded, sizeof discarded) <= 0) {
            return;
        }
    }
}

static void *run_thread(void *arg) {
    struct connection *connection = arg;
    (void)pthread_detach(pthread_self());

    /* call_outside_chroot() may change the working directory, so this thread needs its own. Docker
     * allows that only with CAP_SYS_ADMIN. */
    must_not_chdir = unshare(CLONE_FS) != 0;

    wait_for_receiver_to_close(connection->copy);
    (void)close(connection->copy);
    connection_end(connection);
    atomic_fetch_sub(&threads, 1);
    return NULL;
}

static bool start_thread(struct connection *connection) {
    pthread_t thread;
    sigset_t all_signals;
    sigset_t old_mask;

    (void)sigfillset(&all_signals); /* signals are for the program's own threads */
    (void)pthread_sigmask(SIG_SETMASK, &all_signals, &old_mask);

    atomic_fetch_add(&threads, 1);
    const bool started = pthread_create(&thread, NULL, run_thread, connection) == 0;
    atomic_fetch_sub(&threads, started ? 0 : 1);

    (void)pthread_sigmask(SIG_SETMASK, &old_mask, NULL);
    return started;
}

/* A program that sets SO_LINGER with a time of 0 wants close() to reset the connection. */
static bool closes_without_reset(int fd) {
    struct linger linger = {0};
    socklen_t size = sizeof linger;

    if (getsockopt(fd, SOL_SOCKET, SO_LINGER, &linger, &size) != 0) {
        return false;
    }
    return linger.l_onoff == 0 || linger.l_linger != 0;
}

int connection_close(int fd) {
    struct connection *connection = connection_remove(fd);
    if (connection == NULL) {
        return NEXT(close)(fd);
    }

    const bool lingers = connection_has_slot(connection) && closes_without_reset(fd) &&
                         connection_is_limited(connection);
    connection->copy = lingers ? NEXT(fcntl)(fd, F_DUPFD_CLOEXEC, KEPT_DESCRIPTOR_MIN) : -1;

    const int result = NEXT(close)(fd);
    const int saved_errno = errno;

    /* The copy keeps the connection open, so send the FIN that close() would have sent. That fails
     * if the socket was not connected. Without a thread, the slot is released at once. */
    if (connection->copy < 0 || shutdown(connection->copy, SHUT_WR) != 0 ||
        !start_thread(connection)) {
        (void)close(connection->copy);
        connection_end(connection);
    }

    errno = saved_errno;
    return result;
}

/* A program can end right after its last connection. Its slots would be free at once then. */
__attribute__((destructor)) static void linger_wait_at_exit(void) {
    enum { PAUSE_MS = 5 };
    const int64_t deadline = clock_ms() + CLOSE_MS;

    while (atomic_load(&threads) > 0 && clock_ms() < deadline) {
        (void)poll(NULL, 0, PAUSE_MS);
    }
}

void linger_reset_after_fork(void) {
    atomic_store(&threads, 0);
}
