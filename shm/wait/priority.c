/* SPDX-License-Identifier: MIT */
#include "shm/wait/priority.h"

#include "conf/ruleset/ruleset.h"
#include "shm/table/counter.h"
#include "shm/wait/fairness.h"

/* counter.first: {when it was renewed:12, priority callers served in a row:2, OTHERS:1, WAITS:1,
 * priority_last_served_binding():16} */
enum {
    WAITS = FAIRNESS_BINDINGS, /* a priority caller wants a slot */
    OTHERS = 2 * WAITS,        /* another caller was refused since the last one was served */
    IN_A_ROW = 4 * WAITS,
    ROW_FULL = 3 * IN_A_ROW,
    TIME_SHIFT = 20,
    TIME_MS = 16, /* so the time repeats after 65 s. An old word is cleared when it is seen */
    WANTED_MS = 1000,
};
_Static_assert(4 * IN_A_ROW == 1 << TIME_SHIFT, "the fields have no gaps");

static uint32_t stamp_with_current_time(uint32_t word) {
    return (uint32_t)(clock_coarse() / TIME_MS) << TIME_SHIFT | word % (1u << TIME_SHIFT);
}

static uint32_t priority_state_age_ms(uint32_t word) {
    return ((stamp_with_current_time(word) - word) >> TIME_SHIFT) * TIME_MS;
}

static bool is_turn_of_ordinary_callers(uint32_t word) {
    return (word & ROW_FULL) == ROW_FULL;
}

bool priority_lists_binding(const struct segment *segment, uint32_t index, const char *binding) {
    char name[SLOTSHARE_COUNTER_MAX + 1];
    const struct ruleset rules = segment_rules(segment, NULL);
    return *binding != '\0' && ruleset_has_priority(&rules) &&
           counter_name(segment, index, name) > 0 &&
           ruleset_binding_has_priority(&rules, name, binding);
}

enum priority_turn priority_whose_turn(const struct counter *counter) {
    const uint32_t word = priority_load_state(counter);
    return !(word & WAITS) || priority_state_age_ms(word) >= PRIORITY_MS ? PRIORITY_ANYBODY
           : is_turn_of_ordinary_callers(word)                           ? PRIORITY_OTHERS
                                                                         : PRIORITY_LISTED;
}

bool priority_caller_is_waiting(const struct counter *counter) {
    const uint32_t word = priority_load_state(counter);
    return word & WAITS && priority_state_age_ms(word) < WANTED_MS;
}

/* The callers that have the turn renew it. If they do not, they are gone. */
static uint32_t priority_state_after_refusal(uint32_t word, bool listed) {
    const bool over = priority_state_age_ms(word) >= PRIORITY_MS;
    if (listed) {
        word &=
            is_turn_of_ordinary_callers(word) && over ? ~(uint32_t)(ROW_FULL | OTHERS) : UINT32_MAX;
        return is_turn_of_ordinary_callers(word) ? word | WAITS
                                                 : stamp_with_current_time(word | WAITS);
    }
    word &= priority_state_age_ms(word) >= WANTED_MS ? ~(uint32_t)WAITS : UINT32_MAX;
    return word == 0                           ? 0
           : is_turn_of_ordinary_callers(word) ? stamp_with_current_time(word)
                                               : word | OTHERS;
}

static uint32_t priority_state_after_acquire(uint32_t word, bool listed, bool more) {
    if (listed) {
        word = (word & ~(uint32_t)WAITS) | (more ? WAITS : 0);
        word += word & OTHERS && !is_turn_of_ordinary_callers(word) ? IN_A_ROW : 0;
        return word & (WAITS | OTHERS) ? stamp_with_current_time(word) : 0;
    }
    const uint32_t rest = word & ~(uint32_t)(ROW_FULL | OTHERS);
    return !(word & WAITS) || priority_state_age_ms(word) >= WANTED_MS ? 0
           : is_turn_of_ordinary_callers(word) ? stamp_with_current_time(rest)
                                               : rest;
}

/* Replace a word. @return false: it has changed, and *word is the new one */
static bool swap_priority_state(struct counter *counter, uint32_t *word, uint32_t next) {
    return next == *word ||
           atomic_compare_exchange_weak_explicit(&counter->first, word, next, memory_order_relaxed,
                                                 memory_order_relaxed);
}

void priority_note_refused(struct counter *counter, bool listed) {
    for (uint32_t word = priority_load_state(counter);
         (listed || word != 0) &&
         !swap_priority_state(counter, &word, priority_state_after_refusal(word, listed));) {
    }
}

/* Other callers of the same kind that still wait renew what this takes away. */
void priority_withdraw_waiter(struct counter *counter, bool listed, bool more) {
    const uint32_t gone = !listed ? ROW_FULL | OTHERS : more ? 0 : WAITS;
    for (uint32_t word = priority_load_state(counter);
         (listed || is_turn_of_ordinary_callers(word)) &&
         !swap_priority_state(counter, &word, word & ~gone);) {
    }
}

void priority_note_served(struct counter *counter, bool listed, bool more) {
    for (uint32_t word = priority_load_state(counter);
         !swap_priority_state(counter, &word, priority_state_after_acquire(word, listed, more));) {
    }
}

uint32_t priority_last_served_binding(const struct counter *counter) {
    return priority_load_state(counter) % FAIRNESS_BINDINGS;
}

void priority_set_last_served_binding(struct counter *counter, uint32_t binding) {
    for (uint32_t word = priority_load_state(counter);
         word != 0 &&
         !swap_priority_state(counter, &word, word - word % FAIRNESS_BINDINGS + binding);) {
    }
}
