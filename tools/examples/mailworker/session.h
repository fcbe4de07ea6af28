/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * One SMTP session with one MX host, as in a worker of a mail server: a connection with a slot, and
 * several messages on it. If you write an MTA, read this part; session.c is short.
 */
#include <stdbool.h>
#include <stdint.h>

#include <curl/curl.h>
#include <slotshare/slotshare.h>

/** A destination of mail. */
struct destination {
    const char *domain;  /**< the recipients' domain */
    const char *host;    /**< its MX host, as the MX record names it */
    const char *address; /**< IP address of that host, so that no DNS is needed */
    unsigned port;
    unsigned weight; /**< relative frequency */
};

/** Options shared by all sessions of a worker. */
struct session_options {
    slotshare *segment;
    const char *binding; /**< the sending identity, counted by limits of a binding */
    const char *source;  /**< local IP address to send from; NULL: chosen by the system */
    const char *sender;  /**< envelope sender and From: */
    int64_t wait_ms;     /**< longest wait for a slot */
    int64_t size;        /**< bytes of a message's body */
};

enum session_result {
    SESSION_DELIVERED, /**< the other side has accepted the message (250) */
    SESSION_REFUSED, /**< no slot within wait_ms: keep the message in the queue, and retry later */
    SESSION_FAILED,  /**< connection or SMTP failed: keep the message, and retry later */
    SESSION_BROKEN,  /**< the segment is not usable any more: end the process */
};

struct session {
    const struct session_options *options;
    const struct destination *to;
    struct slotshare_connection connection;
    CURL *curl;
    struct curl_slist *resolve; /**< the MX host's address, for CURLOPT_RESOLVE */
    curl_socket_t socket;       /**< the socket of the newest connection */
    slotshare_slot slot;        /**< the slot that is held for `socket` */
    /** Connections opened so far; more than one if the other side closed one between messages. */
    unsigned connections;
    int limit_result; /**< result of the last slotshare_acquire() or slotshare_message() */
    char error[CURL_ERROR_SIZE]; /**< why the last message was not delivered */
};

/**
 * Begin a session. The first message opens the connection.
 *
 * @param options, to  must outlive the session
 * @return false: out of memory. Call session_end() also then.
 */
bool session_begin(struct session *session, const struct session_options *options,
                   const struct destination *to);

/** Close the connection and release its slot. */
void session_end(struct session *session);

/** Deliver one message. @param id  unique; used as Message-ID and as the recipient's local part */
enum session_result session_send(struct session *session, const char *id);
