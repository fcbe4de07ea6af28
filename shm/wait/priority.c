/* SPDX-License-Identifier: MIT */
/*
 * Let priority callers go first at a counter, without starving the others (priority.h). A caller
 * is `listed` if the option `first` lists its binding, and otherwise it is ordinary.
 *
 * All state is in one word, counter.priority_state. PRIORITY_WAITS keeps free slots for priority
 * callers. While ORDINARY_WAITS is set, too, the word counts a streak of priority callers that were
 * served. After three of them, the next slot is for an ordinary caller, which ends the streak.
 * The time in the word makes all this a lease, which only the callers that have the turn renew.
 *
 * These events change the word:
 *
 *   priority caller refused  sets PRIORITY_WAITS
 *   ordinary caller refused  sets ORDINARY_WAITS, unless the word is 0
 *   priority caller served   clears PRIORITY_WAITS unless more wait; adds to the streak
 *   ordinary caller served   clears the streak and ORDINARY_WAITS
 *   priority caller leaves   clears PRIORITY_WAITS unless more wait
 *   ordinary caller leaves   clears the streak and ORDINARY_WAITS, if it has the turn
 *
 * The state_after_...() functions compute the next state from the word and the coarse clock, and
 * store nothing. Loops of compare-and-swap store it.
 */
#include "shm/wait/priority.h"

#include "conf/ruleset/ruleset.h"
#include "shm/table/counter.h"
#include "shm/wait/fairness.h"

/* counter.priority_state: {when it was renewed:12, priority callers served in a row:2,
 * ORDINARY_WAITS:1, PRIORITY_WAITS:1, priority_last_served_binding():16} */
enum {
    PRIORITY_WAITS = FAIRNESS_BINDINGS,  /* a priority caller wants a slot */
    ORDINARY_WAITS = 2 * PRIORITY_WAITS, /* an ordinary one was refused since the last was served */
    STREAK_UNIT = 4 * PRIORITY_WAITS,    /* one priority caller served in a row */
    STREAK_FULL = 3 * STREAK_UNIT,       /* the next slot is for an ordinary caller */
    TIME_SHIFT = 20,
    TIME_UNIT_MS = 16, /* so the time repeats after 65 s. An old word is cleared when it is seen */
    WANTED_MS = 1000,  /* how long a refused priority caller counts as waiting */
};
_Static_assert(4 * STREAK_UNIT == 1 << TIME_SHIFT, "the fields have no gaps");

#define KEEP_ALL_BITS UINT32_MAX /* a mask that clears nothing */

/* Return the word with the present time in its time field, which renews the lease. */
static uint32_t stamp_with_current_time(uint32_t word) {
    return (uint32_t)(clock_coarse() / TIME_UNIT_MS) << TIME_SHIFT | word % (1u << TIME_SHIFT);
}

/* Return how long ago the lease was renewed. The time is the highest field, so the subtraction
 * wraps with it. */
static uint32_t state_age_ms(uint32_t word) {
    return ((stamp_with_current_time(word) - word) >> TIME_SHIFT) * TIME_UNIT_MS;
}

static bool is_turn_of_ordinary_callers(uint32_t word) {
    return (word & STREAK_FULL) == STREAK_FULL;
}

bool priority_lists_binding(const struct segment *segment, uint32_t index, const char *binding) {
    char name[SLOTSHARE_COUNTER_MAX + 1];
    const struct ruleset rules = segment_rules(segment, NULL);
    if (*binding == '\0' || !ruleset_has_priority(&rules)) {
        return false;
    }

    return counter_name(segment, index, name) > 0 &&
           ruleset_binding_has_priority(&rules, name, binding);
}

enum priority_turn priority_whose_turn(const struct counter *counter) {
    const uint32_t word = priority_load_state(counter);
    if (!(word & PRIORITY_WAITS) || state_age_ms(word) >= PRIORITY_MS) {
        return PRIORITY_ANYBODY;
    }
    return is_turn_of_ordinary_callers(word) ? PRIORITY_OTHERS : PRIORITY_LISTED;
}

bool priority_caller_is_waiting(const struct counter *counter) {
    const uint32_t word = priority_load_state(counter);
    return word & PRIORITY_WAITS && state_age_ms(word) < WANTED_MS;
}

/* ---- the next state ---- */

/* Only the callers that have the turn renew the lease. So if it lapses during the turn of the
 * ordinary callers, they are gone, and the turn returns to the priority callers.
 * @param has_lapsed  the lease is older than PRIORITY_MS */
static uint32_t state_after_priority_refusal(uint32_t word, bool has_lapsed) {
    uint32_t kept_bits = KEEP_ALL_BITS;
    if (is_turn_of_ordinary_callers(word) && has_lapsed) {
        kept_bits = ~(uint32_t)(STREAK_FULL | ORDINARY_WAITS);
    }
    word &= kept_bits;

    if (is_turn_of_ordinary_callers(word)) {
        return word | PRIORITY_WAITS;
    }
    return stamp_with_current_time(word | PRIORITY_WAITS);
}

