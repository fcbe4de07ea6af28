/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The keeper of the service (tools/adapters/lib/service/keeper.h). It cannot release single slots,
 * and does not know which connection belongs to a lease. So it keeps all slots while any connection
 * is open that can be one of them.
 */
#include "tools/adapters/socket/base/service.h"

/** Call this once, before the first slot is given. It starts a keeper for a descriptor from
 * systemd.
 * @return the memory for service->holdings; NULL, and errno */
struct holdings *keeper_open(struct service *service);

/**
 * Start a keeper if the segment is open and has none. Call it often. A failure is logged.
 * @param stand_in  called in a process of its own, if KumoMTA was connected when the service ended
 */
void keeper_start(struct service *service, void (*stand_in)(const struct service *ended));

/** Leave the slots of earlier services to their keepers alone. Call it before exec(), after which
 * nothing would take them out of systemd's store. */
void keeper_stop_storing_inherited_slots(struct service *service);

/** Prepare for the end of the service, or of its segment.
 * @param keep  the slots that are held are still in use
 * @return whether any are kept. Otherwise the keeper has ended */
bool keeper_hand_over_or_stop(struct service *service, bool keep);
