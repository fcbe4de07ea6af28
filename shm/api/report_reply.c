/* SPDX-License-Identifier: MIT */
/*
 * The public functions that report a receiver's reply. A complaint leads to a *throttle*, which is
 * a temporary lower limit of one counter, or to a *pace*, which spaces out the mail to a receiver
 * (pacing.h). A throttle is either *adaptive*, and learns how many connections the receiver
 * accepts, or a *penalty*, which allows a fixed percentage of the open connections.
 *
 * A reply takes these steps:
 *
 *   1. report_reply() classifies it as "too many", "too fast", "blocked" or none of them.
 *   2. throttle_for_reply() chooses the limit that it is probably about, or else the pace.
 *   3. reply_record_and_throttle() (reply_throttle.c) stores it as a *report*, and throttles the
 *      counter if there are enough recent reports about it.
 */
#include "shm/api/report_reply.h"

#include "base/macros.h"
#include "conf/backoff/classify_reply.h"
#include "conf/backoff/domain_rate.h"
#include "shm/api/handle.h"
#include "shm/api/pacing.h"
#include "shm/api/reply_ring.h"
#include "shm/api/reply_throttle.h"
#include "shm/api/report_blocked.h"
#include "shm/limits/caps.h"
#include "shm/limits/recount.h"
#include "shm/table/counter.h"
#include "shm/table/slot.h"

enum {
    STRIKES_OF_A_RATE = 4, /* refusals in a row that show a limit on the rate of connections */
};

/* Set *has_limit if one of `matches` is a limit other than a quota. Otherwise leave it as it is. */
static void note_limit_other_than_quota(const struct ruleset_matches *matches, bool *has_limit) {
    for (uint32_t i = 0; i < matches->count; i++) {
        const struct ruleset_match *match = &matches->match[i];
        const bool is_quota = match->back_off.seconds != 0 &&
                              !back_off_applies_to_window(match->seconds, match->back_off);
        *has_limit = *has_limit || (match->limit >= 0 && !is_quota);
    }
}

/* Find the limit among `matches` that a reply fits best. Of rate limits that fit equally, that with
 * the shortest window wins.
 * @param has_limit  whether something other than a quota limits the mail, by these matches or those
 *                   of an earlier call. If not, a counter of open connections is a candidate even
 *                   without a limit
 * @param best       gets the limit, unless the result is 0
 * @return how well it fits, as back_off_score_limit_to_throttle(); 0: none fits */
static unsigned choose_limit_to_throttle(const struct ruleset *rules,
                                         const struct ruleset_matches *matches, bool is_too_fast,
                                         bool is_relay, bool *has_limit,
                                         const struct ruleset_match **best) {
    note_limit_other_than_quota(matches, has_limit);

    unsigned best_score = 0;
    for (uint32_t i = 0; i < matches->count; i++) {
        const struct ruleset_match *match = &matches->match[i];
        const bool is_candidate = match->limit >= 0 || (!*has_limit && match->option == CONF_OPEN);

        unsigned score = 0;
        if (is_candidate) {
            score = back_off_score_limit_to_throttle(rules, match, is_too_fast, is_relay);
        }

        const bool has_shorter_window =
            score == best_score && score > 0 && match->seconds < (*best)->seconds;
        if (score > best_score || has_shorter_window) {
            *best = match;
        }
        best_score = MAX(score, best_score);
    }
    return best_score;
}

/* Return whether a report is a *strike*: a temporary refusal under a counter that is or was
 * throttled, while the receiver accepts no connection at all.
 * @param in_use    this node's connections under the counter
 * @param throttle  gets the counter's throttle, if the result is true */
static bool is_strike(const struct segment *segment, uint32_t index, uint32_t in_use,
                      const struct report *report, struct conf_override *throttle) {
    const bool is_permanent = report->reply[0] == '5';
    if (is_permanent || !throttle_read(segment, index, throttle)) {
        return false;
    }

    const int32_t limit = throttle->over ? SLOTSHARE_UNLIMITED : throttle->limit;
    if (throttle_count_open_connections(segment, index) > in_use) {
        return false; /* other nodes have connections open */
    }
    return reply_ring_count_accepted(segment, index, report, limit) == 0;
}

