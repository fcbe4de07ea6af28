/* SPDX-License-Identifier: MIT */
/* Small simulations without lost messages, for the tests of the core. */
#pragma once

#include "tests/limiter/sim/sim.h"

/* Start nodes with two counters of this limit. With a limit of 30, three nodes and 50 percent, each
 * node has a base share of 10 and a reserve of 5. Connections do not end by themselves. */
struct sim *world(int nodes, int32_t limit, uint32_t percent, uint64_t witnesses);

/* Check that no limit was exceeded, and free the simulation. */
void finish(struct sim *sim);

/* Set how many slots of the first counter the workers of a node want. */
void want(struct sim *sim, int node, int32_t demand);

/* Return the slots in use of the first counter. */
int32_t in_use(struct sim *sim, int node);

bool has_session(struct sim *sim, int node);

/* Return the seconds from a node's last message until others can use its slots. */
double expiry(struct sim *sim);

/* Return the time in seconds. */
double now(struct sim *sim);
