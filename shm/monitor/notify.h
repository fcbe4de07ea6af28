/* SPDX-License-Identifier: MIT */
#pragma once

/** Send a message to the service manager, as described in sd_notify(3). Does nothing without one.
 * @param fd  a descriptor to send with it; -1: none */
void notify_manager(const char *text, int fd);
