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
    READS_MAX = 16,     /* reads before a connection is closed */
};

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
    if (message != NULL && --message->users == 0) {
        free(message);
    }
}

/* ---- opening and closing ---- */

struct connection *connection_open(int fd, const char *address, struct tls_context *tls,
                                   uint64_t now) {
    struct connection *c = calloc(1, sizeof *c);
    if (c == NULL) {
        close(fd);
        return NULL;
    }
    c->socket.fd = fd;
    c->since_ms = now;
    c->member = CONNECTION_NO_MEMBER;
    c->refusal = REFUSALS;
    (void)snprintf(c->address, sizeof c->address, "%s", address);
    c->tls = tls != NULL ? tls_context_add_reference(tls) : NULL;
    return c;
}

/* Read what is there, because close() with unread bytes makes the kernel discard what was sent
 * last, for example the TLS alert that says why we refuse. */
static void discard_unread_input(const struct connection *c) {
    char bytes[4096];
    (void)shutdown(c->socket.fd, SHUT_WR);
    for (unsigned i = 0; i < READS_MAX && recv(c->socket.fd, bytes, sizeof bytes, 0) > 0; i++) {
        ;
    }
}

void connection_close(struct connection *c) {
    discard_unread_input(c);
    if (c->has_session) {
        mbedtls_ssl_free(&c->session);
    }
    tls_context_close(c->tls);
    close(c->socket.fd);
    for (; c->queued > 0; c->queued--) {
        message_unref(c->queue[c->first++ % CONNECTION_QUEUE]);
    }
    free(c);
}

void connection_refuse(struct connection *c, enum refusal why) {
    c->ended = true;
    c->refusal = why;
}

/* ---- bytes ---- */

/* Receive with or without TLS. @return the number; 0: the other side has closed; an error of
 * mbedTLS */
static int receive_bytes(struct connection *c, unsigned char *bytes, size_t size) {
    return c->tls != NULL ? mbedtls_ssl_read(&c->session, bytes, size)
                          : mbedtls_net_recv(&c->socket, bytes, size);
}

/* @return true: mbedTLS waits for the socket; false: `code` is an error */
static bool tls_would_block(int code) {
    return code == MBEDTLS_ERR_SSL_WANT_READ || code == MBEDTLS_ERR_SSL_WANT_WRITE;
}

/* ---- handshake and greeting ---- */

/* Begin a session when the first byte is there and looks like TLS. Not earlier, because a session
 * takes 40 kB. */
static void begin_tls_session(struct connection *c) {
    unsigned char first;
    ssize_t got = recv(c->socket.fd, &first, 1, MSG_PEEK);
    if (got < 0 && (errno == EAGAIN || errno == EINTR)) {
        return;
    }
    if (got <= 0 || first != TLS_HANDSHAKE) {
        connection_refuse(c, got <= 0 ? REFUSAL_LEFT : REFUSAL_PLAIN);
        return;
    }
    mbedtls_ssl_init(&c->session);
    c->has_session = true;
    if (mbedtls_ssl_setup(&c->session, &c->tls->config) != 0) {
        c->ended = true; /* out of memory */
        return;
    }
    mbedtls_ssl_set_bio(&c->session, &c->socket, mbedtls_net_send, mbedtls_net_recv, NULL);
    tls_capture_peer_name(&c->session, c->name);
}

bool connection_handshake(struct connection *c) {
    if (!c->has_session) {
        begin_tls_session(c);
    }
    if (c->ended || !c->has_session) {
        return false;
    }
    int code = mbedtls_ssl_handshake(&c->session);
    if (code != 0 && !tls_would_block(code)) {
        connection_refuse(c, tls_handshake_failure_reason(&c->session, code));
    }
    return code == 0;
}

bool connection_read_greeting(struct connection *c) {
    while (c->greeting_size < sizeof c->greeting) {
        int got =
            receive_bytes(c, c->greeting + c->greeting_size, sizeof c->greeting - c->greeting_size);
        if (got <= 0) {
            if (!tls_would_block(got)) {
                connection_refuse(c, REFUSAL_LEFT);
            }
            return false;
        }
        c->greeting_size += (size_t)got;
        if (memcmp(c->greeting, connection_subscriber, c->greeting_size) != 0) {
            connection_refuse(c, REFUSAL_NOT_A_BRIDGE);
            return false;
        }
    }
    return true;
}

/* ---- the queue ---- */

void connection_enqueue_message(struct connection *c, struct message *message) {
    if (c->queued == CONNECTION_QUEUE) {
        const unsigned second = (c->first + 1) % CONNECTION_QUEUE;
        message_unref(c->queue[second]);
        c->queue[second] = c->queue[c->first];
        c->first = second;
        c->queued--;
    }
    message->users++;
    c->queue[(c->first + c->queued++) % CONNECTION_QUEUE] = message;
}

/* Send from the first message. mbedTLS requires the same bytes again if it could not send them.
 * @return the number of bytes; an error of mbedTLS */
static int send_first_queued_message(struct connection *c) {
    struct message *message = c->queue[c->first];
    const uint8_t *bytes = message->bytes + c->first_sent;
    const size_t size = message->size - c->first_sent;
    const int done = c->tls != NULL ? mbedtls_ssl_write(&c->session, bytes, size)
                                    : mbedtls_net_send(&c->socket, bytes, size);
    if (done == (int)size) {
        message_unref(message);
        c->first = (c->first + 1) % CONNECTION_QUEUE;
        c->queued--;
        c->first_sent = 0;
    } else if (done > 0) {
        c->first_sent += (size_t)done;
    }
    return done;
}

void connection_send(struct connection *c) {
    int done = 1;
    while (c->queued > 0 && done > 0) {
        done = send_first_queued_message(c);
    }
    c->ended = done <= 0 && !tls_would_block(done);
}

void connection_check_for_disconnect(struct connection *c) {
    unsigned char byte;
    int got = receive_bytes(c, &byte, 1);
    if (got > 0) {
        connection_refuse(c, REFUSAL_NOT_A_BRIDGE);
    } else if (!tls_would_block(got)) {
        c->ended = true;
    }
}
