/* SPDX-License-Identifier: MIT */
/* The shim's connection to the watcher, the service that holds the slots. Each smtp process has one
 * SOCK_SEQPACKET socket. A request is one packet of text, and an answer is one packet with a
 * character of enum verdict, followed by a reason (protocol.h).
 *
 * The watcher's socket is in the queue directory, like that of a milter, so smtp(8) reaches it from
 * its chroot. A failure closes the connection, and all requests fail until watcher_reconnect().
 * The shim replaces connect() and close(), so this file calls the real ones through NEXT(). */
#include <errno.h>
#include <poll.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <sys/un.h>
#include <unistd.h>

#include "shm/system/clock.h"
#include "shm/system/fd_passing.h"
#include "tools/adapters/postfix/shim/shim.h"

enum {
    ANSWER_WAIT_MS = (WAIT_MAX_S + 60) * 1000, /* a minute more than the watcher may take */
    SERVICE_WAIT_MS = 30000, /* the wait for a watcher that WATCHER_SERVICE starts */
    STARTER_WAIT_MS = 8000,  /* the wait for a watcher if master.cf lacks that service */
    START_POLL_MS = 20,      /* the pause between two attempts to connect */
};

static int watcher_fd = -1; /* the socket; -1: not connected */

static void disconnect_from_watcher(void) {
    if (watcher_fd >= 0) {
        (void)NEXT(close)(watcher_fd);
    }
    watcher_fd = -1;
}

static int connect_to_unix_socket(int type, const char *path) {
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    (void)snprintf(address.sun_path, sizeof address.sun_path, "%s", path);
    const __CONST_SOCKADDR_ARG to = {.__sockaddr_un__ = &address};

    const int fd = socket(AF_UNIX, type | SOCK_CLOEXEC, 0);
    if (fd >= 0 && NEXT(connect)(fd, to, sizeof address) != 0) {
        (void)NEXT(close)(fd);
        return -1;
    }
    return fd;
}

bool watcher_reconnect_if_running(void) {
    disconnect_from_watcher();
    watcher_fd = connect_to_unix_socket(SOCK_SEQPACKET, WATCHER_SOCKET);
    return watcher_fd >= 0;
}

static bool connect_to_or_start_watcher(void) {
    if (watcher_reconnect_if_running() || access(WATCHER_OFF, F_OK) == 0) {
        return watcher_fd >= 0;
    }

    /* A connection to WATCHER_SERVICE makes Postfix start a watcher, and is closed once that
     * listens. Without the service, wait for the starter (start.c), which restarts the watcher
     * after a pause. poll() ignores a descriptor of -1, so then it only sleeps. */
    struct pollfd service = {.fd = connect_to_unix_socket(SOCK_STREAM, WATCHER_SERVICE),
                             .events = POLLIN};
    const int64_t deadline = clock_ms() + (service.fd >= 0 ? SERVICE_WAIT_MS : STARTER_WAIT_MS);
    bool service_has_ended = false;
    while (watcher_fd < 0 && !service_has_ended && clock_ms() < deadline) {
        service_has_ended = poll(&service, 1, START_POLL_MS) > 0;
        watcher_fd = connect_to_unix_socket(SOCK_SEQPACKET, WATCHER_SOCKET);
    }

    if (service.fd >= 0) {
        (void)NEXT(close)(service.fd);
    }
    return watcher_fd >= 0;
}

bool watcher_reconnect(void) {
    if (!connect_to_or_start_watcher()) {
        return false;
    }

    /* The watcher's user may be unable to reach postlogd(8), so pass it a socket. */
    const int log_fd = connect_to_unix_socket(SOCK_DGRAM, "public/postlog");
    if (log_fd >= 0) {
        (void)watcher_send_request(log_fd, "log");
        (void)NEXT(close)(log_fd);
    }
    return true;
}

bool watcher_send_request(int attachment, const char *format, ...) {
    char text[PACKET_BYTES];
    va_list arguments;
    va_start(arguments, format);
    /* NOLINTNEXTLINE(clang-analyzer-valist.Uninitialized): va_start() is above */
    (void)vsnprintf(text, sizeof text, format, arguments);
    va_end(arguments);

    /* Repeat after a signal. Any other error disconnects, and so ends the loop. */
    while (watcher_fd >= 0) {
        ssize_t sent;
        if (attachment >= 0) {
            sent = fd_passing_send(watcher_fd, text, strlen(text), attachment, MSG_NOSIGNAL);
        } else {
            sent = send(watcher_fd, text, strlen(text), MSG_NOSIGNAL);
        }

        if (sent > 0) {
            return true;
        }
        if (errno != EINTR) {
            disconnect_from_watcher();
        }
    }
    return false;
}

enum verdict watcher_await_answer(char reason[REASON_BYTES]) {
    char answer[REASON_BYTES + 1] = "";
    reason[0] = '\0';
    if (watcher_fd < 0) {
        return VERDICT_NONE;
    }

    struct pollfd answered = {.fd = watcher_fd, .events = POLLIN};
    const int64_t deadline = clock_ms() + ANSWER_WAIT_MS;
    int ready;
    do { /* Postfix's watchdog timer interrupts it */
        const int64_t left_ms = deadline - clock_ms();
        ready = poll(&answered, 1, left_ms > 0 ? (int)left_ms : 0);
    } while (ready < 0 && errno == EINTR);

    if (ready <= 0 || recv(watcher_fd, answer, sizeof answer - 1, 0) <= 0) {
        disconnect_from_watcher();
        return VERDICT_NONE;
    }

    memcpy(reason, answer + 1, REASON_BYTES);
    return (enum verdict)answer[0];
}

enum verdict watcher_ask(const char *request, char reason[REASON_BYTES]) {
    (void)watcher_send_request(NO_ATTACHMENT, "%s", request);
    return watcher_await_answer(reason);
}
