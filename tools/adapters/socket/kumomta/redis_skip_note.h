/* SPDX-License-Identifier: MIT */
#pragma once
/** Notes that KumoMTA has just been told to skip closed hosts of a site. */
#include "tools/adapters/socket/kumomta/redis_names.h"

enum { AGAIN_MS = 4000 }; /* after a refusal, KumoMTA asks again within this time */

/** Note that KumoMTA is told to skip hosts of a site. It keeps asking under its earlier name until
 * it gets an error, so a request that waits for such a host gets one. */
void pending_lease_note_skipped_hosts(struct service *service, const char *binding,
                                      const char *site);

/** Write the closed hosts that a request would have to count for. */
void list_blocking_hosts(slotshare *handle, const struct lease_name *name, char out[HOST_BYTES]);

/** If KumoMTA has just been told to skip hosts of this site, use up the note about that.
 * @return true: there was such a note, and this name still counts for a closed host */
bool consume_skip_note(struct service *service, const struct lease_name *name);
