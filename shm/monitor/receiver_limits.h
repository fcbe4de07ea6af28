/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Look up the limits of a receiver for the status page, even if this node has no counter for it
 * yet. Thread-safe. The functions *_json() return a new array, or NULL without memory. It has an
 * object for each limit, with these keys:
 *
 * - counter, section, option, source, limit, reserve, seconds, observed, in_use (of all nodes);
 * - names: those of limit, binding, sender, address, domain and host that the counter has;
 * - section_names: likewise, those of its section;
 * - of (the section and option as a title), unit, per_node, file, line;
 * - cause, cause_text, until, reply: why the limit differs from that in the file.
 */
#include <jansson.h>

#include <slotshare/slotshare.h>

#include "shm/monitor/snapshot.h"

/**
 * List a counter, and the other limits of a connection with its names; none if the name is invalid.
 * @param name  of a counter. Another name is taken for a host and for a domain. The list then
 *              begins with the first limit whose counter names a domain or a host, or else with
 *              the one that decides
 */
json_t *receiver_limits_json(slotshare *handle, const char *name);

/** List the counters that a list from problems_json() is about. */
json_t *problem_limits_json(slotshare *handle, const json_t *problems);

/** Find a counter for a row of the table of mail, whose name lacks the source address.
 * @return the snapshot's first counter that is `name` with an address; if there is none, `name` */
const char *counter_of_mail_row(const struct snapshot *snapshot, const char *name);
