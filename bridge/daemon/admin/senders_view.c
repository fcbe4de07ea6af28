/* SPDX-License-Identifier: MIT */
/*
 * Answer the admin command "senders" (senders_view.h) from the usage table. That takes one pass
 * over its at most USAGE_COUNTERS_MAX rows. The segment, which can have a million counters, is
 * scanned by the client.
 */
#include "bridge/daemon/admin/senders_view.h"

#include <string.h>

#include "base/macros.h"
#include "base/time_units.h"
#include "bridge/daemon/admin/quota_view.h"
#include "bridge/daemon/admin/reply.h"
#include "bridge/daemon/admin/usage_gaps.h"
#include "bridge/daemon/status/health_quota.h"
#include "conf/base/sender.h"
#include "shm/monitor/bridge_reply.h"
#include "shm/monitor/senders/ranking.h"
#include "shm/util/json_fields.h"

enum { REQUESTED_MAX = 200 }; /* of a request's "counters"; further ones are ignored */

/* ---- one counter ---- */

/* Return the time by which more of a quota is free, in seconds since 1970; 0: unknown.
 * @param of_others  when the oldest event of another member stops counting, by daemon->now. That
 *                   says nothing if more than the limit is used. UINT64_MAX: unknown */
static json_int_t find_more_at(struct daemon *daemon, const json_t *quota, const char *counter,
                               uint64_t of_others) {
    const int64_t limit = field_number(quota, "limit");
    if (limit <= 0 || !field_is_true(quota, "stored")) {
        return 0;
    }

    const int64_t excess = quota_used(quota) - limit;
    uint64_t left_ms = UINT64_MAX;
    uint32_t index;
    if (control_counter_lookup(daemon->control, counter, &index) == SLOTSHARE_OK) {
        left_ms = control_rate_expiry_ms(daemon->control, index, (uint32_t)MAX(excess, 0) + 1);
    }
    if (excess <= 0 && of_others != UINT64_MAX) {
        /* The usage table rounds its times down to a second. */
        const uint64_t others_ms = daemon_ms_until(daemon, of_others + MS_PER_S);
        left_ms = MIN(left_ms, others_ms);
    }
    return left_ms != UINT64_MAX ? daemon_quota_expiry_time(left_ms) : 0;
}

static void add_counter(struct daemon *daemon, const char *written, json_t *counters) {
    const struct counter_text stored = control_as_stored(daemon->control, written);
    const char *counter = stored.text;
    json_t *quota = quota_breakdown(daemon, counter);
    if (quota == NULL) {
        return; /* the limits no longer have it */
    }

    json_t *hosts = json_array();
    uint64_t first_expiry = UINT64_MAX;
    status_each_member(&daemon->status, each) {
        struct member_usage usage = {0};
        if (each->member->self) {
            continue;
        }

        (void)member_usage(daemon->totals, counter, each->member->place, daemon->now, &usage);
        if (usage.in_use > 0) {
            (void)json_array_append_new(hosts, text_to_json_string(each->member->name));
        }
        if (usage.in_use > 0 && usage.drains) {
            first_expiry = MIN(first_expiry, usage.drain_end);
        }
    }

    const json_int_t more_at = find_more_at(daemon, quota, counter, first_expiry);
    set_field(counters, written,
              json_pack("{s:o, s:o, s:I}", "quota", quota, "hosts", hosts, "more_at", more_at));
}

/* ---- the search ---- */

struct search {
    const struct control *control;
    struct ruleset rules;
    struct sender_ranking ranking;
};

/* Return whether this is the one counter of a [limit] that lists senders. */
static bool counts_listed_senders(const struct ruleset *rules, const char *counter) {
    struct ruleset_match match;

    return ruleset_resolve_counter(rules, counter, &match) == SLOTSHARE_OK && match.by_sender &&
           match.parts == 0;
}

/* The client knows which senders a [limit] lists, so here its name stands for them. */
/* NOLINTNEXTLINE(readability-non-const-parameter): the type of a usage_visitor */
static void rank_counter(const char *stored, int32_t used, uint64_t *unused, void *arg) {
    struct search *search = arg;
    struct sender_ranking *ranking = &search->ranking;

    (void)unused;
    if (!sender_ranking_has_room(ranking, used)) {
        return;
    }

    const struct counter_text written = control_as_written(search->control, stored);
    const char *counter = written.text;
    if (counter_is_of_sender(counter)) {
        sender_ranking_offer(ranking, counter, used);
    } else if (sender_query_is_of_all(&ranking->query) &&
               counts_listed_senders(&search->rules, stored)) {
        char limit[SLOTSHARE_SENDER_MAX + 1];
        (void)snprintf(limit, sizeof limit, "%.*s", (int)strcspn(counter, ","), counter);
        sender_ranking_add(ranking, limit, counter, used);
    }
}

void admin_answer_senders(struct daemon *daemon, const json_t *request, json_t *reply) {
    if (!daemon->serving) {
        admin_add_error_to_reply(reply, "the bridge still waits for the other members");
        return;
    }

    struct search search = {.control = daemon->control,
                            .rules = control_rules(daemon->control),
                            .ranking.query = sender_query_read(request)};
    const bool searches = search.ranking.query.find != NULL || search.ranking.query.names > 0;
    if (searches && daemon->conf->clustered) { /* a single host has no usage table */
        usage_visit_cluster_sums(daemon->totals, (struct usage_table_range){0, USAGE_COUNTERS_MAX},
                                 rank_counter, &search);
    }

    json_t *counters = json_object();
    status_refresh(daemon);
    for (size_t i = 0; i < search.ranking.count; i++) {
        add_counter(daemon, search.ranking.row[i].counter, counters);
    }

    const json_t *requested = json_object_get(request, "counters");
    for (size_t i = 0; i < json_array_size(requested) && i < REQUESTED_MAX; i++) {
        const char *counter = json_string_value(json_array_get(requested, i));
        if (counter != NULL) {
            add_counter(daemon, counter, counters);
        }
    }

    set_field(reply, "counters", counters);
    set_field(reply, "gaps", usage_gaps_json(daemon));
}
