/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Slots for a connection to any host of a site.
 *
 * KumoMTA acquires a lease before it chooses the MX host, and names all hosts of the site in one
 * pattern: "(mx00|mx01).gmx.net". Any of these hosts can get the connection, so it needs a slot of
 * every limit that applies to any of them, but only one of a limit that they share. The same holds
 * for the domains whose mail KumoMTA sends through the connections of the site.
 */
#include <slotshare/slotshare.h>
#include <stdbool.h>
#include <stddef.h>

#include "tools/adapters/socket/base/slots.h"

/** A domain with a limit, in a list of those that share a site. */
struct site_domain {
    struct site_domain *next;
    int64_t until; /**< its messages have entered before this time, in ms */
    int limit;     /**< the lowest limit that applies to the domain */
    bool has_rate;
    char name[];
};

/**
 * Acquire slots for a connection to a site, or none.
 *
 * @param to      its host is NULL, or the name of a site (site_pattern.c). Ports are ignored
 * @param skip    hosts, separated by commas, that do not count while they are closed; NULL: none
 * @param others  the connection also counts for these domains
 * @param wanted  how many slots to ask the cluster for after a refusal, at least 1
 * @return as slotshare_acquire(); SLOTSHARE_EINVAL: too many hosts, or more limits apply than there
 *         is room for
 */
int site_acquire(slotshare *handle, const struct slotshare_connection *to, const char *skip,
                 const struct site_domain *others, int wanted, struct site_slots *out);

/** Write the first host of a site that has a limit, or else its first host; "": it has none. */
void site_choose_host(slotshare *handle, const struct slotshare_connection *to,
                      char out[SLOTSHARE_DOMAIN_MAX + 1]);

/** Return the lowest limit that applies because of the domain, with any host of a site;
 * SLOTSHARE_UNLIMITED: none. @param has_rate  set if one of them is a rate limit */
int site_lowest_domain_limit(slotshare *handle, const struct slotshare_connection *to,
                             bool *has_rate);

/** As `within_ms`: no exhausted rate limit counts as closed. */
enum { SITE_ONLY_IF_CLOSED = -1 };

/** Is each host of a site closed for this connection?
 * @param within_ms  a rate limit that stays exhausted for longer counts as closed */
bool site_all_hosts_are_closed(slotshare *handle, const struct slotshare_connection *to,
                               int64_t within_ms);

/** Whether the limits for its sender have counted a message already. A closed limit refuses it in
 * any case. */
enum counted_before {
    COUNTED_NEVER,
    COUNTED_FOR_THIS_ATTEMPT,
    COUNTED_FOR_EARLIER_ATTEMPT /**< only windows of up to a minute count it again */
};

/**
 * Count a message by the limits for its sender, with that host of the site which has most of them.
 * @param window_ms   is set to the longest window of these limits; 0: there are none
 * @return as slotshare_count()
 */
int site_count_message_for_sender(slotshare *handle, const struct slotshare_connection *to,
                                  enum counted_before before, int64_t *window_ms);

/** Write the closed hosts of a site that are not in `skip`, separated by commas, as far as they
 * fit. */
void site_list_closed_hosts(slotshare *handle, const struct slotshare_connection *to,
                            const char *skip, char *out, size_t size);

/** Return a number that changes when a host of a site gains or loses a limit, or one of its limits
 * closes or opens, whatever the domain. It is always 0 for a site with a single host. */
uint64_t site_hash_limits_of_hosts(slotshare *handle, const struct slotshare_connection *to);

/** Return a number that changes when limits are loaded or overridden. */
uint64_t site_limits_generation(slotshare *handle, const struct slotshare_connection *to);
