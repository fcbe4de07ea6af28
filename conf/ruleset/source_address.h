/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The source address that a receiver sees, for count_per = address.
 *
 * Most programs do not know it before they connect, so they need not say it. The *local* address of
 * a connection is the one in its identity (sender.h), else its binding if that is an address, else
 * the host's default address, which the rule set records. The option source_address translates
 * local addresses and bindings. Private addresses that remain count as one.
 *
 * Where something is unknown, connections share a count. That can delay mail, but does not multiply
 * a limit.
 */
#include <stddef.h>

#include "conf/base/default_address.h"
#include "conf/base/sender.h"

/**
 * Write the name under which a connection is counted: an address, or SOURCE_ADDRESS_PRIVATE.
 * @param lines   as conf.source_addresses, but they can be damaged and need no NUL
 * @param stated  the address in the identity; "": none
 */
void source_address_choose(const char *lines, size_t size, const struct default_addresses *defaults,
                           const char *binding, const char *stated, char out[SOURCE_ADDRESS_SIZE]);

struct ruleset;

/** Give a rule set that was just compiled the default addresses of an earlier one where the host
 * has no route now. Otherwise, its quotas would restart under another name. */
void source_address_keep_defaults(void *base, size_t size, const struct ruleset *earlier);
