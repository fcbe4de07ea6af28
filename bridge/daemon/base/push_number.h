/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The number of a push, which is a file that `reload --all` sends to all members. Its high bits are
 * the time in seconds, and its low bits come from the sender's name: if two operators send files at
 * the same time, all members use the one with the higher number.
 */
#include "bridge/daemon/internal.h"

/** Return a number for this node that is above those of earlier pushes. */
uint64_t daemon_next_push_number(const struct daemon *daemon);

/** Return whether the last push that this node has sent or received is from this member. */
bool daemon_last_push_is_from(const struct daemon *daemon, uint64_t member_hash);
