/* SPDX-License-Identifier: MIT */
#pragma once
/** Gossip the throttles, and the receivers' replies that cause them. */
#include "bridge/daemon/internal.h"

/** Pass new throttles to the core, the log and the members, and forward workers' reports to the
 * coordinator. */
void daemon_throttles_tick(struct daemon *daemon);
/** Add a report that a member has sent. */
void daemon_receive_smtp_reply(struct daemon *daemon, const struct member *member,
                               const struct back_off_report *report);
/** Store the throttles that a member has sent. */
void daemon_throttles_receive(struct daemon *daemon, const char *text);
