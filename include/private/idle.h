/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Decide whether a connection may keep its slot while it has no mail.
 *
 * It may, as long as each of its limits has a free slot. Otherwise it gives way to whoever waits.
 * A caller that does not wait is gone before anybody can give way, and leaves only a refusal. So
 * for an hour after a refusal at a full limit, no idle connection of this handle keeps that one
 * full.
 *
 * This header is not installed, and only the services of the same release may call its functions.
 */
#include <stdbool.h>

#include <slotshare/slotshare.h>

/** What earlier questions have seen of a connection's counters. Zero it for each message. */
struct idle_watch {
    enum {
        IDLE_NOT_WATCHED,
        IDLE_QUIET,
        IDLE_REFUSAL_SEEN /**< that caller may yet join a queue, so the next question decides */
    } state;
    uint64_t refusals, takes; /**< their statistics when it was last quiet */
};

/** Should the idle connection of this slot close for other mail on this host? For other hosts, ask
 * slotshare_excess(). */
SLOTSHARE_API bool slotshare_private_idle_slot_is_wanted(slotshare *handle, slotshare_slot slot,
                                                         struct idle_watch *watch);
