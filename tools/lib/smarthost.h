/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Decide under which domain Exim's mail for a smarthost counts.
 *
 * Without a limit of its own, "too many connections" throttles the domain of the connection. In
 * Postfix, that is the relay. Exim's mail keeps the domains of its recipients, so each would get a
 * throttle, and their sum would still be too much. So the smarthost takes their place where it can.
 */
#include <stdbool.h>

#include <slotshare/slotshare.h>

/** Is the smarthost the domain of this connection? Not if its connections have a limit of hosts, or
 * if that would change any limit but the number of connections in [global]. */
bool smarthost_counts_as_domain(slotshare *handle, struct slotshare_connection to,
                                const char *smarthost);
