/* SPDX-License-Identifier: MIT */
/*
 * Non-blocking I/O on one accepted connection: the TLS handshake, the subscriber's greeting, and a
 * bounded queue of outgoing messages.
 */
#include "bridge/net/publisher_conn.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

enum {
    TLS_HANDSHAKE = 22, /* the first byte of every TLS session */
    READS_MAX = 16,     /* the most reads that discard input before a connection is closed */
};

/* The header of the Scalability Protocols over TCP. Its sixth byte names the sender's protocol. */
const uint8_t connection_subscriber[CONNECTION_HEADER] = {0, 'S', 'P', 0, 0, 33, 0, 0};
const uint8_t connection_publisher[CONNECTION_HEADER] = {0, 'S', 'P', 0, 0, 32, 0, 0};

/* ---- messages that connections share ---- */

struct message *message_new(const uint8_t *head, const void *body, size_t size) {
    struct message *message = malloc(sizeof *message + CONNECTION_HEADER + size);
    if (message == NULL) {
        return NULL;
    }

    message->users = 1;
    message->size = CONNECTION_HEADER + size;
    memcpy(message->bytes, head, CONNECTION_HEADER);
    if (size > 0) {
        memcpy(message->bytes + CONNECTION_HEADER, body, size);
    }
    return message;
}

void message_unref(struct message *message) {
    if (message == NULL) {
        return;
    }

    message->users--;
    if (message->users == 0) {
        free(message);
    }
}

/* ---- opening and closing ---- */

struct connection *connection_open(int fd, const char *address, struct tls_context *tls,
                                   uint64_t now) {
    struct connection *conn = calloc(1, sizeof *conn);
    if (conn == NULL) {
        close(fd);
        return NULL;
    }

    conn->socket.fd = fd;
    conn->since_ms = now;
    conn->member = CONNECTION_NO_MEMBER;
    conn->refusal = REFUSALS;
    (void)snprintf(conn->address, sizeof conn->address, "%s", address);
    conn->tls = tls != NULL ? tls_context_add_reference(tls) : NULL;
    return conn;
}

/* Read what is there, because close() with unread bytes makes the kernel discard what was sent
 * last, for example the TLS alert that says why we refuse. */
static void discard_unread_input(const struct connection *conn) {
    char bytes[4096];

    (void)shutdown(conn->socket.fd, SHUT_WR);
    for (unsigned i = 0; i < READS_MAX; i++) {
        if (recv(conn->socket.fd, bytes, sizeof bytes, 0) <= 0) {
            break;
        }
    }
}

void connection_close(struct connection *conn) {
    discard_unread_input(conn);
    if (conn->has_session) {
        mbedtls_ssl_free(&conn->session);
    }
    tls_context_close(conn->tls);
    close(conn->socket.fd);

    while (conn->queued > 0) {
        message_unref(conn->queue[conn->first++ % CONNECTION_QUEUE]);
        conn->queued--;
    }
    free(conn);
}

void connection_refuse(struct connection *conn, enum refusal why) {
    conn->ended = true;
    conn->refusal = why;
}

/* ---- bytes ---- */

/* Receive with or without TLS.
 * @return the number of bytes, 0 if the other side has closed, or an error of mbedTLS */
static int receive_bytes(struct connection *conn, unsigned char *bytes, size_t size) {
    if (conn->tls != NULL) {
        return mbedtls_ssl_read(&conn->session, bytes, size);
    }
    return mbedtls_net_recv(&conn->socket, bytes, size);
}

/* Send with or without TLS.
 * @return the number of bytes, or an error of mbedTLS */
static int send_bytes(struct connection *conn, const uint8_t *bytes, size_t size) {
    if (conn->tls != NULL) {
        return mbedtls_ssl_write(&conn->session, bytes, size);
    }
    return mbedtls_net_send(&conn->socket, bytes, size);
}

/* Return true if `code` only means that mbedTLS waits for the socket. */
static bool tls_would_block(int code) {
    return code == MBEDTLS_ERR_SSL_WANT_READ || code == MBEDTLS_ERR_SSL_WANT_WRITE;
}

