/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Requests to the bridge of this host, over the socket next to its segment
 * (bridge/daemon/base/admin_socket.h). Uses plain sockets, so that callers need no threads.
 * Thread-safe.
 */
#include <stddef.h>

#include <jansson.h>

#include "shm/monitor/bridge_reply.h" /* to read an answer */

enum {
    BRIDGE_ANSWER_MS = 5000, /**< a time-out that even a busy bridge meets */
    BRIDGE_PATH_MAX = 108,   /**< bytes of a socket's path, including the NUL */
};

/** Make the path of the socket; "": too long, so no bridge serves it. name, directory: of the
 * segment; NULL: the defaults. */
void bridge_socket_path(char out[BRIDGE_PATH_MAX], const char *name, const char *directory);

/** Result of a request. */
enum bridge_result {
    BRIDGE_ANSWERED,
    BRIDGE_REFUSED, /**< the answer contains "errors" */
    BRIDGE_SILENT   /**< no answer: error contains the reason, and what to do */
};

/**
 * Send a request and receive the answer.
 * @param question    "command" and its arguments; takes ownership
 * @param timeout_ms  for each step of the exchange
 * @param answer      json_decref() it; NULL if there is none
 */
enum bridge_result bridge_ask(const char *path, json_t *question, int timeout_ms, json_t **answer,
                              char *error, size_t error_size);

/** As bridge_ask(), for a caller that can do without a bridge and wants no error message.
 * @return the answer; NULL: there is none */
json_t *bridge_ask_quietly(const char *path, json_t *question);
