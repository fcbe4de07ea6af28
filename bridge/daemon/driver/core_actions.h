/* SPDX-License-Identifier: MIT */
#pragma once
/** Perform the actions of the protocol core, and tell it how many slots the workers use. */
#include "bridge/daemon/internal.h"

/** Perform the core's actions until none is left. Call it after every event. */
void daemon_perform_actions(struct daemon *daemon);
/** Continue the scan that the core has requested (due.scanning). */
void daemon_continue_counter_scan(struct daemon *daemon);
/** Pass the counter's current use and demand to the core. @return false: it cannot be read. */
bool daemon_read_counter(struct daemon *daemon, uint32_t key);
/** Pass a counter that was just read to the core. @return false: no key is free for it */
bool daemon_pass_counter_to_core(struct daemon *daemon, const struct control_counter *counter);
/** Pass a counter to the core, as a visitor for control_each_refused_counter(). */
int daemon_update_counter(const struct control_counter *counter, void *daemon);
