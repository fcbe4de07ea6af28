/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Log the paces (shm/table/paces.h), and report to the members how many messages and refusals each
 * has had here. A pace is named after its counter, so hosts share a pace only if they share that
 * counter. Nothing is acknowledged. A pause and an end are repeated, and the next news makes up for
 * a lost refusal.
 */
#include "bridge/daemon/internal.h"

/** Log and send what has changed. Call it at each poll of the throttles. */
void daemon_paces_poll(struct daemon *daemon);
/** Apply what a member has sent, if it names a pace. */
void daemon_paces_receive(struct daemon *daemon, const struct member *member,
                          const struct pace_news *news);
