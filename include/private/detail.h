/* SPDX-License-Identifier: MIT */
#pragma once
/** A further flag of struct slotshare_detail, only for slotshare's own services: this host has room
 * in the rate limit, but a large message has claimed it (shm/wait/rate_claim.h). */
enum { DETAIL_CLAIMED = 1 << 30 };
