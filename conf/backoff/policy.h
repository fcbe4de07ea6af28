/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The back-off policy: which counter to throttle when a receiver complains, how far, and how it
 * recovers. Receivers do not publish their limits, so slotshare finds them by multiplicative
 * decrease, followed by a binary search.
 *
 * A throttled counter stays at its lower limit for the time that the option back_off sets. The
 * limit then rises by one step every quarter of that time, until it is back at its old value. If a
 * step provokes new complaints, the limit returns to the previous step, and further steps bisect
 * the interval between the two. The search thus ends close to the number that the receiver accepts.
 * The limit stays there for the whole back-off time, and then probes a little higher.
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
    uint32_t in_use;     /**< of the counter, on all hosts */
    uint64_t connection; /**< differs between connections of one host */
    uint64_t age_ms;
    const char *reply; /**< any bytes */
};

/** Copy the beginning of a reply, leaving out bytes that have a special meaning in a log, a
 * terminal or an INI file.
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
 * - A limit of the refused address comes before one of all. If the receiver does count all
 *   addresses together, it refuses the others, too.
 * - "Too fast" is about rate limits.
 * - A limit of the cluster comes before one of this node.
 * @param fast  the reply says "too fast"; otherwise "too many connections"
 * @return 0: replies lower nothing here, because back_off = no, because the counter does not
 *         depend on the receiver, or because of its window
 */
unsigned back_off_score_limit_to_throttle(const struct ruleset *rules,
                                          const struct ruleset_match *match, bool fast);

/** Return how long the current recovery step of a throttle lasts. */
uint64_t back_off_recovery_step_ms(const struct conf_override *override);

/** Return whether the current step probes above the highest limit that is known to be accepted. */
bool back_off_is_probing_higher_limit(const struct conf_override *override);

/** Lower a throttle, or the configured limit that it starts from, because the receiver found `open`
 * connections too many (UINT32_MAX: as many as the limit). Its times do not change. */
void back_off_decrease(struct conf_override *override, uint32_t open);

/** At the end of a recovery step, raise the throttle to the next step, which begins at that time.
 * @return false: the next step is the former limit, so the override ends; it is unchanged. */
bool back_off_recover_step(struct conf_override *override);
