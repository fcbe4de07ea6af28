/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Let the size of Postfix's deliveries follow the limits for recipients, also if another member has
 * pushed them, or the bridge has loaded them by itself.
 *
 * Only root can change main.cf, and the starter does not open the segment. So the watcher notices a
 * change, and writes one byte to the starter's pipe. That byte carries no data: the starter runs
 * `slotshare postfix __catch_up`, which finds the size as `slotshare reload` does.
 */
#include <stdbool.h>

/** In the watcher: have the limits for recipients changed since the last call? Before the first
 * one, there were none. */
bool part_size_may_be_outdated(void);

/** In the starter: note the watcher's byte. */
void part_size_request_update(void);

/** In the starter, about once a second: start the command if it is due, or collect its status.
 * @param program  the path of slotshare-watcher */
void part_size_tick(const char *program);
