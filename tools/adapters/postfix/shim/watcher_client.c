/* SPDX-License-Identifier: MIT */
/* The connection to the watcher. Its socket is in the queue directory, like that of a milter, so
 * smtp(8) reaches it from its chroot. */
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
    ANSWER_MS = (WAIT_MAX_S + 60) * 1000, /* a minute more than the watcher may take */
    START_MS = 30000,  /* the wait for a watcher that the service of master.cf starts */
    STARTER_MS = 8000, /* the same without that service */
    START_POLL_MS = 20,
};

static int watcher = -1; /* the socket; -1: not connected */

static void disconnect_from_watcher(void) {
    if (watcher >= 0) {
        (void)NEXT(close)(watcher);
    }
    watcher = -1;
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

static bool connect_to_or_start_watcher(void) {
    disconnect_from_watcher();
    watcher = connect_to_unix_socket(SOCK_SEQPACKET, WATCHER_SOCKET);
    if (watcher >= 0 || access(WATCHER_OFF, F_OK) == 0) {
        return watcher >= 0;
    }

    /* The service of master.cf ends when a watcher listens. Without it, only the starter can
     * bring one up, which pauses between two watchers. */
    struct pollfd service = {.fd = connect_to_unix_socket(SOCK_STREAM, WATCHER_SERVICE),
                             .events = POLLIN};
    const int64_t deadline = clock_ms() + (service.fd >= 0 ? START_MS : STARTER_MS);
    bool service_has_ended = false;
    while (watcher < 0 && !service_has_ended && clock_ms() < deadline) {
        service_has_ended = poll(&service, 1, START_POLL_MS) > 0;
        watcher = connect_to_unix_socket(SOCK_SEQPACKET, WATCHER_SOCKET);
    }

    if (service.fd >= 0) {
        (void)NEXT(close)(service.fd);
    }
    return watcher >= 0;
}

bool watcher_reconnect(void) {
    if (!connect_to_or_start_watcher()) {
        return false;
    }

    /* The watcher's user may be unable to reach postlogd(8), so pass it a socket. */
    const int log = connect_to_unix_socket(SOCK_DGRAM, "public/postlog");
    if (log >= 0) {
        (void)watcher_send_request(log, "log");
        (void)NEXT(close)(log);
    }
    return true;
}

bool watcher_send_request(int fd, const char *format, ...) {
    char text[PACKET_BYTES];
    va_list arguments;
    va_start(arguments, format);
    /* NOLINTNEXTLINE(clang-analyzer-valist.Uninitialized): va_start() is above */
    (void)vsnprintf(text, sizeof text, format, arguments);
    va_end(arguments);

    while (watcher >= 0) {
        ssize_t sent;
        if (fd >= 0) {
            sent = fd_passing_send(watcher, text, strlen(text), fd, MSG_NOSIGNAL);
        } else {
            sent = send(watcher, text, strlen(text), MSG_NOSIGNAL);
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
    if (watcher < 0) {
        return VERDICT_NONE;
    }

    struct pollfd answered = {.fd = watcher, .events = POLLIN};
    const int64_t deadline = clock_ms() + ANSWER_MS;
    int ready;
    do { /* Postfix's watchdog timer interrupts it */
        const int64_t left_ms = deadline - clock_ms();
        ready = poll(&answered, 1, left_ms > 0 ? (int)left_ms : 0);
    } while (ready < 0 && errno == EINTR);

    if (ready <= 0 || recv(watcher, answer, sizeof answer - 1, 0) <= 0) {
        disconnect_from_watcher();
        return VERDICT_NONE;
    }

    memcpy(reason, answer + 1, REASON_BYTES);
    return (enum verdict)answer[0];
}

enum verdict watcher_ask(const char *request, char reason[REASON_BYTES]) {
    (void)watcher_send_request(-1, "%s", request);
    return watcher_await_answer(reason);
}
