/* SPDX-License-Identifier: MIT */
#pragma once
/** Find the section that the NAME of `slotshare override` stands for, and say what it changes. */
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/host/bridge_client.h"

struct name_query {
    const char *name;
    const char *server; /**< name server, as for mx_look_up() */
    enum conf_option option;
    bool must_slow; /**< --connections: limit the receiver's connections, whatever the file has */
    bool clears;
};

/**
 * Find the section of the file in force that has this name, or that limits the mail to this domain
 * or MX host. A domain that no section limits stands for itself.
 *
 * @param out           gets the scope and the names of the section
 * @param is_also_host  set if *out is a [domain], and the [host] of that name is meant, too
 * @return the exit status; other than EX_OK: after a message
 */
int override_find_section(const struct bridge_client *client, const struct name_query *query,
                          struct conf_limit *out, bool *is_also_host);

/** Return the name of a [limit] as the file spells it: `buffer`, or else `name`. */
const char *override_spell_limit(const struct bridge_client *client, const char *name,
                                 char buffer[SLOTSHARE_BINDING_MAX + 1]);

/** Print a line such as '[limit "google"]: 5 -> 2 until 10:21'. */
void override_print_change(const struct bridge_client *client,
                           const struct conf_override *override);

/** If the file in force has no [limit] of this name, print those that it has. */
void override_suggest_limits(const struct bridge_client *client, const char *name);

/** Warn of a binding that is probably mistyped: others have counters, but neither a counter nor the
 * file has this one. */
void override_warn_of_unknown_binding(const struct bridge_client *client, const char *binding);
