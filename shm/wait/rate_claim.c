/* SPDX-License-Identifier: MIT */
/*
 * Let a large message claim the capacity of a rate limit, so that small ones cannot starve it
 * (rate_claim.h).
 *
 * A claim is one word in the counter, with its size and the time when it was last renewed. The
 * word does not name its caller. Instead, the caller keeps a copy in its struct rate_claim, and
 * owns the claim as long as the counter has that very word.
 *
 * A message has a main claim on the rate limit that it waits for, and can have extra claims
 * (rate_claim.also) on its other rate limits. The main claim has these states:
 *
 *   unused   counter == NULL           after rate_claim_end()
 *   waiting  word == 0, before `due`   after begin_claim(), or postpone_claim()
 *   due      word == 0, from `due` on  the next refusal can store it
 *   stored   word != 0                 after store_main_claim(), unless another caller has a claim
 *
 * A claim is postponed if it meets that of another caller, or if it has_failed(). From `expires`
 * on, the next refusal counts as that of a new message.
 */
#include "shm/wait/rate_claim.h"

#include "base/macros.h"

/* counter.yield of a rate limit: {when it was renewed:12, count:20}; 0: no claim */
enum {
    TIME_SHIFT = 20,
    TIME_UNIT_MS = 16, /* so the time repeats after 65 s. An old word is cleared when it is seen */
    SLACK_MS = 50,     /* a caller that comes this much late was not passed by others */
    FAILED_AFTER_WINDOWS = 3, /* a claim that has not succeeded after so many windows has failed */
};
_Static_assert(CONF_RATE_MAX < 1 << TIME_SHIFT, "a count fits");

static uint32_t pack_claim_word(uint32_t count) {
    return (uint32_t)(clock_coarse() / TIME_UNIT_MS) << TIME_SHIFT | count;
}

static bool swap_claim_word(struct counter *counter, uint32_t word, uint32_t next) {
    return atomic_compare_exchange_strong_explicit(&counter->yield, &word, next,
                                                   memory_order_relaxed, memory_order_relaxed);
}

/* Return how much a word claims; 0: nothing, or the claim is damaged or has lapsed. */
static uint32_t claimed_capacity_in_word(uint32_t word) {
    const uint32_t count = word % (1u << TIME_SHIFT);
    if (word == 0 || count > CONF_RATE_MAX) {
        return 0;
    }

    /* The time is the highest field, so the subtraction wraps with it. */
    const uint32_t age_ms = ((pack_claim_word(count) - word) >> TIME_SHIFT) * TIME_UNIT_MS;
    return age_ms < RATE_CLAIM_MS ? count : 0;
}

uint32_t rate_claim_capacity(const struct counter *counter) {
    return claimed_capacity_in_word(atomic_load_explicit(&counter->yield, memory_order_relaxed));
}

/* Return the index of the extra claim on this counter; RATE_EXTRA_CLAIMS_MAX: there is none. */
static uint32_t find_extra_claim(const struct rate_claim *claim, const struct counter *counter) {
    uint32_t i;
    for (i = 0; i < RATE_EXTRA_CLAIMS_MAX; i++) {
        if (claim->also[i].word != 0 && claim->also[i].counter == counter) {
            break;
        }
    }
    return i;
}

bool rate_claim_covers_counter(const struct rate_claim *claim, const struct counter *counter) {
    return claim->counter == counter || find_extra_claim(claim, counter) < RATE_EXTRA_CLAIMS_MAX;
}

uint32_t rate_claim_capacity_of_others(struct counter *counter, const struct rate_claim *claim) {
    const uint32_t word = atomic_load_explicit(&counter->yield, memory_order_relaxed);
    if (word == 0 || (claim->counter == counter && claim->word == word)) {
        return 0;
    }

    const uint32_t extra = find_extra_claim(claim, counter);
    if (extra < RATE_EXTRA_CLAIMS_MAX && claim->also[extra].word == word) {
        return 0;
    }

    /* Clear a claim that has lapsed, before its time repeats. */
    const uint32_t count = claimed_capacity_in_word(word);
    if (count == 0) {
        (void)swap_claim_word(counter, word, 0);
    }
    return count;
}

void rate_claim_withdraw(struct rate_claim *claim) {
    if (claim->word != 0) {
        (void)swap_claim_word(claim->counter, claim->word, 0);
        claim->word = 0;
    }

    for (uint32_t i = 0; i < RATE_EXTRA_CLAIMS_MAX; i++) {
        if (claim->also[i].word != 0) {
            (void)swap_claim_word(claim->also[i].counter, claim->also[i].word, 0);
            claim->also[i].word = 0;
        }
    }
}

void rate_claim_end(struct rate_claim *claim) {
    rate_claim_withdraw(claim);
    claim->counter = NULL;
}

/* The message keeps all its claims, but now waits for `counter`, on which it has this extra claim.
 * So that claim changes places with the main one, and is due from now on. */
