/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Decide whether a relay of this host hides the receiver of a pause. Limits see only a relay's
 * name, except that some adapters also pass the recipients' domain. So such mail leaves, unless
 * some pause holds the relay itself.
 */
#include "tools/slotshare/changes/stops.h"
#include "tools/slotshare/pause/target.h"

/** Ask the mail server of one of this host's ways of sending, append the gaps (answer.h) of one
 * pause, and set the way's "relay" to that of the pause's first domain, or to "".
 * @param handle  of the segment; can be NULL
 * @param notes   gets one if some routes are not checked */
void relays_add_gaps(const struct bridge_client *client, slotshare *handle, json_t *way,
                     const struct pause_target *target, json_t *gaps, json_t *notes);

/** Set "gaps" in each element of pauses_read(), with one question to each mail server. */
void relays_set_gaps_of_pauses(const struct bridge_client *client, json_t *pauses);

/** Print the pauses that the segment has now, with their gaps. */
void relays_print_pauses(const struct bridge_client *client, FILE *out);

/** Append the gaps that the relays in another member's ways of sending cause.
 * @param handle  of this host's segment; can be NULL */
void relays_add_gaps_of_member(const struct bridge_client *client, slotshare *handle,
                               const json_t *ways, const struct pause_target *target, json_t *gaps);

/** Return whether the DNS shows that a name is a domain, and so probably no MX host. */
bool relays_name_is_domain(const char *name);
