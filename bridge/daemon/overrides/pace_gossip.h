/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Log the paces (shm/table/paces.h), and tell the members how many messages and refusals each has
 * had here. A pace is named after its counter, so only hosts that count as one address wait for the
 * same. Nothing is acknowledged. A pause and an end are repeated, and a lost refusal is made up for
 * by the next news.
 */
#include "bridge/daemon/internal.h"

/** Log and send what has changed. Call it at each poll of the throttles. */
void daemon_paces_poll(struct daemon *daemon);
/** Apply what a member has sent, if it names a pace. */
void daemon_paces_receive(struct daemon *daemon, const struct member *member,
                          const struct pace_news *news);
