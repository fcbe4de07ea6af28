/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * A typed view of the limits that apply to a connection. struct slotshare_explanation is meant
 * to be printed, and has 20 kB of text. Holders of slots and adapters decide from this view
 * instead: whether to wait, whether to reserve a message, and which mail goes next.
 *
 * A view is only advice. Whether a connection gets a slot is always decided by the library.
 */
#include <stdbool.h>
#include <stdint.h>

#include <slotshare/slotshare.h>

#include "include/private/detail.h"

/** An enforced limit, or a counter without one that refuses all the same. */
struct bound {
    uint64_t id;    /**< limits_hash_name() of its counter */
    unsigned index; /**< its place in the explanation, which has its names */
    enum slotshare_unit unit;
    unsigned flags;                 /**< enum slotshare_detail_flag */
    bool admits;                    /**< it has capacity for the connection and its message now */
    enum slotshare_refusal refusal; /**< of a message with one recipient */
    /** No released slot would open it: its limit is 0, its hours are closed, this host is drained,
     * or a counter without a limit finds a table full. */
    bool is_closed;
    int limit, share, in_use, cluster_in_use, waiting; /**< as in struct slotshare_limit */
    int reserved;      /**< what the holder has reserved, if the message would fit without that */
    int64_t window_ms; /**< the window of a rate limit; 0: it is none */
    int64_t retry_ms;  /**< time until a rate limit may have capacity; -1: unknown */
};

/** All 0: no limit applies. */
struct limits_view {
    /** Identifies the set of limited counters, also only observed ones. Limits for senders are left
     * out, because senders share connections. */
    uint64_t key;
    uint64_t message_key; /**< identifies the bounds for messages and recipients; 0: none */
    unsigned units;       /**< has bit 1 << unit for each limit, also for an observed one */
    bool has_quota; /**< bound_counts_accepted() is true of a limit, also of an observed one */
    /** A message can be counted after its connection has opened (booking.h): each bound for
     * messages has capacity, and nobody waits for it. */
    bool can_count_later;
    unsigned count;
    struct bound bound[SLOTSHARE_LIMITS_MAX];
};

/** Is this limit closed until a time, or until an operator opens it, whatever is in use? */
static inline bool refusal_is_closure(enum slotshare_refusal refusal) {
    return refusal == SLOTSHARE_REFUSAL_DRAINED || refusal == SLOTSHARE_REFUSAL_PAUSED ||
           refusal == SLOTSHARE_REFUSAL_HOURS || refusal == SLOTSHARE_REFUSAL_CLOSED;
}

/** Return a hash of a name, such as that of a counter. */
uint64_t limits_hash_name(const char *name);

/** Fill the view from the explanation of a connection. */
void limits_from_explanation(slotshare *handle, const struct slotshare_connection *to,
                             const struct slotshare_explanation *why, struct limits_view *out);

/**
 * Explain a connection for a message with so many recipients, and fill the view. A name that no
 * configuration can have is removed from `to`, because the other names still count.
 * @return as slotshare_explain_for(). After an error, the view is empty
 */
int limits_read(slotshare *handle, struct slotshare_connection *to, unsigned recipients,
                struct slotshare_explanation *why, struct limits_view *out);

/** @return the bound with this id; NULL: none */
const struct bound *limits_find(const struct limits_view *limits, uint64_t id);

/** Is a limit with this unit enforced? */
bool limits_any_enforced_with_unit(const struct limits_view *limits, enum slotshare_unit unit);

/** Is waiting for this limit in vain, because it is closed, or exhausted for longer than that?
 * @param wait_ms  negative: no timeout, so only a closed limit is */
bool bound_is_futile_to_wait_for(const struct bound *bound, int64_t wait_ms);

/** Identify the *lasting cause* for which mail waits: a quota that is used up, or a limit that is
 * closed, as by a pause. It is the limit that the reason of the explanation is about.
 * @return 0: no limit refuses, or only for a moment */
uint64_t limits_lasting_cause(const struct limits_view *limits,
                              const struct slotshare_explanation *why, unsigned recipients);

