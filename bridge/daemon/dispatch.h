/* SPDX-License-Identifier: MIT */
#pragma once
/** Pass each message from a member to the part of the daemon that handles its type. */
#include "bridge/daemon/internal.h"

/** Receive and handle messages of a member, until none is left or its time slice has ended. */
void daemon_receive(struct daemon *daemon, struct member *member);
