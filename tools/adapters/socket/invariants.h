/* SPDX-License-Identifier: MIT */
#pragma once
#include "tools/adapters/socket/base/service.h"

/** In a test build, abort unless the leases (base/lease.h) and the clients are consistent. Call it
 * between events. */
void check_invariants(const struct service *service);
