/* SPDX-License-Identifier: MIT */
/*
 * Non-blocking I/O on one connection that the publisher has accepted (publisher_conn.h).
 *
 * The connection speaks nng's Scalability Protocols over TCP, inside TLS if that is configured. The
 * subscriber sends a *greeting* of 8 bytes that names its protocol, and nothing after it. The
 * publisher answers with its own greeting, and then sends messages, each preceded by its length.
 *
 * Each function does as much as the socket allows now, and continues at its next call. After an
 * error it only sets conn->ended; publisher.c closes the connection.
 */
#include "bridge/net/publisher_conn.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

enum {
    TLS_HANDSHAKE = 22,     /* the first byte of every TLS session */
    DISCARD_BYTES = 4096,   /* of each read that discards input */
    DISCARD_READS_MAX = 16, /* the most of these reads before a connection is closed */
};

/* The numbers of nng's protocols. */
enum { PROTOCOL_PUBLISHER = 32, PROTOCOL_SUBSCRIBER = 33 };

/* A greeting is "\0SP\0", the sender's protocol in two bytes (big-endian), and two zeros. */
const uint8_t connection_subscriber_greeting[CONNECTION_HEADER] = {
    0, 'S', 'P', 0, 0, PROTOCOL_SUBSCRIBER, 0, 0};
const uint8_t connection_publisher_greeting[CONNECTION_HEADER] = {
    0, 'S', 'P', 0, 0, PROTOCOL_PUBLISHER, 0, 0};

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
                                   uint64_t now_ms) {
    struct connection *conn = calloc(1, sizeof *conn);
    if (conn == NULL) {
        close(fd);
        return NULL;
    }

    conn->socket.fd = fd;
    conn->since_ms = now_ms;
    conn->member = CONNECTION_NO_MEMBER;
    conn->refusal = REFUSAL_NONE;
    (void)snprintf(conn->address, sizeof conn->address, "%s", address);
    conn->tls = tls != NULL ? tls_context_add_reference(tls) : NULL;
    return conn;
}

/* Read what is there, because close() with unread bytes makes the kernel discard what was sent
 * last, for example the TLS alert that says why we refuse. */
static void discard_unread_input(const struct connection *conn) {
    char bytes[DISCARD_BYTES];

    (void)shutdown(conn->socket.fd, SHUT_WR);
    for (unsigned i = 0; i < DISCARD_READS_MAX; i++) {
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
        const unsigned oldest = conn->first % CONNECTION_QUEUE;
        conn->first++;
        message_unref(conn->queue[oldest]);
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

/* Return true if `code` only means that the socket is not ready. Plain TCP has the same codes. */
static bool would_block(int code) {
    return code == MBEDTLS_ERR_SSL_WANT_READ || code == MBEDTLS_ERR_SSL_WANT_WRITE;
}

/* ---- handshake and greeting ---- */

/* Begin a session when the first byte is there and looks like TLS. Not earlier, because a session
 * takes 40 kB. */
static void begin_tls_session(struct connection *conn) {
    unsigned char first_byte;
    ssize_t received = recv(conn->socket.fd, &first_byte, 1, MSG_PEEK);

    if (received < 0 && (errno == EAGAIN || errno == EINTR)) {
        return;
    }
    if (received <= 0) {
        connection_refuse(conn, REFUSAL_LEFT);
        return;
    }
    if (first_byte != TLS_HANDSHAKE) {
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
    tls_capture_peer_name(&conn->session, conn->certified_name);
}

bool connection_handshake(struct connection *conn) {
    if (!conn->has_session) {
        begin_tls_session(conn);
    }
    if (conn->ended || !conn->has_session) {
        return false;
    }

    int code = mbedtls_ssl_handshake(&conn->session);
    if (code != 0 && !would_block(code)) {
        connection_refuse(conn, tls_handshake_failure_reason(&conn->session, code));
    }
    return code == 0;
}

bool connection_read_greeting(struct connection *conn) {
    while (conn->greeting_size < sizeof conn->greeting) {
        const size_t missing = sizeof conn->greeting - conn->greeting_size;
        const int received = receive_bytes(conn, conn->greeting + conn->greeting_size, missing);
        if (received <= 0) {
            if (!would_block(received)) {
                connection_refuse(conn, REFUSAL_LEFT);
            }
            return false;
        }

        conn->greeting_size += (size_t)received;
        if (memcmp(conn->greeting, connection_subscriber_greeting, conn->greeting_size) != 0) {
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
    const unsigned last = (conn->first + conn->queued) % CONNECTION_QUEUE;
    conn->queued++;
    conn->queue[last] = message;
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
    conn->ended = sent <= 0 && !would_block(sent);
}

void connection_check_for_disconnect(struct connection *conn) {
    unsigned char byte;
    int received = receive_bytes(conn, &byte, 1);

    if (received > 0) {
        connection_refuse(conn, REFUSAL_NOT_A_BRIDGE);
    } else if (!would_block(received)) {
        conn->ended = true;
    }
}
