/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Decide whether a waiter that needs two limits should keep its slot of one while it waits for the
 * other. Keeping it protects the waiter from starvation, but blocks other mail.
 *
 * It helps only if some connection holds the awaited limit without also counting against the kept
 * one. Otherwise the awaited limit is nested in the kept one, like a customer's limit within the
 * total for all mail. The connection that ends then frees a slot of both, so nothing needs to be
 * kept.
 *
 * These functions scan the slot table without a lock. They affect only the order of callers, so a
 * slot that changes meanwhile does no harm.
 */
#include "shm/segment/segment.h"

/**
 * Return whether to reserve a slot of each counter before `position` while waiting for that one.
 * The answer is also no if other waiters already reserve enough: one slot of a counter, and one
 * more for each twenty of its open connections.
 * @param kept how many leading counters the caller already has a slot of
 */
bool hold_and_wait_keeps_slots(const struct segment *segment, const slotshare_counters *counters,
                               uint32_t position, uint32_t kept);

/** Return whether to reserve capacity of the rate limit `rate` while waiting for a slot of
 * `awaited`. Both are indexes into the counter table. */
bool hold_and_wait_keeps_rate(const struct segment *segment, uint32_t awaited, uint32_t rate);