/** Find a limit for which waiting is in vain; a closed one before others. @return NULL: none */
const struct bound *limits_find_futile(const struct limits_view *limits, int64_t wait_ms);

/** @return a closed limit; NULL: none */
static inline const struct bound *limits_find_closed(const struct limits_view *limits) {
    return limits_find_futile(limits, /* wait_ms = */ -1);
}

/** As limits_find_futile(), for callers that wait for the operator to open a closed limit.
 * @return NULL: none. Otherwise, its retry_ms is known */
const struct bound *limits_find_exhausted_rate(const struct limits_view *limits, int64_t wait_ms);

static inline bool bound_counts_messages(const struct bound *bound) {
    return bound->unit == SLOTSHARE_UNIT_MESSAGES || bound->unit == SLOTSHARE_UNIT_RECIPIENTS;
}

static inline bool bound_has_long_window(const struct bound *bound) {
    enum { SHORT_WINDOW_MAX_MS = 60000 };
    return bound->window_ms > SHORT_WINDOW_MAX_MS;
}

/** Does it count only what a receiver accepts? See SLOTSHARE_COUNT_ACCEPTED. */
static inline bool bound_counts_accepted(const struct bound *bound) {
    return bound_counts_messages(bound) && bound_has_long_window(bound);
}

static inline bool bound_is_by_sender(const struct bound *bound) {
    return (bound->flags & SLOTSHARE_DETAIL_BY_SENDER) != 0;
}

/** A pace comes and goes with a receiver's replies, so it is in no key of a view. */
static inline bool bound_is_pace(const struct bound *bound) {
    return (bound->flags & SLOTSHARE_DETAIL_PACE) != 0;
}

/** Is it a written rate whose window is longer than a minute? */
static inline bool bound_is_quota(const struct bound *bound) {
    return bound_has_long_window(bound) && !bound_is_pace(bound);
}

/** Would the message fit, but for the claim of a larger one? A call of the thread that has made the
 * claim passes it, and would count the message. */
static inline bool bound_is_claimed(const struct bound *bound, unsigned recipients) {
    return (bound->flags & DETAIL_CLAIMED) != 0 && bound->in_use + (int)recipients <= bound->share;
}

/** Return how much of this limit a message uses. */
static inline int bound_cost_of_message(const struct bound *bound, unsigned recipients) {
    return bound->unit == SLOTSHARE_UNIT_RECIPIENTS ? (int)recipients : 1;
}

/** Unlike `admits`, this also holds while the bridge stores more of a quota on the disk. */
static inline bool bound_has_room(const struct bound *bound, unsigned recipients) {
    return !bound->is_closed &&
           bound_cost_of_message(bound, recipients) <= bound->share - bound->in_use;
}

/**
 * After SLOTSHARE_ENAME, leave out a host or domain that no configuration can have, because the
 * other names still count.
 * @return false: there is none
 */
bool limits_omit_invalid_name(slotshare *handle, struct slotshare_connection *connection);

/** Return the facts about a limit of an explanation; all 0 if it has been removed since. */
struct slotshare_detail limits_read_details(slotshare *handle, const struct slotshare_limit *limit,
                                            const char *binding);

/** Does a limit apply to the connection or to messages in it? */
bool limits_any_applies(const struct slotshare_explanation *why);

/** Return whether a limit of this section applies. section: as in struct slotshare_limit */
bool limits_have_section(const struct slotshare_explanation *why, const char *section);

/** A limit names a receiver if its section does not apply to an arbitrary one.
 * @param common  the limits of the same binding for an arbitrary receiver */
bool limit_names_receiver(const struct slotshare_limit *limit,
                          const struct slotshare_explanation *common);

/** Return the smallest limit that never admits so many recipients at once; NULL: none. A limit of 0
 * is meant to stop mail, and is left out. */
const struct bound *limits_find_too_small(const struct limits_view *limits, unsigned recipients);

/** Return the number of that limit, or else `recipients`. */
unsigned limits_max_recipients(const struct limits_view *limits, unsigned recipients);
