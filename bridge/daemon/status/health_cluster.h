/* SPDX-License-Identifier: MIT */
#pragma once
/** The health checks that need the reports of all nodes. */
#include "bridge/daemon/internal.h"

/** Make the list of the whole cluster's problems. daemon->status must be up to date. */
void health_check_cluster(const struct daemon *daemon, struct problem_list *out);
