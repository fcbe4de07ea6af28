/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Look up the limits of a receiver for the status page, even if this node has no counter for it
 * yet. Each function returns a new array, or NULL without memory: [{"counter", "names": {"limit",
 * "binding", "sender", "domain", "host"}, "section", "option", "source", "limit", "reserve",
 * "seconds", "in_use", "observed"}, ...]. "names" has only those of the counter, and "in_use" is of
 * all nodes. Thread-safe.
 */
#include <jansson.h>

#include <slotshare/slotshare.h>

#include "shm/monitor/snapshot.h"

/**
 * List a counter, and the other limits of a connection with its names; none if the name is invalid.
 * @param name  of a counter. Another name is taken for a host and for a domain, and its
 *              narrowest counter is the first
 */
json_t *receiver_limits_json(slotshare *handle, const char *name);

/** List the counters that a list from problems_json() is about. */
json_t *problem_limits_json(slotshare *handle, const json_t *problems);

/** Find a counter for a row of the table of mail, whose name lacks the source address.
 * @return the snapshot's first counter that is `name` with an address; if there is none, `name` */
const char *counter_of_mail_row(const struct snapshot *snapshot, const char *name);
