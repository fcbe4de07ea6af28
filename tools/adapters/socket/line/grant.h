/* SPDX-License-Identifier: MIT */
#pragma once
/** The leases of the line protocol. */
#include "tools/adapters/socket/line/line_protocol.h"

/** As find_own_lease(), but only if the slot is from the segment that is open now. */
struct lease *find_lease_with_valid_slot(const struct service *service,
                                         const struct client *client);

/** Close the receipt of a lease's last message. */
void close_receipt(struct lease *lease);

/** Answer "take" with the result of the library. `slot` is valid only with SLOTSHARE_OK. */
void grant_or_refuse(struct service *service, struct client *client, int result,
                     slotshare_slot slot, uint64_t retry_ms);
