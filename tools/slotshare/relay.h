/* SPDX-License-Identifier: MIT */
#pragma once
/** Find the relay through which a server sends its mail, because limits count the next hop. */
#include <stdbool.h>
#include <stddef.h>

#include <slotshare/slotshare.h>

struct relay {
    char name[SLOTSHARE_DOMAIN_MAX + 1];       /**< the name of the relay; "": there is none */
    bool is_host;                              /**< it is in brackets, so it has no MX hosts */
    bool is_certain;                           /**< no table can choose another route */
    bool is_of_exim;                           /**< limits of the recipients' domains still apply */
    char transport[SLOTSHARE_BINDING_MAX + 1]; /**< also without a relay; "": unknown */
};

/** @return false: there is no Postfix, or it has no relay */
bool query_postfix_relayhost(struct relay *out);

/** Find the smarthosts of Debian's router for Exim. @return how many, at most `capacity` */
size_t query_exim_smarthosts(struct relay *out, size_t capacity);

/** Find the first of them. @return false: there is none */
bool query_exim_smarthost(struct relay *out);

/** Find the route of a domain's mail in Postfix. A table that cannot be read has no entry.
 * @param sender  the envelope sender; "": unknown */
void query_postfix_route(const char *domain, const char *sender, struct relay *out);

/** Visit each next hop in Postfix's tables of routes. A database or a pattern cannot be listed. */
void visit_postfix_next_hops(void (*visit)(const struct relay *hop, void *data), void *data);