/* Act on a reply about a counter whose back-off is adaptive, if it is a strike. Some receivers use
 * the same words for a limit on the rate of connections as for one on their number, so each strike
 * also counts against the pace. STRIKES_OF_A_RATE in a row show such a receiver. What the throttle
 * has learned is wrong then, so it is ended.
 * @param report  gets the counter's id
 * @return true: the pace alone answers the reply; false: the reply must go to the throttle */
static bool divert_strikes_to_pace(const struct segment *segment,
                                   const struct slotshare_connection *connection, uint32_t index,
                                   struct pacing_reply full_reply, struct report *report) {
    struct conf_override throttle;
    const uint32_t in_use = (uint32_t)counter_in_use(segment, &segment->counters[index]);

    report->counter = counter_unique_id(segment, index);
    if (!is_strike(segment, index, in_use, report, &throttle)) {
        return false;
    }
    if (pacing_note_refusal(segment, connection, report, full_reply, /* is_block = */ false) <
        STRIKES_OF_A_RATE) {
        return false;
    }

    if (!throttle.over && back_off_is_adaptive(throttle.lowered.by)) {
        throttle = (struct conf_override){.over = true, .last = throttle.last};
        (void)back_off_apply(segment, index, &throttle, /* received = */ false);
    }
    return true;
}

/* The two sets of limits that a reply can be about. */
enum { OF_CONNECTION, OF_MESSAGE, LIMIT_SETS };

_Static_assert(OF_CONNECTION == 0 && LIMIT_SETS == 2, "OF_MESSAGE - set is the other set");

/* Answer a complaint. A set *takes* it if its best limit fits at least as well as that of the other
 * set, and reply_is_answered_by_throttle() holds. The first case that applies decides:
 *
 *   a set takes it                         the throttle of its best limit; both sets can take it
 *   it is "too fast", or some limit fits   the pace
 *   otherwise                              nothing
 *
 * @return SLOTSHARE_OK; as caps_resolve_connection() */
static int throttle_for_reply(const struct segment *segment,
                              const struct slotshare_connection *connection, bool is_too_fast,
                              struct pacing_reply full_reply, const struct report *report) {
    struct ruleset_matches matches[LIMIT_SETS];
    const struct ruleset_match *best[LIMIT_SETS] = {NULL, NULL};
    unsigned score[LIMIT_SETS];
    bool has_limit = false;
    struct ruleset rules; /* of the last lookup; the same for both, unless a reload intervenes */

    /* Find the best limit of each set. The message's come first, because whether they limit
     * anything decides if a connection's counter without a limit is a candidate. */
    for (int set = OF_MESSAGE; set >= OF_CONNECTION; set--) {
        uint64_t rules_generation;
        const int result = caps_resolve_connection(segment, connection, set != OF_CONNECTION,
                                                   &matches[set], &rules_generation);
        if (result != SLOTSHARE_OK) {
            return result;
        }

        rules = segment_rules_of_generation(segment, rules_generation);
        score[set] = choose_limit_to_throttle(&rules, &matches[set], is_too_fast,
                                              full_reply.is_relay, &has_limit, &best[set]);
    }

    /* Throttle the better of the two, or both. The pace is for a reply that no throttle answers. */
    bool needs_pace = is_too_fast || best[OF_CONNECTION] != NULL || best[OF_MESSAGE] != NULL;
    for (int set = 0; set < LIMIT_SETS; set++) {
        const int other_set = OF_MESSAGE - set;
        struct report own_report = *report;
        uint32_t index;
        uint32_t generation;
        if (best[set] == NULL || score[set] < score[other_set]) {
            continue;
        }
        if (!reply_is_answered_by_throttle(best[set], is_too_fast)) {
            continue;
        }

        /* A throttle answers this reply, even if there is no counter to store it against. */
        needs_pace = false;
        if (counter_find(segment, best[set]->counter, best[set]->length, &index, &generation) !=
            SLOTSHARE_OK) {
            continue;
        }

        /* A receiver that turns out to limit the rate of connections gets only a pace. */
        if (back_off_is_adaptive(best[set]->back_off) &&
            divert_strikes_to_pace(segment, connection, index, full_reply, &own_report)) {
            continue;
        }
        reply_record_and_throttle(segment, &rules, best[set], index, ruleset_summary(&rules).node,
                                  &own_report);
    }

    if (needs_pace) {
        (void)pacing_note_refusal(segment, connection, report, full_reply, /* is_block = */ false);
    }
    return SLOTSHARE_OK;
}

