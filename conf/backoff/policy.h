/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Decide which counter a receiver's reply lowers, and to what. It stays lowered for the time that
 * back_off sets. Then the limit rises by a step every quarter of that time, until it is back at its
 * old value.
 *
 * If a step causes such replies again, the limit returns to the step before. The next steps go to
 * the middle between the two. So the search ends close to the number that the receiver accepts. The
 * limit stays there for the whole time, and then tries a little more.
 *
 * A throttled counter is described by an override of that counter. shm/table/throttle.h stores
 * these. Earlier versions made overrides of sections instead. Those are read, and end after their
 * step.
 *
 * All functions are thread-safe on different objects; those on rule sets as in ruleset.h.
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

/** Copy the beginning of a reply, without bytes that have a meaning in a log, a terminal or an INI
 * file.
 * @param out  CONF_REPLY_MAX + 1 bytes; never empty afterwards */
void back_off_sanitize_reply(char *out, const char *reply);

enum { BACK_OFF_WINDOW_MAX_S = 60 };

/** Return whether replies can lower a limit with this window. One of more than a minute is a quota,
 * not a speed. Half of what it has counted would stop the mail, and only back_off = 0% may do so.
 */
static inline bool back_off_applies_to_window(uint32_t seconds, struct conf_back_off back_off) {
    return seconds <= BACK_OFF_WINDOW_MAX_S || conf_back_off_closes(back_off);
}

/**
 * Return how well a reply to a connection fits one of its limits. In the order of their weight:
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
unsigned back_off_rank_limit(const struct ruleset *rules, const struct ruleset_match *match,
                             bool fast);

/** Return how long the current step of a lowered limit lasts. */
uint64_t back_off_step_ms(const struct conf_override *override);

/** Return whether the current step is above one that caused no such replies. */
bool back_off_is_probing(const struct conf_override *override);

/** Lower an override, or the limit that it has from the file, because `open` connections were too
 * many. UINT32_MAX: as many as the limit. The times of the override do not change. */
void back_off_decrease(struct conf_override *override, uint32_t open);

/** At the end of an override's step, raise it to the next one, which begins at that time.
 * @return false: the next step is the former limit, so the override ends; it is unchanged. */
bool back_off_recover_step(struct conf_override *override);
