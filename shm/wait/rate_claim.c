/* SPDX-License-Identifier: MIT */
#include "shm/wait/rate_claim.h"

/* counter.yield of a rate limit: {when it was renewed:12, count:20}; 0: no claim */
enum {
    TIME_SHIFT = 20,
    TIME_MS = 16,  /* so the time repeats after 65 s. An old word is cleared when it is seen */
    SLACK_MS = 50, /* a caller that comes this much late was not passed by others */
};
_Static_assert(CONF_RATE_MAX < 1 << TIME_SHIFT, "a count fits");

static uint32_t make_claim_word(uint32_t count) {
    return (uint32_t)(clock_coarse() / TIME_MS) << TIME_SHIFT | count;
}

static bool swap_claim_word(struct counter *counter, uint32_t word, uint32_t next) {
    return atomic_compare_exchange_strong_explicit(&counter->yield, &word, next,
                                                   memory_order_relaxed, memory_order_relaxed);
}

static uint32_t claimed_capacity_in_word(uint32_t word) {
    const uint32_t count = word % (1u << TIME_SHIFT);
    return word != 0 && count <= CONF_RATE_MAX &&
                   ((make_claim_word(count) - word) >> TIME_SHIFT) * TIME_MS < RATE_CLAIM_MS
               ? count
               : 0;
}

uint32_t rate_claimed_capacity(const struct counter *counter) {
    return claimed_capacity_in_word(atomic_load_explicit(&counter->yield, memory_order_relaxed));
}

/* Return the index of a further claim; RATE_CLAIMS_ALSO: there is none on this counter. */
static uint32_t find_extra_claim(const struct rate_claim *own, const struct counter *counter) {
    uint32_t i = 0;
    while (i < RATE_CLAIMS_ALSO && (own->also[i].word == 0 || own->also[i].counter != counter)) {
        i++;
    }
    return i;
}

bool rate_claim_covers_counter(const struct rate_claim *own, const struct counter *counter) {
    return own->counter == counter || find_extra_claim(own, counter) < RATE_CLAIMS_ALSO;
}

uint32_t rate_capacity_claimed_by_others(struct counter *counter, const struct rate_claim *own) {
    const uint32_t word = atomic_load_explicit(&counter->yield, memory_order_relaxed);
    if (word == 0 || (own->counter == counter && own->word == word)) {
        return 0;
    }
    const uint32_t also = find_extra_claim(own, counter);
    if (also < RATE_CLAIMS_ALSO && own->also[also].word == word) {
        return 0;
    }
    const uint32_t count = claimed_capacity_in_word(word);
    if (count == 0) {
        (void)swap_claim_word(counter, word, 0);
    }
    return count;
}

void rate_claim_withdraw(struct rate_claim *own) {
    if (own->word != 0) {
        (void)swap_claim_word(own->counter, own->word, 0);
        own->word = 0;
    }
    for (uint32_t i = 0; i < RATE_CLAIMS_ALSO; i++) {
        if (own->also[i].word != 0) {
            (void)swap_claim_word(own->also[i].counter, own->also[i].word, 0);
            own->also[i].word = 0;
        }
    }
}

void rate_claim_end(struct rate_claim *own) {
    rate_claim_withdraw(own);
    own->counter = NULL;
}

/* Make `own` describe this message. @return true: it is a new one */
static bool bind_claim_to_message(struct rate_claim *own, struct counter *counter, uint32_t count,
                                  uint64_t now) {
    const uint32_t also = find_extra_claim(own, counter);
    if (also < RATE_CLAIMS_ALSO) { /* it keeps its claims, and waits for another one of them */
        const uint32_t word = own->also[also].word;
        own->also[also] = (struct rate_claim_word){own->counter, own->word};
        own->counter = counter;
        own->word = word;
        own->due = now;
    }
    if (own->counter == counter && own->count == count && now < own->expires) {
        return false;
    }
    rate_claim_end(own);
    *own = (struct rate_claim){.counter = counter, .count = count, .since = now, .due = now};
    return true;
}

/* Make or renew a claim. @return its word; 0: another caller has one */
static uint32_t make_or_renew_claim(struct counter *counter, uint32_t before, uint32_t count) {
    const uint32_t word = make_claim_word(count);
    return swap_claim_word(counter, before, word) || swap_claim_word(counter, 0, word) ? word : 0;
}

static void publish_rate_claim(struct rate_claim *own) {
    own->word = make_or_renew_claim(own->counter, own->word, own->count);
}

void rate_claim_on_further_counter(struct rate_claim *own, struct counter *counter) {
    uint32_t at = find_extra_claim(own, counter);
    for (uint32_t i = 0; at == RATE_CLAIMS_ALSO && i < RATE_CLAIMS_ALSO; i++) {
        at = own->also[i].word == 0 ? i : at;
    }
    if (own->word != 0 && at < RATE_CLAIMS_ALSO &&
        rate_capacity_claimed_by_others(counter, own) == 0) {
        own->also[at] = (struct rate_claim_word){
            counter, make_or_renew_claim(counter, own->also[at].word, own->count)};
    }
}

void rate_claim_immediately(struct rate_claim *own, struct counter *counter, uint32_t count) {
    const uint64_t now = clock_boot();
    (void)bind_claim_to_message(own, counter, count, now);
    own->expires = now + RATE_CLAIM_MS;
    (void)rate_capacity_claimed_by_others(counter, own); /* clears a lapsed one */
    publish_rate_claim(own);
}

void rate_claim_on_refusal(struct rate_claim *own, struct counter *counter, uint32_t count,
                           uint64_t pause_ms, uint64_t window_ms, uint64_t turnover) {
    const uint64_t now = clock_boot();
    const uint64_t pause = pause_ms < window_ms ? pause_ms : window_ms;
    if (bind_claim_to_message(own, counter, count, now)) {
        own->due = now + pause + SLACK_MS;
        own->turnover = turnover;
    }
    own->expires = now + pause + RATE_CLAIM_MS;
    /* It takes one window to get the share from other nodes, and one until it is free here. But
     * another node can have a claim, too, and callers of an earlier version ignore claims. */
    const bool in_vain = now > own->due + 3 * window_ms + RATE_CLAIM_MS;
    if (in_vain || rate_capacity_claimed_by_others(counter, own) > 0) {
        const uint64_t half = window_ms / 2;
        const uint64_t later = now + half + half * window_ms / (window_ms + now - own->since + 1);
        rate_claim_withdraw(own);
        own->due = later > own->due ? later : own->due;
    } else if (now >= own->due && (own->word != 0 || turnover == 0 || turnover != own->turnover)) {
        publish_rate_claim(own);
    }
}
