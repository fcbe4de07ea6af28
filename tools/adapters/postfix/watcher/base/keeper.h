/* SPDX-License-Identifier: MIT */
#pragma once
/** The watcher's keeper, which holds its slots if it is killed
 * (tools/adapters/lib/service/keeper.h). */
#include <slotshare/slotshare.h>

#include "tools/adapters/lib/tcp_state.h"

/** Start a keeper for the slots of this handle, unless it has one. */
void keeper_ensure_running(slotshare *handle);
void keeper_end(void);

/** Tell the keeper about a connection. @return the number for keeper_remove_connection(); -1: none
 */
int keeper_add_connection(const struct connection_ends *ends);
void keeper_remove_connection(int number);
