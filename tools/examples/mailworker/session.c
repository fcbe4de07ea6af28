/* SPDX-License-Identifier: MIT */
/*
 * How to limit an SMTP client with slotshare: one slot per socket. Two callbacks of libcurl acquire
 * the slot just before a socket is opened, and release it just after the socket is closed. This
 * covers all cases:
 * - A reused connection keeps its slot.
 * - A connection whose slot is in excess ends between two messages (main.c checks that).
 * - If libcurl replaces a dead connection, its slot is released and a new one acquired.
 * - If connecting fails, the slot is released.
 * - If a worker is killed, the kernel first closes its sockets, which resets their connections.
 *   Then the slot is released.
 */
#include "tools/examples/mailworker/session.h"

#include <poll.h>
#include <stdio.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include <linux/sockios.h>

#include "shm/system/clock.h"

enum {
    CONNECT_MS = 10000, /* time-out for the TCP connection, after the wait for a slot */
    SEND_MS = 60000,    /* time-out for a whole message */
    TEXT_BYTES = 600,   /* for a mailbox, or an option of libcurl with a host name */
    REPLY_BYTES = 512,  /* the longest line of an SMTP reply */
    CLOSE_MS = 2000,    /* the longest wait for the receiver to close its side */
};

/* Reset the connection when the socket is closed, by us or because this process was killed. The
 * slot is free from then on. By default the kernel would continue to send buffered data, for
 * minutes if the other side is slow. */
static void set_reset_at_close(curl_socket_t socket, bool on) {
    const struct linger linger = {.l_onoff = on, .l_linger = 0};
    (void)setsockopt(socket, SOL_SOCKET, SO_LINGER, &linger, sizeof linger);
}

/* Callback of libcurl: acquire a slot, then open a socket. */
static curl_socket_t open_socket(void *arg, curlsocktype purpose, struct curl_sockaddr *address) {
    struct session *session = arg;
    slotshare *segment = session->options->segment;
    (void)purpose;

    /* If the server has closed the last connection, libcurl may open this one before it closes the
     * old socket. The receiver no longer counts that one. A second release has no effect. */
    (void)slotshare_release(segment, session->slot);

    session->limit_result = slotshare_acquire_wait(segment, &session->connection, &session->slot,
                                                   (int)session->options->wait_ms);
    if (session->limit_result != SLOTSHARE_OK) {
        return CURL_SOCKET_BAD; /* no socket and no slot */
    }

    session->socket = socket(address->family, address->socktype | SOCK_CLOEXEC, address->protocol);
    if (session->socket < 0) {
        slotshare_release(segment, session->slot);
        return CURL_SOCKET_BAD;
    }

    set_reset_at_close(session->socket, /* on = */ true);
    session->connections++;
    return session->socket;
}

/* The receiver counts the connection until it has closed it, too. Wait for that, but not for long.
 */
static void await_close_by_receiver(curl_socket_t socket) {
    char discarded[REPLY_BYTES];
    struct pollfd readable = {.fd = socket, .events = POLLIN};
    const int64_t deadline = clock_ms() + CLOSE_MS;
    (void)shutdown(socket, SHUT_WR);

    int64_t left_ms = CLOSE_MS;
    while (left_ms > 0 && poll(&readable, 1, (int)left_ms) > 0) {
        if (recv(socket, discarded, sizeof discarded, MSG_DONTWAIT) <= 0) {
            return; /* it has closed the connection */
        }
        left_ms = deadline - clock_ms();
    }
}

/* Callback of libcurl: close a socket, then release its slot. */
static int close_socket(void *arg, curl_socket_t socket) {
    struct session *session = arg;
    int unsent = 0;

    /* After QUIT no data is left to send, so close normally. Data that is left after a failure can
     * be dropped. */
    if (ioctl(socket, SIOCOUTQ, &unsent) == 0 && unsent == 0) {
        set_reset_at_close(socket, /* on = */ false);
        await_close_by_receiver(socket);
    }

    /* The slot of an older socket was released when the newest one was opened. */
    const int result = close(socket);
    if (socket == session->socket) {
        slotshare_release(session->options->segment, session->slot);
    }
    return result;
}

/* Callback of libcurl just before MAIL FROM: count the message, and wait for capacity if necessary.
 */
static int begin_message(void *arg, char *remote, char *local, int remote_port, int local_port) {
    struct session *session = arg;
    int64_t left_ms = session->options->wait_ms;
    uint64_t retry_ms = 0;
    (void)remote;
    (void)local;
    (void)remote_port;
    (void)local_port;

    for (;;) {
        session->limit_result =
            slotshare_message(session->options->segment, session->slot, &retry_ms);
        if (session->limit_result != SLOTSHARE_FULL || retry_ms > (uint64_t)left_ms) {
            break;
        }
        left_ms -= (int64_t)retry_ms;
        (void)poll(NULL, 0, (int)retry_ms);
    }
    return session->limit_result == SLOTSHARE_OK ? CURL_PREREQFUNC_OK : CURL_PREREQFUNC_ABORT;
}

/* Callback of libcurl for each line of a reply: report it to slotshare if it is a refusal. */
static size_t report_reply_line(char *line, size_t size, size_t count, void *arg) {
    const struct session *session = arg;
    char reply[REPLY_BYTES];
    if (count > 0 && (line[0] == '4' || line[0] == '5')) {
        snprintf(reply, sizeof reply, "%.*s", (int)(size * count), line);
        (void)slotshare_report(session->options->segment, session->slot, reply);
    }
    return size * count;
}

