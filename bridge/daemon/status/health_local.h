/* SPDX-License-Identifier: MIT */
#pragma once
/** The health checks of this node. */
#include "bridge/daemon/internal.h"

/** Make the list of this node's problems. daemon->status must be up to date. */
void health_check_local(struct daemon *daemon, struct problem_list *out);
/** Write why this node cannot store its state, so that nothing is committed; "": it can. */
void daemon_describe_state_write_error(const struct daemon *daemon, char *out, size_t size);