/* Classify a reply, and act on it.
 * @param report  has only `tag` and `record`, which identify the connection
 * @return as slotshare_report_closed() */
static int report_reply(slotshare *handle, const struct slotshare_connection *connection,
                        struct report report, bool is_relay, const char *reply) {
    if (connection == NULL || reply == NULL) {
        return SLOTSHARE_EINVAL;
    }
    if (handle->segment.read_only) {
        return SLOTSHARE_EREADONLY;
    }

    const struct segment *segment = &handle->segment;
    const struct ruleset rules = segment_rules(segment, NULL);
    /* If two reloads replace this rule set meanwhile, one reply is misread. */
    const enum reply_meaning meaning = reply_classify(&rules, reply, NULL);
    const bool is_too_fast = meaning == REPLY_TOO_FAST;

    report.at = clock_boot();
    back_off_sanitize_reply(report.reply, reply);
    const struct pacing_reply full_reply = {.text = reply, .is_relay = is_relay};

    struct ruleset_matches unused;
    int result;
    if (is_too_fast || meaning == REPLY_TOO_MANY) {
        result = throttle_for_reply(segment, connection, is_too_fast, full_reply, &report);
    } else {
        /* Only check the connection's names, so that the errors are the same for all replies. */
        result =
            caps_resolve_connection(segment, connection, /* is_message = */ false, &unused, NULL);
    }
    if (result != SLOTSHARE_OK) {
        return result;
    }

    if (meaning == REPLY_BLOCKED) {
        blocking_receiver_record(segment, connection, reply);
        if (reply[0] == '4') { /* a temporary block also slows the mail */
            (void)pacing_note_refusal(segment, connection, &report, full_reply,
                                      /* is_block = */ true);
        }
    }

    if (meaning == REPLY_IGNORED && reply_is_rate_of_domain(&rules, reply)) {
        const struct pacing_reply of_sender = {
            .text = reply, .is_relay = is_relay, .is_of_sender = true};
        (void)pacing_note_refusal(segment, connection, &report, of_sender, /* is_block = */ false);
    }

    if (is_too_fast) {
        return SLOTSHARE_REPLY_TOO_FAST;
    }
    return meaning == REPLY_TOO_MANY ? SLOTSHARE_REPLY_TOO_MANY : SLOTSHARE_REPLY_OTHER;
}

int slotshare_report_for(slotshare *handle, const slotshare_slot *slot,
                         const struct slotshare_connection *connection, unsigned flags,
                         const char *reply) {
    const unsigned known_flags = SLOTSHARE_REPORT_RELAY | SLOTSHARE_REPORT_ACCEPTED;
    if (handle == NULL || (flags & ~known_flags) != 0) {
        return SLOTSHARE_EINVAL;
    }
    if (slot != NULL && !slot_is_held(&handle->segment, *slot)) {
        return SLOTSHARE_ESTALE;
    }
    if ((flags & SLOTSHARE_REPORT_ACCEPTED) != 0) {
        return blocking_receiver_forget(&handle->segment, connection);
    }

    struct report report = {0};
    if (slot != NULL) {
        report.tag = slot->tag;
        report.record = report_encode_optional((uint32_t)slot->record);
    } else {
        /* Without a slot, the number of the latest report identifies the connection. Reports that
         * are made at the same moment can get the same one, and then count as one connection.
         * relaxed: no other data depends on it */
        report.tag = atomic_load_explicit(&handle->segment.header->reports, memory_order_relaxed);
    }
    return report_reply(handle, connection, report, (flags & SLOTSHARE_REPORT_RELAY) != 0, reply);
}

int slotshare_report(slotshare *handle, slotshare_slot slot, const char *reply) {
    char names[SLOTSHARE_NAMES_MAX + 3]; /* the room that connection_names_read() needs */
    struct slotshare_connection connection;

    if (handle == NULL) {
        return SLOTSHARE_EINVAL;
    }
    if (!connection_names_read(&handle->segment, slot, names, &connection)) {
        return SLOTSHARE_ESTALE;
    }
    return slotshare_report_for(handle, &slot, &connection, /* flags = */ 0, reply);
}

int slotshare_report_closed(slotshare *handle, const struct slotshare_connection *connection,
                            const char *reply) {
    return slotshare_report_for(handle, /* slot = */ NULL, connection, /* flags = */ 0, reply);
}
