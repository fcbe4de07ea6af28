/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Keep a large message from being starved by small ones.
 *
 * A rate limit admits a message only if it can count all of its recipients at once. Small messages
 * may pass one that does not fit yet, so that it delays nobody. But under steady load they would
 * use all capacity as soon as it becomes free. So a message that is still refused at the time when
 * it would have fitted *claims* the capacity that it needs, and other callers then leave that much
 * unused.
 *
 * Example: the limit is 20/1, and a message with 15 recipients is told to come back in 0.7 s. Small
 * messages pass it for 0.7 s. Then it claims 15, and is sent at most one window later.
 *
 * A counter has one claim at a time. It lapses after RATE_CLAIM_MS unless its caller renews it, so
 * a dead caller does no harm. After a claim, other large messages wait for at least half a window
 * before they make theirs, the oldest for the shortest time. So small messages never stop either.
 *
 * The claim is in counter.yield, which rate limits do not use otherwise. It affects only the order
 * of callers, not how much they send, so accesses are relaxed.
 */
#include "shm/segment/segment.h"

enum { RATE_CLAIM_MS = 1000, RATE_EXTRA_CLAIMS_MAX = 3 };

/** A caller's state for a message that a rate limit keeps refusing. Times are on clock_boot(). */
struct rate_claim {
    struct counter *counter; /* the counter that refuses it; NULL: there is no such message */
    uint32_t count;          /* the events that the message needs at once */
    uint32_t word;           /* the claim that it has stored in the counter; 0: none yet */
    uint64_t since;          /* when it was first refused */
    uint64_t due;            /* when it begins to claim */
    uint64_t expires;        /* if it has not tried again by then, it is gone */
    /* At its first refusal, a number that changes when a connection slot becomes free; 0: no limit
     * of connections refused it. */
    uint64_t turnover;
    struct rate_claim_word {
        struct counter *counter;
        uint32_t word;             /* 0: this entry is free */
    } also[RATE_EXTRA_CLAIMS_MAX]; /* on its other rate limits; made only while `word` is set */
};

/** Return how much of a rate limit is claimed. This writes nothing. */
uint32_t rate_claim_capacity(const struct counter *counter);

/** Return how much of a rate limit is claimed, unless the claim is `claim`. This also clears
 * another caller's claim that has lapsed. */
uint32_t rate_claim_capacity_of_others(struct counter *counter, const struct rate_claim *claim);

/**
 * Note that a rate limit has refused a message, and claim its capacity if it is overdue.
 * @param pause_ms   until there is capacity, if no other message passes
 * @param window_ms  of the rate limit
 * @param turnover   not 0 if a limit of connections refuses it, too. While that number stays the
 *                   same, no slot has become free, so the message could not use the capacity
 */
void rate_claim_on_refusal(struct rate_claim *claim, struct counter *counter, uint32_t count,
                           uint64_t pause_ms, uint64_t window_ms, uint64_t turnover);

/** If the message has a claim, make or renew one on another of its rate limits. Otherwise small
 * messages would fill each of them while it waits for the other. */
void rate_claim_on_further_counter(struct rate_claim *claim, struct counter *counter);

/** Return whether the message waits for this rate limit, or has a further claim on it. */
bool rate_claim_covers_counter(const struct rate_claim *claim, const struct counter *counter);

/** Claim capacity at once or renew the claim, unless another caller has one. */
void rate_claim_immediately(struct rate_claim *claim, struct counter *counter, uint32_t count);

/** Give up the claim, but remember since when the message waits. */
void rate_claim_withdraw(struct rate_claim *claim);

/** Give up the claim, and forget the message. */
void rate_claim_end(struct rate_claim *claim);
