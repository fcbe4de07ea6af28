/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * One connection that another member's subscriber has made to the publisher: its TLS handshake, its
 * greeting, and the messages queued for it. No function blocks.
 */
#include <arpa/inet.h>
#include <mbedtls/net_sockets.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <slotshare/slotshare.h>

#include "bridge/net/reject.h"
#include "bridge/net/tls.h"

enum {
    CONNECTION_HEADER = 8, /**< bytes of a greeting, and of the length before each message */
    CONNECTION_QUEUE = 64, /**< messages kept for a slow connection */
    CONNECTION_NO_MEMBER = -1,
};

/** A reference-counted message, which all connections share. */
struct message {
    size_t users; /**< the references to it */
    size_t size;  /**< of `bytes`, which begin with the head */
    uint8_t bytes[];
};

/** Join a head of CONNECTION_HEADER bytes and a body to a message with one user. @return NULL: out
 * of memory */
struct message *message_new(const uint8_t *head, const void *body, size_t size);
/** Drop a reference, and free the message with the last one. NULL is ignored. */
void message_unref(struct message *message);

/** What a subscriber of nng's sends first, and what a publisher answers. */
extern const uint8_t connection_subscriber_greeting[CONNECTION_HEADER];
extern const uint8_t connection_publisher_greeting[CONNECTION_HEADER];

struct connection {
    mbedtls_net_context socket;
    uint64_t since_ms;              /**< when it was accepted; later: when it was admitted */
    char address[INET6_ADDRSTRLEN]; /**< the address of the other side */

    struct tls_context *tls; /**< NULL: plain TCP */
    bool has_session;        /**< `session` is initialised */
    mbedtls_ssl_context session;
    char certified_name[REFUSAL_NAME_MAX + 1]; /**< the first name in its certificate */
    /** Set by the publisher: the index of the member that its certificate names, or
     * CONNECTION_NO_MEMBER. */
    int member;
    /** Set by the publisher: a name in its certificate that may join by itself; "": none. */
    char joining_name[SLOTSHARE_BINDING_MAX + 1];

    uint8_t greeting[CONNECTION_HEADER];
    size_t greeting_size; /**< bytes of its greeting that were received so far */
    bool admitted;        /**< set by the publisher: it receives published messages */
    bool ended;           /**< the publisher has to close it */
    enum refusal refusal; /**< why it was ended; REFUSAL_NONE: it was not refused */

    struct message *queue[CONNECTION_QUEUE]; /**< the messages to send, as a ring */
    unsigned first;                          /**< the index of the oldest message in `queue` */
    unsigned queued;                         /**< the number of messages */
    size_t first_sent; /**< bytes of the first queued message that were sent already */
};

/** Take over fd, which must not block, and share `tls`.
 * @return NULL: out of memory, and fd is closed */
struct connection *connection_open(int fd, const char *address, struct tls_context *tls,
                                   uint64_t now_ms);
void connection_close(struct connection *conn);

/** End a connection for a reason that is counted and logged. */
void connection_refuse(struct connection *conn, enum refusal why);

/** Continue the TLS handshake. @return true: complete, and the certificate is signed by our CA */
bool connection_handshake(struct connection *conn);
/** Receive the greeting of nng's subscribers as far as it is there. @return true: complete */
bool connection_read_greeting(struct connection *conn);

/** Add a message to the queue. If that is full, drop the oldest message after the first. */
void connection_enqueue_message(struct connection *conn, struct message *message);
/** Send as much of the queue as the socket takes now. Set `ended` to whether sending has failed. */
void connection_send(struct connection *conn);
/** Check that a subscriber sends nothing after its greeting, and notice when it has disconnected.
 */
void connection_check_for_disconnect(struct connection *conn);
