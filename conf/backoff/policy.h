/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The back-off policy: which counter to throttle when a receiver complains, how far, and how it
 * rises again. Receivers do not publish their limits, and change them.
 *
 * By default, a throttle *learns* how many connections the receiver accepts. It keeps that number
 * between two bounds: `good` were accepted, and `bad` are too many. Its state is where its limit
 * stands among them, so no field stores it:
 *
 *     state      limit               event                             next state
 *     (none)                         enough refusals                   MEASURING
 *     MEASURING  bad - 1, not good   the sum of all hosts is known     HOLDING at the sum
 *     HOLDING    good                a refusal                         MEASURING
 *                                    in use when its hold is over      PROBING with one more
 *     PROBING    bad, or more        a refusal                         HOLDING at good, for longer
 *                                    in use after ten seconds          PROBING with a larger step
 *
 * MEASURING exists because no host knows at once what the others have open. No host
 * replaces a refused connection (throttle.h), so after BACK_OFF_SUM_MS their sum is what the
 * receiver accepts. A single host knows both bounds at once, and so skips that state. Each step of
 * a probe is twice the last, but at most half of the limit, and the configured limit ends the
 * throttle. Only a limit that is in use rises, so a quiet night proves nothing, and loses nothing.
 *
 * `back_off = N% for TIME` is a penalty instead. The throttle is HOLDING at N% of the open
 * connections for TIME, and then PROBING by the clock, every quarter of TIME. Its steps are as
 * large as possible until one is refused.
 *
 * By default, "too fast" makes no throttle but a pace (pace.h).
 *
 * A throttle is represented as a struct conf_override of one counter, and is stored by
 * shm/table/throttle.h. Older releases overrode whole sections instead. Such overrides are still
 * read, and end after their current step.
 *
 * All functions are thread-safe on different objects; for rule sets, see ruleset.h.
 */
#include <slotshare/slotshare.h>

#include "conf/conf.h"
#include "conf/ruleset/ruleset.h"

/** A receiver refused a connection because too many were open. */
struct back_off_report {
    const char *counter;
    uint32_t in_use;     /**< the counter's slots in use on all hosts */
    uint64_t connection; /**< differs between connections of one host */
    uint64_t age_ms;
    const char *reply; /**< the receiver's reply; can contain any bytes */
};

/** Copy the beginning of a reply, with a blank for each byte that has a special meaning in a log,
 * a terminal or an INI file.
 * @param out CONF_REPLY_MAX + 1 bytes; never empty afterwards */
void back_off_sanitize_reply(char *out, const char *reply);

enum { BACK_OFF_WINDOW_MAX_S = 60 };

/** Return whether replies may throttle a rate limit with this window. A window of more than a
 * minute is a quota, not a speed. Halving what it has counted would stop the mail, which only
 * back_off = 0% may do. */
static inline bool back_off_applies_to_window(uint32_t seconds, struct conf_back_off back_off) {
    return seconds <= BACK_OFF_WINDOW_MAX_S || conf_back_off_pauses_mail(back_off);
}

/**
 * Score one limit of a refused connection as the one to throttle. In order of weight:
 * - An enforced limit comes before one that is only observed.
 * - "Too many" is about open connections, so it lowers a rate limit only if there is nothing else.
 * - At a relay, a limit of hosts comes before one of domains, because it serves all of those.
 * - A limit of the refused address comes before one of all. If the receiver does count all
 *   addresses together, it refuses the others, too.
 * - "Too fast" is about rate limits.
 * - A limit of the cluster comes before one of this node.
 * @param fast  the reply says "too fast"; otherwise "too many connections"
 * @return 0: replies lower nothing here, because back_off = no, because the counter does not
 *         depend on the receiver, or because of its window
 */
unsigned back_off_score_limit_to_throttle(const struct ruleset *rules,
                                          const struct ruleset_match *match, bool fast,
                                          bool is_relay);

/**
 * Score one limit of a connection as the one that its pace belongs to. As above, but a limit of
 * hosts comes before one of domains, even if it is a quota, because a relay serves all domains. A
 * limit with back_off = no can win, and then there is no pace.
 * @return 0: it does not stand for the receiver, or it has a penalty
 */
unsigned back_off_score_limit_to_pace(const struct ruleset *rules,
                                      const struct ruleset_match *match);

enum {
    BACK_OFF_SUM_MS = 2500,  /**< after which a host knows what the others have open */
    BACK_OFF_KEEP_MS = 3500, /**< for which a host does not replace a refused connection */
    BACK_OFF_LEARNS_PERCENT = 99,
    BACK_OFF_LEARNS_S = 3 * 86400, /**< until a number that is not used is forgotten */
};

/** The default of back_off. Releases that do not learn read it as "one fewer, for three days". */
static inline struct conf_back_off back_off_default(void) {
    return (struct conf_back_off){BACK_OFF_LEARNS_PERCENT, BACK_OFF_LEARNS_S};
}

static inline bool back_off_is_adaptive(struct conf_back_off by) {
    return by.percent == BACK_OFF_LEARNS_PERCENT && by.seconds == BACK_OFF_LEARNS_S;
}

enum back_off_state { BACK_OFF_MEASURING, BACK_OFF_HOLDING, BACK_OFF_PROBING };

enum back_off_state back_off_state_of(const struct conf_override *throttle);

/** Return whether a throttle that learns is at a step that is not worth a line in a log: a probe,
 * or a measurement other than the first, which starts from the configured limit. */
static inline bool back_off_is_provisional(const struct conf_override *throttle) {
    const enum back_off_state state = back_off_state_of(throttle);

    /* Each measurement sets `before` to the limit that it has lowered. */
    const bool is_first = throttle->lowered.before == throttle->lowered.goal;
    return back_off_is_adaptive(throttle->lowered.by) &&
           ((state == BACK_OFF_MEASURING && !is_first) || state == BACK_OFF_PROBING);
}

/** Return how long the current step of a throttle lasts, unless a reply or its use ends it. */
uint64_t back_off_step_ms(const struct conf_override *throttle);

/** Return when the current step began, on the clock of `ms`. It can be before that clock's 0. */
static inline int64_t back_off_step_began_ms(const struct conf_override *throttle) {
    return (int64_t)throttle->ms - (int64_t)back_off_step_ms(throttle);
}

/** A refusal that counts, and what is known at that moment. */
struct back_off_refusal {
    struct conf_back_off by;
    uint32_t open;     /**< connections open on all hosts, including the refused ones */
    uint32_t accepted; /**< how many of this host's connections the receiver has accepted */
    bool shared;       /**< other hosts use the counter, too */
    uint64_t now;      /**< the present time in ms, on the clock of conf_override.ms */
};

/** Lower a throttle, or the configured limit that it starts from. `until` does not change.
 * @return false: the refusal adds no information, and nothing has changed */
bool back_off_lower_limit(struct conf_override *throttle, const struct back_off_refusal *refusal);

/** Pass the number of open connections on all hosts to a throttle that learns. That can change its
 * state, or make it `over`. `until` does not change.
 * @return whether it has changed */
bool back_off_note_open_connections(struct conf_override *throttle, uint32_t open, uint64_t now);

/** When the time of a step is up, raise a penalty to the next step, which begins at that time.
 * @return false: it is no penalty, or has no further step. The throttle then ends; it is unchanged
 */
bool back_off_recover_step(struct conf_override *throttle);
