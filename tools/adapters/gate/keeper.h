/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Keep the gate's slots while no gate runs, because its connections go on
 * (tools/adapters/lib/service/keeper.h). When the gate has ended, its keeper hands the descriptor
 * of the slots to the next gate, over the socket NAME.keep. If none comes, it exits when the last
 * connection has ended.
 */
#include <stdbool.h>

/** Get the descriptor of the previous gate, if there is one. Call this before any fork. */
void keeper_receive_previous_slots(void);

/** Return that descriptor, unless one of the calls below has used it. -1: there is none */
int keeper_inherited_fd(void);

/** The gate cannot take the inherited slots over. Keep them until their connections have ended. */
void keeper_hold_unadopted_slots(void);

/** Keep the slots of this descriptor from now on, and close it.
 * @param outlives  the gate's connections outlive it; otherwise the slots stay for CLOSE_MS */
void keeper_start(int kept, bool outlives);

/** Keep no slots any more. */
void keeper_end(void);

/** End the child of a gate that has ended. */
void keeper_stop_previous(void);
