/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Ask this host's mail server where it routes mail, because limits and pauses see only the next
 * hop. The number of programs that a call starts does not depend on the number of domains, and all
 * calls share one time limit (server_query.h).
 */
#include <stdbool.h>
#include <stddef.h>

#include <slotshare/slotshare.h>

enum route_server { ROUTES_OF_POSTFIX, ROUTES_OF_EXIM };

/** Stands for the domains that have no route of their own. */
#define UNLISTED_DOMAIN "unlisted.invalid"

struct relay {
    char name[SLOTSHARE_DOMAIN_MAX + 1];       /**< the name of the relay; "": there is none */
    bool is_host;                              /**< it is in brackets, so it has no MX hosts */
    bool is_certain;                           /**< no setting can choose another route */
    bool is_of_exim;                           /**< limits of the recipients' domains still apply */
    char transport[SLOTSHARE_BINDING_MAX + 1]; /**< also without a relay; "": unknown */
};

struct route_question {
    const char *const *domains;
    size_t count;
    const char *sender; /**< the envelope sender; "": unknown */
};

/** Find the first relay of each domain. A server that is not installed has none.
 * @param out  has an element for each domain
 * @return false: the server has not answered in time, so `out` has no relays */
bool routes_find(enum route_server server, const struct route_question *question,
                 struct relay *out);

/** The same for one domain. */
struct relay routes_find_one(enum route_server server, const char *domain, const char *sender);

/** A place to which some mail can go. */
struct next_hop {
    struct relay relay;
    bool is_direct; /**< it is no relay, but a recipients' domain that bypasses the usual one */
};

typedef void next_hop_visitor(const struct next_hop *hop, void *data);

/** Visit the next hops in the server's settings and tables, some of them more than once. Of Exim,
 * these are the relays of UNLISTED_DOMAIN.
 * @return false: mail can have other next hops, as from a database or a pattern */
bool routes_visit_next_hops(enum route_server server, next_hop_visitor *visit, void *data);