/* ---- handshake and greeting ---- */

/* Begin a session when the first byte is there and looks like TLS. Not earlier, because a session
 * takes 40 kB. */
static void begin_tls_session(struct connection *conn) {
    unsigned char first;
    ssize_t received = recv(conn->socket.fd, &first, 1, MSG_PEEK);

    if (received < 0 && (errno == EAGAIN || errno == EINTR)) {
        return;
    }
    if (received <= 0) {
        connection_refuse(conn, REFUSAL_LEFT);
        return;
    }
    if (first != TLS_HANDSHAKE) {
        connection_refuse(conn, REFUSAL_PLAIN);
        return;
    }

    mbedtls_ssl_init(&conn->session);
    conn->has_session = true;
    if (mbedtls_ssl_setup(&conn->session, &conn->tls->config) != 0) {
        conn->ended = true; /* out of memory */
        return;
    }
    mbedtls_ssl_set_bio(&conn->session, &conn->socket, mbedtls_net_send, mbedtls_net_recv, NULL);
    tls_capture_peer_name(&conn->session, conn->name);
}

bool connection_handshake(struct connection *conn) {
    if (!conn->has_session) {
        begin_tls_session(conn);
    }
    if (conn->ended || !conn->has_session) {
        return false;
    }

    int code = mbedtls_ssl_handshake(&conn->session);
    if (code != 0 && !tls_would_block(code)) {
        connection_refuse(conn, tls_handshake_failure_reason(&conn->session, code));
    }
    return code == 0;
}

bool connection_read_greeting(struct connection *conn) {
    while (conn->greeting_size < sizeof conn->greeting) {
        const size_t missing = sizeof conn->greeting - conn->greeting_size;
        const int received = receive_bytes(conn, conn->greeting + conn->greeting_size, missing);
        if (received <= 0) {
            if (!tls_would_block(received)) {
                connection_refuse(conn, REFUSAL_LEFT);
            }
            return false;
        }

        conn->greeting_size += (size_t)received;
        if (memcmp(conn->greeting, connection_subscriber, conn->greeting_size) != 0) {
            connection_refuse(conn, REFUSAL_NOT_A_BRIDGE);
            return false;
        }
    }
    return true;
}

/* ---- the queue ---- */

void connection_enqueue_message(struct connection *conn, struct message *message) {
    if (conn->queued == CONNECTION_QUEUE) {
        /* Drop the second message, because the first one may be half sent. */
        const unsigned second = (conn->first + 1) % CONNECTION_QUEUE;
        message_unref(conn->queue[second]);
        conn->queue[second] = conn->queue[conn->first];
        conn->first = second;
        conn->queued--;
    }

    message->users++;
    conn->queue[(conn->first + conn->queued++) % CONNECTION_QUEUE] = message;
}

/* Send from the first message. mbedTLS requires the same bytes again if it could not send them.
 * @return the number of bytes; an error of mbedTLS */
static int send_first_queued_message(struct connection *conn) {
    struct message *message = conn->queue[conn->first];
    const uint8_t *bytes = message->bytes + conn->first_sent;
    const size_t size = message->size - conn->first_sent;
    const int sent = send_bytes(conn, bytes, size);

    if (sent == (int)size) {
        message_unref(message);
        conn->first = (conn->first + 1) % CONNECTION_QUEUE;
        conn->queued--;
        conn->first_sent = 0;
    } else if (sent > 0) {
        conn->first_sent += (size_t)sent;
    }
    return sent;
}

void connection_send(struct connection *conn) {
    int sent = 1; /* an empty queue is no failure */

    while (conn->queued > 0 && sent > 0) {
        sent = send_first_queued_message(conn);
    }
    conn->ended = sent <= 0 && !tls_would_block(sent);
}

void connection_check_for_disconnect(struct connection *conn) {
    unsigned char byte;
    int received = receive_bytes(conn, &byte, 1);

    if (received > 0) {
        connection_refuse(conn, REFUSAL_NOT_A_BRIDGE);
    } else if (!tls_would_block(received)) {
        conn->ended = true;
    }
}
