/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The state that the share protocol (bridge/core) keeps in the segment (shm/control), so that a
 * restarted bridge can continue its session and does not vote twice.
 */
#include <stdint.h>

/** An election term, which identifies one leadership. Terms are ordered by number, then by
 * candidate. */
struct core_term {
    uint64_t number;    /**< 0: none */
    uint64_t candidate; /**< made from name, incarnation and generation of the winner */
};

/** A session is the lease under which a member uses its shares. The coordinator starts it by
 * admitting the member, and renews it with each acknowledged heartbeat. */
struct core_session {
    struct core_term term;
    uint64_t number; /**< 0: none */
};

/**
 * What a core must remember when its bridge restarts. CORE_STORE_PERSISTENT stores it. All zero
 * after a boot of the host. The segment has these numbers in this order, so add fields only at the
 * end.
 */
struct core_persistent {
    uint64_t generation;         /**< counts the starts of the bridge */
    uint64_t sequence;           /**< heartbeats sent so far, rounded up */
    struct core_term term;       /**< the highest term that was seen */
    struct core_session session; /**< the present session; number 0: none */
    uint64_t session_end; /**< from then on, workers keep to what is not lent of the reserve */
    uint64_t grant_floor;
    uint64_t vote_member, vote_boot,
        vote_generation; /**< candidate that has the vote of this node */
    uint64_t vote_until;
    /** Events that this node's coordinator may not know of were before this time. Until they count
     * no more, workers use only the reserve of a rate limit, even in a session. */
    uint64_t usage_known_since;
    /** Nonzero: the coordinator knows all events of quotas, so these need not wait. */
    uint64_t starts_known;
    uint64_t raised; /**< digest of the pending configuration, if the coordinator already allocates
                        its higher limits; 0: it does not */
    uint64_t spare;  /**< for a later version; a core keeps it as it is */
};
