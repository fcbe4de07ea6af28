/* SPDX-License-Identifier: MIT */
#pragma once

/** In a test build, abort unless each job holds only what its state allows (deliveries/job.h), and
 * all that is held has an owner. */
void watcher_check_invariants(void);
