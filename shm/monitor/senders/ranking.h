/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Choose the most used counters of senders from any number of them, in one pass and constant
 * memory. The segment knows this host's counters, and the bridge those of the other members, so
 * both rank by the same query, and the two results are ranked once more.
 */
#include <jansson.h>
#include <stdbool.h>
#include <stdint.h>

#include <slotshare/slotshare.h>

enum {
    SENDERS_LISTED = 20,
    SENDERS_RANKED = SENDERS_LISTED + 1, /**< one more, which shows that the list is cut */
    SENDER_QUERY_NAMES = 32,
};

/** The counters to rank. Its texts belong to the JSON object from which it was read. */
struct sender_query {
    /** Rank the senders whose name contains this, each by its most used counter. "": all that have
     * used something. NULL: rank each counter of the senders in `name` */
    const char *find;
    const char *name[SENDER_QUERY_NAMES]; /**< senders that match as a whole */
    size_t names;
};

/** Zero it, and set `query`. */
struct sender_ranking {
    struct sender_query query;
    size_t count;
    /** The most used first. The spare row takes the one that an insertion pushes out. */
    struct ranked_counter {
        int64_t used;
        char sender[SLOTSHARE_SENDER_MAX + 1];
        char counter[SLOTSHARE_COUNTER_MAX + 1];
    } row[SENDERS_RANKED + 1];
};

/** Read {"find": TEXT, "senders": [NAME...]}, which is not trusted. */
struct sender_query sender_query_read(const json_t *object);

/** Return whether the query asks for the top list, and not for names. */
static inline bool sender_query_is_of_all(const struct sender_query *query) {
    return query->find != NULL && *query->find == '\0';
}

bool sender_query_matches(const struct sender_query *query, const char *sender);

/** Return whether a counter with this usage could get a place. This is cheap. */
bool sender_ranking_has_room(const struct sender_ranking *ranking, int64_t used);

/** Rank a counter as that of `sender`, whether the query matches it or not. */
void sender_ranking_add(struct sender_ranking *ranking, const char *sender, const char *counter,
                        int64_t used);

/** Rank a counter if it is named after a sender that the query matches, and is not of a pause. */
void sender_ranking_offer(struct sender_ranking *ranking, const char *counter, int64_t used);
