/* SPDX-License-Identifier: MIT */
/* Refuse a connection with synthetic SMTP replies instead of a failed connect(), so that the
 * program defers the message and does not consider the destination down. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "shm/system/smtp_ports.h"
#include "tools/adapters/preload/preload.h"

enum { TEXT_MAX = 400 }; /* because a line of SMTP has at most 512 */

/* Write all answers at the start. A client reads one after each of its lines, and sends several
 * lines at once only if the server offers that. An event loop takes it for an error if more than
 * one answer arrives at once. So refuse in the greeting. */
static bool write_fake_smtp_refusal(int fd, const char *why, bool in_greeting) {
    char text[2 * TEXT_MAX];
    const int length = snprintf(text, sizeof text,
                                in_greeting ? "421 " REFUSAL_MARK "%.*s\r\n"
                                            : "220 slotshare ESMTP\r\n250 slotshare\r\n"
                                              "451 " REFUSAL_MARK "%.*s\r\n"
                                              "250 2.0.0 Ok\r\n221 2.0.0 Bye\r\n",
                                TEXT_MAX, why);
    return write(fd, text, (size_t)length) == length &&
           (!in_greeting || shutdown(fd, SHUT_WR) == 0);
}

static bool replace_socket(int fd, int by) {
    const int status = fcntl(fd, F_GETFL);
    const int flags = fcntl(fd, F_GETFD);
    return status >= 0 && flags >= 0 &&
           NEXT(dup3)(by, fd, (flags & FD_CLOEXEC) != 0 ? O_CLOEXEC : 0) >= 0 &&
           fcntl(fd, F_SETFL, status) == 0;
}

/* msmtp has a status for mail to be tried again (75) only if it cannot connect. */
static bool is_msmtp(void) {
    return strcmp(settings.program, "msmtp") == 0;
}

bool refuse(int fd, uint16_t port, struct connection *connection, const char *why) {
    int pair[2];
    if (is_msmtp() || port == PORT_SUBMISSIONS) { /* there, TLS begins at once */
        log_line(why);
        errno = EAGAIN;
        return false;
    }
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, pair) != 0) {
        return false;
    }
    connection->refusal = pair[0];
    const bool done = write_fake_smtp_refusal(pair[0], why, in_event_loop || connection->stalls) &&
                      replace_socket(fd, pair[1]);
    const int saved = errno;
    (void)close(pair[1]);
    errno = saved;
    return done;
}
