/* SPDX-License-Identifier: MIT */
#pragma once
/** Answer the requests that arrive on the admin socket. */
#include "bridge/daemon/internal.h"

/** Answer a command from the admin socket. */
void daemon_answer_admin_command(struct daemon *daemon);
