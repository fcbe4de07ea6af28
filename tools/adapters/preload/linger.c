/* SPDX-License-Identifier: MIT */
/* Release a slot only when the receiver has closed the connection, too, because the receiver counts
 * the connection until then.
 *
 * The program must not wait for that in close(). So its descriptor is closed at once, and a new
 * thread keeps a copy of the socket: the connection *lingers*. That thread waits for the receiver
 * for at most CLOSE_MS, and then releases the slot. */
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <sched.h>
#include <signal.h>
#include <unistd.h>

#include "shm/system/clock.h"
#include "tools/adapters/preload/preload.h"

static atomic_int lingering_threads;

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

static void *run_linger_thread(void *arg) {
    struct connection *connection = arg;
    (void)pthread_detach(pthread_self());

    /* call_outside_chroot() may change the working directory, so this thread needs its own. Docker
     * allows that only with CAP_SYS_ADMIN. */
    must_not_chdir = unshare(CLONE_FS) != 0;

    wait_for_receiver_to_close(connection->linger_fd);
    (void)close(connection->linger_fd);
    connection_end(connection);
    atomic_fetch_sub(&lingering_threads, 1);
    return NULL;
}

/* Start a thread, which then owns the connection. @return false: the caller still owns it */
static bool start_linger_thread(struct connection *connection) {
    pthread_t thread;
    sigset_t all_signals;
    sigset_t old_mask;

    (void)sigfillset(&all_signals); /* signals are for the program's own threads */
    (void)pthread_sigmask(SIG_SETMASK, &all_signals, &old_mask);

    /* Count the thread before it can end, and undo that if it does not start. */
    atomic_fetch_add(&lingering_threads, 1);
    const bool started = pthread_create(&thread, NULL, run_linger_thread, connection) == 0;
    atomic_fetch_sub(&lingering_threads, started ? 0 : 1);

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
    connection->linger_fd = lingers ? NEXT(fcntl)(fd, F_DUPFD_CLOEXEC, KEPT_DESCRIPTOR_MIN) : -1;

    const int result = NEXT(close)(fd);
    const int saved_errno = errno;

    /* The copy keeps the connection open, so send the FIN that close() would have sent. That fails
     * if the socket was not connected. Without a thread, the slot is released at once. */
    if (connection->linger_fd < 0 || shutdown(connection->linger_fd, SHUT_WR) != 0 ||
        !start_linger_thread(connection)) {
        (void)close(connection->linger_fd);
        connection_end(connection);
    }

    errno = saved_errno;
    return result;
}

/* A program can exit right after its last connection, which would free its slots at once. So let
 * the lingering connections end first. */
__attribute__((destructor)) static void linger_wait_at_exit(void) {
    enum { PAUSE_MS = 5 };
    const int64_t deadline = clock_ms() + CLOSE_MS;

    while (atomic_load(&lingering_threads) > 0 && clock_ms() < deadline) {
        (void)poll(NULL, 0, PAUSE_MS);
    }
}

void linger_reset_after_fork(void) {
    atomic_store(&lingering_threads, 0);
}
