/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * A *survey* collects the facts from which one answer about senders is made: the limits in force,
 * one scan of the segment, and one reply of the bridge (bridge/daemon/admin/senders_view.h). Call
 * sender_survey_begin(), then sender_survey_ask_bridge(), and sender_survey_end() in any case.
 */
#include "conf/conf.h"
#include "shm/monitor/sender_view.h"
#include "shm/monitor/senders/ranking.h"
#include "shm/monitor/snapshot.h"

struct sender_survey {
    struct segment_reader reader;
    struct snapshot snapshot; /**< without counters */
    struct conf *conf;
    json_t *query;
    /** The counters that match the query: this host's, and after the bridge's reply the cluster's.
     */
    struct sender_ranking ranking;
    json_t *counters; /**< from the bridge's reply; NULL: it has not answered */
    json_t *gaps;
};

/** Read the segment, and rank its counters.
 * @param query  as for sender_query_read(); takes ownership
 * @return false: `error` says why */
bool sender_survey_begin(struct sender_survey *survey, const struct sender_source *source,
                         json_t *query, char *error, size_t size);

/** Get the cluster's usage of the ranked counters, of those that the bridge finds, and of `further`
 * ones, which are an array of names or NULL. */
void sender_survey_ask_bridge(struct sender_survey *survey, json_t *further);

/** After the bridge has answered, get the usage of an array of further counters. They are not
 * ranked. One that the bridge leaves out has this host's usage, which is shown as incomplete. */
void sender_survey_add_counters(struct sender_survey *survey, json_t *counters);

void sender_survey_end(struct sender_survey *survey);

/** Return whether a [limit] depends on the sender, and is neither unlimited nor a pause. */
bool limit_is_of_senders(const struct conf_limit *limit);

/** Write the name of a counter of a [limit] that counts by no receiver.
 * @param sender  "": the limit has only one counter */
void limit_name_counter(const struct conf_limit *limit, const char *sender,
                        char out[SLOTSHARE_COUNTER_MAX + 1]);

/** Return the [limit] of a counter; NULL: there is none. */
const struct conf_limit *limit_of_counter(const struct conf *conf, const char *counter);
