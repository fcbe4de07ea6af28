/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Turn the operand of --address into the name under which its mail is counted.
 *
 * An operator knows the address that the mail server binds to. A private one counts as "private",
 * or as what source_address makes of it (conf/ruleset/source_address.h). The library cannot
 * translate it, because it also gets the names of other hosts' counters, whose source_address it
 * does not know.
 */
#include "conf/base/sender.h"
#include "tools/slotshare/host/bridge_client.h"

/**
 * Return the typed text, or after a note on stderr, `buffer` with its translation.
 * @param file  the configuration to use; NULL: that of the client's segment
 */
const char *typed_address_as_counted(const struct bridge_client *client, const char *file,
                                     const char *typed, char buffer[SOURCE_ADDRESS_SIZE]);
