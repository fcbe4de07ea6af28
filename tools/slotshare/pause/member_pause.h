/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Begin or end a pause on a member whose bridge is down. A pause is an override of 0 or a drain
 * that stops mail on this host only, until its bridge proposes it (shm/api/local_pause.h).
 *
 * Both functions return an exit status, or MEMBER_PAUSE_NOT_HANDLED.
 */
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/host/bridge_client.h"

/** Nothing has changed, so the caller must make the change in the usual way. */
enum { MEMBER_PAUSE_NOT_HANDLED = -1 };

/** Return whether the result of one of the functions below is an exit status. */
static inline bool member_pause_is_handled(int result) {
    return result >= 0;
}

/** Set an override, or clear it if override->over is set.
 * @param section  NULL: clear all */
int member_pause_override(const struct bridge_client *client,
                          const struct slotshare_section *section,
                          const struct conf_override *override);

/** Drain this host, or resume it if `drain` is false. */
int member_pause_drain(const struct bridge_client *client, bool drain);
