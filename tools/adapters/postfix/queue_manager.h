/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Read two facts from what smtp(8) exchanges with the queue manager: how many recipients a delivery
 * has, and whether Postfix holds it against the destination. Both messages are lists of names and
 * values, each of which ends with a NUL (deliver_request.c in Postfix).
 *
 * That protocol is internal to Postfix, so it is only read. If it changes, the facts are unknown:
 * recipients are then counted as they are sent, and retries do not pause for a receiver's refusals.
 */
#include <stdbool.h>
#include <stddef.h>

#include "tools/lib/postfix_protocol.h"

/** Initially zero. */
struct queue_manager {
    int fd; /**< on which the last request has begun */
    enum { REQUEST_NONE, REQUEST_IN_NAME, REQUEST_IN_VALUE, REQUEST_IN_COUNT } state;
    char word[sizeof "recipient_count" +
              1]; /**< beginning of the name or value that is being read */
    size_t length;
    unsigned recipients; /**< of the last request; 0: unknown */
};

/** Follow data that smtp(8) has read between two deliveries. After the first name of a request, it
 * can be cut anywhere. */
void queue_manager_on_read(struct queue_manager *self, int fd, const char *data, size_t size);

/** Return the outcome that this write reports; OUTCOME_UNKNOWN: it is no report. */
enum outcome queue_manager_on_write(const struct queue_manager *self, int fd, const char *data,
                                    size_t size);
