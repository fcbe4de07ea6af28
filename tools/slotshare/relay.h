/* SPDX-License-Identifier: MIT */
#pragma once
/** Find the relay through which a server sends its mail, because limits count the next hop. */
#include <stdbool.h>

#include <slotshare/slotshare.h>

struct relay {
    char name[SLOTSHARE_DOMAIN_MAX + 1];       /**< the name of the relay; "": there is none */
    bool is_host;                              /**< it is in brackets, so it has no MX hosts */
    bool is_certain;                           /**< no table can choose another route */
    bool is_of_exim;                           /**< its mail keeps the domain of the recipient */
    char transport[SLOTSHARE_BINDING_MAX + 1]; /**< also without a relay; "": unknown */
};

/** @return false: there is no Postfix, or it has no relay */
bool query_postfix_relayhost(struct relay *out);

/** @return false: there is no Exim with Debian's router for a smarthost */
bool query_exim_smarthost(struct relay *out);

/** Find the route of a domain's mail in Postfix. A table that cannot be read has no entry. */
void query_postfix_route(const char *domain, struct relay *out);
