/* SPDX-License-Identifier: MIT */
/* Refuse a connection with synthetic SMTP replies instead of a failed connect(), so that the
 * program defers the message and does not consider the destination down.
 *
 * The program's socket is replaced by one end of a socket pair. All replies are written to the
 * other end in advance, and nobody reads the program's commands. The usual replies are a greeting,
 * 250 for EHLO, 451 with the reason for MAIL FROM, 250 for one more command, and 221 for QUIT. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "shm/system/smtp_ports.h"
#include "tools/adapters/preload/preload.h"

/* A longer reason is cut, because a line of SMTP has at most 512 bytes. */
enum { SHOWN_REASON_MAX = 400 };

/* Write all replies of the conversation at once. A client reads one after each of its commands, and
 * sends several commands at a time only if the server offers that.
 * @param in_greeting  send only a 421 as the greeting. An event loop needs that, because it
 * considers it an error if several replies arrive at once */
static bool write_fake_smtp_refusal(int fd, const char *why, bool in_greeting) {
    char text[2 * SHOWN_REASON_MAX];
    int length;

    if (in_greeting) {
        length = snprintf(text, sizeof text, "421 " REFUSAL_MARK "%.*s\r\n", SHOWN_REASON_MAX, why);
    } else {
        length = snprintf(text, sizeof text,
                          "220 slotshare ESMTP\r\n250 slotshare\r\n"
                          "451 " REFUSAL_MARK "%.*s\r\n"
                          "250 2.0.0 Ok\r\n221 2.0.0 Bye\r\n",
                          SHOWN_REASON_MAX, why);
    }

    if (write(fd, text, (size_t)length) != length) {
        return false;
    }
    return !in_greeting || shutdown(fd, SHUT_WR) == 0;
}

/* Make `fd` a copy of `replacement`, with the flags that the program has set on it. */
static bool replace_socket(int fd, int replacement) {
    const int status_flags = fcntl(fd, F_GETFL);
    const int fd_flags = fcntl(fd, F_GETFD);
    if (status_flags < 0 || fd_flags < 0) {
        return false;
    }

    const int dup_flags = (fd_flags & FD_CLOEXEC) != 0 ? O_CLOEXEC : 0;
    if (NEXT(dup3)(replacement, fd, dup_flags) < 0) {
        return false;
    }
    return fcntl(fd, F_SETFL, status_flags) == 0;
}

/* msmtp exits with the status for "try again later", EX_TEMPFAIL, only if it cannot connect. So it
 * must get a failed connect() instead of synthetic replies. */
static bool is_msmtp(void) {
    return strcmp(settings.program, "msmtp") == 0;
}

bool refuse(int fd, uint16_t port, struct connection *connection, const char *why) {
    enum { OUR_END, PROGRAM_END };
    int pair[2];

    /* On port 465, TLS begins at once, so the program would not understand plain replies. */
    if (is_msmtp() || port == PORT_SUBMISSIONS) {
        log_line(why);
        errno = EAGAIN;
        return false;
    }
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, pair) != 0) {
        return false;
    }

    connection->fake_server_fd = pair[OUR_END];
    const bool in_greeting = in_event_loop || connection->has_stalled_others;
    const bool is_replaced = write_fake_smtp_refusal(pair[OUR_END], why, in_greeting) &&
                             replace_socket(fd, pair[PROGRAM_END]);

    const int saved_errno = errno;
    (void)close(pair[PROGRAM_END]);
    errno = saved_errno;
    return is_replaced;
}
