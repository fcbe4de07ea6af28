/* SPDX-License-Identifier: MIT */
#pragma once
/** The watcher's *keeper*: a child process that holds the slots if the watcher is killed
 * (tools/adapters/lib/service/keeper.h). */
#include <slotshare/slotshare.h>

#include "tools/adapters/lib/tcp_state.h"

enum { NOT_KEPT = -1 }; /**< in place of a row of the keeper's table */

/** Start a keeper for the slots of this handle, unless it has one. */
void keeper_ensure_running(slotshare *handle);

/** Stop the keeper, because no connection is left. */
void keeper_end(void);

/** Add a connection to the keeper's table. @return its row, or NOT_KEPT */
int keeper_add_connection(const struct connection_ends *ends);

/** Free a row. NOT_KEPT is ignored. */
void keeper_remove_connection(int row);
