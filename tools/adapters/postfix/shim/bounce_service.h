/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Read what smtp(8) tells Postfix's services "bounce" and "defer". For each recipient that fails,
 * it connects to one of them, and writes a list of names and values, each of which ends with a NUL
 * (bounce.c in Postfix). If it cannot reach the first, it defers the recipient.
 *
 * That protocol is internal to Postfix. If it changes, limits still count each bounce, but the
 * tally of senders misses it.
 */
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/socket.h>
#include <sys/types.h>

#include "tools/adapters/postfix/lib/protocol.h"

/** The words of the request "bounced". */
struct bounced {
    uint64_t recipient; /**< a hash of its address */
    bool is_alias;      /**< the sender has written to an address in another domain */
    char cause[REPLY_BYTES];
};

bool bounce_service_has_address(const struct sockaddr *to, socklen_t length);

/** Parse a write to the bounce service. A long one can be cut anywhere after the status.
 * @param next_hop  the name that the delivery has looked up; "": unknown
 * @return false: it is other data */
bool bounce_service_parse(const char *data, size_t size, const char *next_hop, struct bounced *out);

/** After a refused connection to the bounce service, smtp(8) gives the defer service a reason that
 * blames the former. If this is such a write, make it with another reason.
 * @return as write(); 0: it is other data, and nothing was written */
ssize_t bounce_service_write_with_reason(int fd, const char *data, size_t size, const char *reason);