static void promote_extra_claim(struct rate_claim *claim, uint32_t extra, struct counter *counter,
                                uint64_t now) {
    const uint32_t word = claim->also[extra].word;
    claim->also[extra] = (struct rate_claim_word){.counter = claim->counter, .word = claim->word};
    claim->counter = counter;
    claim->word = word;
    claim->due = now;
}

/* End the claims of the former message, and begin to track a new one. */
static void begin_claim(struct rate_claim *claim, struct counter *counter, uint32_t count,
                        uint64_t now) {
    rate_claim_end(claim);
    *claim = (struct rate_claim){.counter = counter, .count = count, .since = now, .due = now};
}

/* Make `claim` describe the message of `count` events that this counter has refused.
 * @return true: that is a new message */
static bool bind_claim_to_message(struct rate_claim *claim, struct counter *counter, uint32_t count,
                                  uint64_t now) {
    const uint32_t extra = find_extra_claim(claim, counter);
    if (extra < RATE_EXTRA_CLAIMS_MAX) {
        promote_extra_claim(claim, extra, counter, now);
    }

    if (claim->counter == counter && claim->count == count && now < claim->expires) {
        return false;
    }
    begin_claim(claim, counter, count, now);
    return true;
}

/* Replace the caller's claim `old_word`, or make one if the counter has none.
 * @return the new word; 0: another caller has a claim */
static uint32_t make_or_renew_claim(struct counter *counter, uint32_t old_word, uint32_t count) {
    const uint32_t word = pack_claim_word(count);
    if (swap_claim_word(counter, old_word, word)) {
        return word;
    }
    return swap_claim_word(counter, 0, word) ? word : 0;
}

/* Make or renew the claim on the counter that the message waits for. */
static void store_main_claim(struct rate_claim *claim) {
    claim->word = make_or_renew_claim(claim->counter, claim->word, claim->count);
}

void rate_claim_on_further_counter(struct rate_claim *claim, struct counter *counter) {
    /* Use the entry that the counter has already, or else the first free one. */
    uint32_t extra = find_extra_claim(claim, counter);
    for (uint32_t i = 0; extra == RATE_EXTRA_CLAIMS_MAX && i < RATE_EXTRA_CLAIMS_MAX; i++) {
        if (claim->also[i].word == 0) {
            extra = i;
        }
    }

    if (claim->word == 0 || extra >= RATE_EXTRA_CLAIMS_MAX) {
        return;
    }
    if (rate_claim_capacity_of_others(counter, claim) != 0) {
        return;
    }
    claim->also[extra] = (struct rate_claim_word){
        .counter = counter,
        .word = make_or_renew_claim(counter, claim->also[extra].word, claim->count)};
}

/* Make room for the caller's claim if that of another caller has lapsed. */
static void clear_lapsed_claim(struct counter *counter, const struct rate_claim *claim) {
    (void)rate_claim_capacity_of_others(counter, claim);
}

void rate_claim_immediately(struct rate_claim *claim, struct counter *counter, uint32_t count) {
    const uint64_t now = clock_boot();
    (void)bind_claim_to_message(claim, counter, count, now);
    claim->expires = now + RATE_CLAIM_MS;

    clear_lapsed_claim(counter, claim);
    store_main_claim(claim);
}

/* Withdraw the claim, and make the next one in half a window to a whole window. The longer the
 * message has waited, the sooner it claims again. */
static void postpone_claim(struct rate_claim *claim, uint64_t window_ms, uint64_t now) {
    /* extra_ms is half a window for a new message, and tends to 0 as the message grows older. */
    const uint64_t half_window_ms = window_ms / 2;
    const uint64_t extra_ms = half_window_ms * window_ms / (window_ms + now - claim->since + 1);
    const uint64_t next_due = now + half_window_ms + extra_ms;

    rate_claim_withdraw(claim);
    claim->due = MAX(next_due, claim->due);
}

/* It takes one window to get the share from other nodes, and one until it is free here. A claim can
 * still fail, because another node can have one, too. */
static bool has_failed(const struct rate_claim *claim, uint64_t window_ms, uint64_t now) {
    return now > claim->due + FAILED_AFTER_WINDOWS * window_ms + RATE_CLAIM_MS;
}

void rate_claim_on_refusal(struct rate_claim *claim, struct counter *counter, uint32_t count,
                           uint64_t pause_ms, uint64_t window_ms, uint64_t turnover) {
    const uint64_t now = clock_boot();
    const uint64_t wait_ms = MIN(pause_ms, window_ms);
    if (bind_claim_to_message(claim, counter, count, now)) {
        claim->due = now + wait_ms + SLACK_MS;
        claim->turnover = turnover;
    }
    claim->expires = now + wait_ms + RATE_CLAIM_MS;

    if (has_failed(claim, window_ms, now) || rate_claim_capacity_of_others(counter, claim) > 0) {
        postpone_claim(claim, window_ms, now);
        return;
    }
    if (now < claim->due) {
        return;
    }

    /* While a limit of connections has freed no slot, the message could not use the capacity. */
    const bool lacks_connection = turnover != 0 && turnover == claim->turnover;
    if (claim->word != 0 || !lacks_connection) {
        store_main_claim(claim);
    }
}
