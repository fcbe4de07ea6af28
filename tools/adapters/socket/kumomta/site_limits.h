/* SPDX-License-Identifier: MIT */
#pragma once
/** What site.c needs of site_limits.c, besides the functions in site.h. */
#include "tools/adapters/socket/kumomta/site.h"

/** Is waiting in vain for a connection with this explanation? wait_ms: as limits_find_futile() */
bool site_waiting_is_futile(slotshare *handle, const struct slotshare_connection *to,
                            const struct slotshare_explanation *why, int64_t wait_ms);

/** Is this a limit of the configuration, and no pace? An explanation shows a pace as a rate limit.
 * With a slot for it, a message would take two turns. */
bool site_is_configured_limit(slotshare *handle, const struct slotshare_limit *limit);
