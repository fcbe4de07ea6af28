/* SPDX-License-Identifier: MIT */
/*
 * Collect the facts about senders: see survey.h. Most counters are named after their sender. A
 * [limit] that lists senders and has a single counter is ranked under one of the names in its list.
 */
#include "shm/monitor/senders/survey.h"

#include <string.h>

#include "conf/base/name.h"
#include "conf/base/sender.h"
#include "conf/base/spelling.h"
#include "conf/check/senders.h"
#include "conf/overrides/pause_name.h"
#include "include/private/pauses.h"
#include "shm/monitor/admin_client.h"
#include "shm/monitor/bridge_reply.h"
#include "shm/monitor/health/list.h"

enum { BRIDGE_TIMEOUT_MS = 2000 };

/* ---- limits ---- */

bool limit_is_of_senders(const struct conf_limit *limit) {
    return conf_is_by_sender(limit) && limit->limit >= 0 &&
           pause_name_of_limit(limit->binding).kind == PAUSE_NONE;
}

void limit_name_counter(const struct conf_limit *limit, const char *sender,
                        char out[SLOTSHARE_COUNTER_MAX + 1]) {
    (void)snprintf(out, SLOTSHARE_COUNTER_MAX + 1, "limit:%.*s%s%.*s%s", LIMIT_NAME_MAX,
                   limit->binding, *sender != '\0' ? "," SENDER_PREFIX : "", SLOTSHARE_SENDER_MAX,
                   sender, name_option[limit->option].suffix);
}

const struct conf_limit *limit_of_counter(const struct conf *conf, const char *counter) {
    struct name_parts parts;
    if (!name_split_counter(counter, &parts) || parts.limit == NULL) {
        return NULL;
    }

    for (const struct conf_limit *limit = conf->limit; limit < conf->limit + conf->limits;
         limit++) {
        if (limit->scope == SLOTSHARE_SCOPE_LIMIT && limit->option == parts.option &&
            strcmp(limit->binding, parts.limit) == 0) {
            return limit;
        }
    }
    return NULL;
}

/* Return the listed sender under which a limit with a single counter is ranked; NULL: none matches
 * the query. A local user can be listed by number and by name, and people know the name. Of the
 * spellings of an international domain, only the A-label has all its letters. */
static const char *find_listed_sender(const struct sender_survey *survey,
                                      const struct conf_limit *limit) {
    const char *found = NULL;

    if (limit == NULL || !limit_is_of_senders(limit) || limit->parts != 0) {
        return NULL;
    }

    for (uint32_t i = 0; i < limit->selectors; i++) {
        const struct conf_selector *listed = &survey->conf->selector[limit->selector + i];
        if (listed->part != CONF_PART_SENDER ||
            !sender_query_matches(&survey->ranking.query, listed->name)) {
            continue;
        }
        if (sender_names_user(listed->name) || spelling_is_international(listed->name)) {
            return listed->name;
        }
        if (found == NULL) {
            found = listed->name;
        }
    }
    return found;
}

/* ---- this host ---- */

static void rank_counter(const struct slotshare_counter_stat *stat, void *ranking) {
    if (stat->seconds != 0 && stat->limit >= 0) {
        sender_ranking_offer(ranking, stat->name, stat->cluster_in_use);
    }
}

static void rank_listed_senders(struct sender_survey *survey) {
    for (size_t i = 0; i < survey->conf->limits; i++) {
        const struct conf_limit *limit = &survey->conf->limit[i];
        const char *sender = find_listed_sender(survey, limit);
        if (sender == NULL) {
            continue;
        }

        char counter[SLOTSHARE_COUNTER_MAX + 1];
        struct slotshare_explanation why;
        limit_name_counter(limit, "", counter);
        if (slotshare_explain_counter(survey->reader.handle, counter, &why) == SLOTSHARE_OK) {
            sender_ranking_add(&survey->ranking, sender, counter, why.counter[0].cluster_in_use);
        }
    }
}

/* A sender with a raise need not have a counter. */
static void rank_raised_senders(struct sender_survey *survey) {
    const struct conf_changes *changes = &survey->conf->changes;

    for (uint32_t i = 0; i < changes->overrides; i++) {
        if (changes->override[i].is_raise && !changes->override[i].over) {
            sender_ranking_offer(&survey->ranking, changes->override[i].counter, /* used = */ 0);
        }
    }
}