/* For session_begin(): set an option of its `curl`, unless its `error` shows an earlier failure. */
#define SET(option, value)                                                                         \
    do {                                                                                           \
        if (error == CURLE_OK) {                                                                   \
            error = curl_easy_setopt(curl, CURLOPT_##option, value);                               \
        }                                                                                          \
    } while (0)

bool session_begin(struct session *session, const struct session_options *options,
                   const struct destination *to) {
    CURL *curl = curl_easy_init();
    char text[TEXT_BYTES];

    /* Give libcurl the address of the MX host, as in "edge.omniti.com:25:192.0.2.1". */
    snprintf(text, sizeof text, "%s:%u:%s", to->host, to->port, to->address);
    *session = (struct session){
        .options = options,
        .to = to,
        .connection = {.binding = options->binding, .domain = to->domain, .host = to->host},
        .curl = curl,
        .resolve = curl_slist_append(NULL, text)};
    if (curl == NULL || session->resolve == NULL) {
        return false;
    }

    CURLcode error = CURLE_OK;
    /* libcurl sends the path of the URL as the name in EHLO. */
    snprintf(text, sizeof text, "smtp://%s:%u/%s", to->host, to->port, "mailworker.example");
    SET(URL, text);
    SET(RESOLVE, session->resolve);

    /* These callbacks apply the limits. */
    SET(OPENSOCKETFUNCTION, open_socket);
    SET(OPENSOCKETDATA, session);
    SET(CLOSESOCKETFUNCTION, close_socket);
    SET(CLOSESOCKETDATA, session);
    SET(PREREQFUNCTION, begin_message);
    SET(PREREQDATA, session);

    SET(MAXCONNECTS, 1L);
    SET(MAIL_FROM, options->sender);
    SET(UPLOAD, 1L);
    SET(HEADERFUNCTION, report_reply_line);
    SET(HEADERDATA, session);
    SET(NOSIGNAL, 1L); /* needed with threads */
    SET(NOPROXY, "*");
    SET(ERRORBUFFER, session->error);

    /* The time-outs include the waits in the callbacks: for a slot, and for the message. */
    SET(CONNECTTIMEOUT_MS, (long)options->wait_ms + CONNECT_MS);
    SET(TIMEOUT_MS, 2 * (long)options->wait_ms + SEND_MS);

    if (options->source != NULL) {
        snprintf(text, sizeof text, "host!%s", options->source);
        SET(INTERFACE, text);
    }
    return error == CURLE_OK;
}
#undef SET

void session_end(struct session *session) {
    curl_easy_cleanup(session->curl); /* sends QUIT and calls close_socket() */
    curl_slist_free_all(session->resolve);
}

/* Write a message: headers, and a body with lines of 72 characters. @return NULL: out of memory */
static FILE *write_message(const struct session *session, const char *id, const char *recipient) {
    enum { HEADER_BYTES = 1200, LINE_LENGTH = 72, LINE_BYTES = LINE_LENGTH + sizeof "\r\n" - 1 };
    char date[64];
    struct tm tm;
    const time_t now = time(NULL);
    FILE *message = fmemopen(NULL, (size_t)session->options->size + HEADER_BYTES, "w+");
    if (message == NULL) {
        return NULL;
    }

    strftime(date, sizeof date, "%a, %d %b %Y %H:%M:%S +0000", gmtime_r(&now, &tm));
    fprintf(message,
            "Date: %s\r\nFrom: <%s>\r\nTo: <%s>\r\nMessage-ID: <%s@%s>\r\n"
            "Subject: Test message %s\r\n\r\n",
            date, session->options->sender, recipient, id, session->to->domain, id);

    for (int64_t i = 0; i < session->options->size; i++) {
        const int64_t column = i % LINE_BYTES;
        const int64_t which = column < LINE_LENGTH ? 0 : column - (LINE_LENGTH - 1);
        putc("x\r\n"[which], message); /* 'x' within a line, and then its CR and LF */
    }

    rewind(message);
    return message;
}

/* Find out whether a limit or the delivery has failed, and make session->error say why. */
static enum session_result explain_failure(struct session *session, CURLcode result) {
    if (session->limit_result != SLOTSHARE_OK) {
        snprintf(session->error, sizeof session->error, "no slot: %s",
                 slotshare_strerror(session->limit_result));
        return slotshare_is_full(session->limit_result) ? SESSION_REFUSED : SESSION_BROKEN;
    }

    if (session->error[0] == '\0') {
        snprintf(session->error, sizeof session->error, "%s", curl_easy_strerror(result));
    }
    return SESSION_FAILED;
}

enum session_result session_send(struct session *session, const char *id) {
    char recipient[TEXT_BYTES];
    snprintf(recipient, sizeof recipient, "%s@%s", id, session->to->domain);
    struct curl_slist *recipients = curl_slist_append(NULL, recipient);
    FILE *message = write_message(session, id, recipient);

    CURLcode result = CURLE_OUT_OF_MEMORY;
    session->limit_result = SLOTSHARE_OK; /* unless a callback of libcurl gets a refusal */
    session->error[0] = '\0';
    if (recipients != NULL && message != NULL) {
        curl_easy_setopt(session->curl, CURLOPT_MAIL_RCPT, recipients);
        curl_easy_setopt(session->curl, CURLOPT_READDATA, message);
        result = curl_easy_perform(session->curl);
        curl_easy_setopt(session->curl, CURLOPT_MAIL_RCPT, NULL);
    }

    curl_slist_free_all(recipients);
    if (message != NULL) {
        (void)fclose(message);
    }
    return result == CURLE_OK ? SESSION_DELIVERED : explain_failure(session, result);
}