/* An ordinary caller renews the lease during its own turn. Otherwise it notes that it waits,
 * which lets the streak grow. */
static uint32_t state_after_ordinary_refusal(uint32_t word) {
    const bool priority_caller_is_gone = state_age_ms(word) >= WANTED_MS;
    const uint32_t kept_bits = priority_caller_is_gone ? ~(uint32_t)PRIORITY_WAITS : KEEP_ALL_BITS;
    word &= kept_bits;
    if (word == 0) {
        return 0;
    }

    if (is_turn_of_ordinary_callers(word)) {
        return stamp_with_current_time(word);
    }
    return word | ORDINARY_WAITS;
}

static uint32_t state_after_refusal(uint32_t word, bool listed) {
    const bool has_lapsed = state_age_ms(word) >= PRIORITY_MS;
    if (listed) {
        return state_after_priority_refusal(word, has_lapsed);
    }
    return state_after_ordinary_refusal(word);
}

/* The streak grows only while an ordinary caller waits. */
static uint32_t state_after_priority_acquire(uint32_t word, bool more_are_waiting) {
    word &= ~(uint32_t)PRIORITY_WAITS;
    if (more_are_waiting) {
        word |= PRIORITY_WAITS;
    }
    if (word & ORDINARY_WAITS && !is_turn_of_ordinary_callers(word)) {
        word += STREAK_UNIT;
    }

    if (!(word & (PRIORITY_WAITS | ORDINARY_WAITS))) {
        return 0;
    }
    return stamp_with_current_time(word);
}

/* An ordinary caller that is served ends the streak. */
static uint32_t state_after_ordinary_acquire(uint32_t word) {
    if (!(word & PRIORITY_WAITS) || state_age_ms(word) >= WANTED_MS) {
        return 0;
    }

    const uint32_t without_streak = word & ~(uint32_t)(STREAK_FULL | ORDINARY_WAITS);
    if (is_turn_of_ordinary_callers(word)) {
        return stamp_with_current_time(without_streak);
    }
    return without_streak;
}

static uint32_t state_after_acquire(uint32_t word, bool listed, bool more_are_waiting) {
    if (listed) {
        return state_after_priority_acquire(word, more_are_waiting);
    }
    return state_after_ordinary_acquire(word);
}

/* Other callers of the same kind that still wait set the cleared bits again at their next try. */
static uint32_t bits_cleared_by_withdrawal(bool listed, bool more_are_waiting) {
    if (!listed) {
        return STREAK_FULL | ORDINARY_WAITS;
    }
    return more_are_waiting ? 0 : PRIORITY_WAITS;
}

static uint32_t binding_in_state(uint32_t word) {
    return word % FAIRNESS_BINDINGS;
}

static uint32_t state_with_binding(uint32_t word, uint32_t binding) {
    return word - binding_in_state(word) + binding;
}

/* ---- storing it ---- */

/* Replace the state *word by `next`, unless they are equal.
 * @return false: the state has changed meanwhile, and *word is the new one */
static bool swap_priority_state(struct counter *counter, uint32_t *word, uint32_t next) {
    return next == *word ||
           atomic_compare_exchange_weak_explicit(&counter->priority_state, word, next,
                                                 memory_order_relaxed, memory_order_relaxed);
}

/* An ordinary caller leaves a state of 0 alone, so that acquires stay on their fast path. */
void priority_note_refused(struct counter *counter, bool listed) {
    uint32_t word = priority_load_state(counter);
    while (listed || word != 0) {
        const uint32_t next = state_after_refusal(word, listed);
        if (swap_priority_state(counter, &word, next)) {
            return;
        }
    }
}

/* An ordinary caller has something to take back only while it has the turn. */
void priority_withdraw_waiter(struct counter *counter, bool listed, bool more_are_waiting) {
    const uint32_t cleared_bits = bits_cleared_by_withdrawal(listed, more_are_waiting);
    uint32_t word = priority_load_state(counter);
    while (listed || is_turn_of_ordinary_callers(word)) {
        if (swap_priority_state(counter, &word, word & ~cleared_bits)) {
            return;
        }
    }
}

void priority_note_served(struct counter *counter, bool listed, bool more_are_waiting) {
    uint32_t word = priority_load_state(counter);
    for (;;) {
        const uint32_t next = state_after_acquire(word, listed, more_are_waiting);
        if (swap_priority_state(counter, &word, next)) {
            return;
        }
    }
}

uint32_t priority_last_served_binding(const struct counter *counter) {
    return binding_in_state(priority_load_state(counter));
}

/* A state of 0 stays 0, so that acquires stay on their fast path. */
void priority_set_last_served_binding(struct counter *counter, uint32_t binding) {
    uint32_t word = priority_load_state(counter);
    while (word != 0) {
        if (swap_priority_state(counter, &word, state_with_binding(word, binding))) {
            return;
        }
    }
}