bool sender_survey_begin(struct sender_survey *survey, const struct sender_source *source,
                         json_t *query, char *error, size_t size) {
    *survey = (struct sender_survey){
        .reader = {.name = source->name, .directory = source->directory},
        .query = query,
        .ranking.query = sender_query_read(query),
        .gaps = json_array(),
    };

    /* No counter has the name "", so the snapshot keeps none. */
    const struct snapshot_choice choice = {
        .counter = "", .max_counters = 1, .visit = rank_counter, .arg = &survey->ranking};
    if (snapshot_read(&survey->reader, &choice, &survey->snapshot) != SLOTSHARE_OK) {
        (void)snprintf(error, size, "%s", survey->reader.error);
        return false;
    }

    survey->conf = slotshare_private_read_config(survey->reader.handle);
    if (survey->conf == NULL || query == NULL) {
        (void)snprintf(error, size, "the limits in force are damaged, or the memory is full");
        return false;
    }

    rank_listed_senders(survey);
    rank_raised_senders(survey);
    return true;
}

/* ---- the cluster ---- */

static void rank_by_usage_of_cluster(struct sender_survey *survey) {
    const char *counter;
    json_t *entry;

    survey->ranking.count = 0;
    json_object_foreach(survey->counters, counter, entry) {
        const int64_t used = quota_used(json_object_get(entry, "quota"));
        if (counter_is_of_sender(counter)) {
            sender_ranking_offer(&survey->ranking, counter, used);
            continue;
        }

        const char *sender = find_listed_sender(survey, limit_of_counter(survey->conf, counter));
        if (sender != NULL) {
            sender_ranking_add(&survey->ranking, sender, counter, used);
        }
    }
}

static void add_gap_of_bridge(struct sender_survey *survey, const char *why) {
    char text[PROBLEM_TEXT_MAX];

    (void)snprintf(text, sizeof text, "only this host's mail is counted here: %s", why);
    /* clang-format off */
    (void)json_array_append_new(survey->gaps, json_pack("{s:o, s:s, s:o}",
        "host", text_to_json_string(survey->snapshot.segment.stat.node),
        "cause", "no-bridge",
        "text", text_to_json_string(text)));
    /* clang-format on */
}

/* @param request  takes ownership */
static enum bridge_result ask_bridge(const struct sender_survey *survey, json_t *request,
                                     json_t **reply, char error[PROBLEM_PART_MAX]) {
    char path[BRIDGE_PATH_MAX];

    bridge_socket_path(path, survey->reader.name, survey->reader.directory);
    return bridge_ask(path, request, BRIDGE_TIMEOUT_MS, reply, error, PROBLEM_PART_MAX);
}

void sender_survey_ask_bridge(struct sender_survey *survey, json_t *further) {
    json_t *counters = json_array();
    (void)json_array_extend(counters, further);
    for (size_t i = 0; i < survey->ranking.count; i++) {
        (void)json_array_append_new(counters, text_to_json_string(survey->ranking.row[i].counter));
    }

    json_t *request = json_pack("{s:s, s:o}", "command", "senders", "counters", counters);
    (void)json_object_update(request, survey->query);

    char error[PROBLEM_PART_MAX];
    json_t *reply = NULL;
    const enum bridge_result result = ask_bridge(survey, request, &reply, error);

    /* The segment of a single host has all usage, so that needs no bridge. */
    if (result == BRIDGE_ANSWERED) {
        survey->counters = json_incref(json_object_get(reply, "counters"));
        (void)json_array_extend(survey->gaps, json_object_get(reply, "gaps"));
        rank_by_usage_of_cluster(survey);
    } else if (survey->snapshot.segment.stat.clustered) {
        const char *refusal =
            json_string_value(json_array_get(json_object_get(reply, "errors"), 0));
        add_gap_of_bridge(survey, result == BRIDGE_SILENT ? error : refusal != NULL ? refusal : "");
    }
    json_decref(reply);
}

void sender_survey_add_counters(struct sender_survey *survey, json_t *counters) {
    json_t *request = json_pack("{s:s, s:O}", "command", "senders", "counters", counters);
    char ignored[PROBLEM_PART_MAX];
    json_t *reply = NULL;

    if (ask_bridge(survey, request, &reply, ignored) == BRIDGE_ANSWERED) {
        (void)json_object_update(survey->counters, json_object_get(reply, "counters"));
    }
    json_decref(reply);
}

void sender_survey_end(struct sender_survey *survey) {
    json_decref(survey->query);
    json_decref(survey->counters);
    json_decref(survey->gaps);
    conf_free(survey->conf);
    snapshot_free(&survey->snapshot);
    segment_reader_close(&survey->reader);
}
