/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Ask an adapter where this host's mail server routes mail, because limits and pauses see only the
 * next hop. A call starts one program of the adapter, and all calls share one time limit
 * (server_query.h). A `server` is the name of an adapter (adapters.h).
 *
 * The answers are JSON, as tools/adapters/setup/routes.py defines them. A *hop* has a "name", which
 * is normalized here. A *route* has the hops "relays", and a "doubt" if the mail can take another.
 */
#include <jansson.h>
#include <stdbool.h>

#include <slotshare/slotshare.h>

/** Stands for the domains that have no route of their own. */
#define UNLISTED_DOMAIN "unlisted.invalid"

struct relay {
    char name[SLOTSHARE_DOMAIN_MAX + 1];       /**< the name of the relay; "": there is none */
    bool is_host;                              /**< it is in brackets, so it has no MX hosts */
    bool is_certain;                           /**< no setting can choose another route */
    bool passes_domain;                        /**< limits of the recipients' domains still apply */
    char transport[SLOTSHARE_BINDING_MAX + 1]; /**< also without a relay; "": unknown */
    const char *server;                        /**< that has this route */
};

/** Return whether the server is on this host, and has an adapter that knows its routes. */
bool routes_can_be_asked(const char *server);

/** The same, and whether limits then see a relay in place of the recipients' domains. */
bool routes_hide_domains(const char *server);

/** @param domains  an object whose keys are domains. This sets each value to the domain's route,
 *                 with the relays of all senders */
void routes_find(const char *server, json_t *domains);

/** Find the first relay of one domain. A server that cannot be asked has none.
 * @param domain  or a whole address
 * @param sender  the envelope sender; "": unknown */
struct relay routes_find_one(const char *server, const char *domain, const char *sender);

/** Return the server's "next_hops", whether that list "is_complete", its "warnings", and the route
 * "usual" of UNLISTED_DOMAIN. Only the first call asks, and its answer lasts. */
const json_t *routes_survey(const char *server);

/** Normalize the names of an array of hops, and remove those that have none. */
void routes_normalize_hops(json_t *hops);

/** Return the first relay of that usual route. */
struct relay routes_usual_relay(const char *server);
