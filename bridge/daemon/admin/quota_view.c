/* SPDX-License-Identifier: MIT */
/*
 * Explain where the capacity of a rate limit has gone. quota_view.h has the format of this
 * *breakdown*, which has three numbers:
 * - *sent*: events that the members have counted.
 * - *assumed*: events that a member counts although it only may have sent them, after a crash or a
 *   lost state, or for a member that has left.
 * - *set aside*: capacity that no member in contact counts or may use. It is the quarantined part
 *   of a node that has come or gone, or the part of a silent member.
 *
 * Each assumption, and each cause for setting a part aside, gets a *reason* with a sentence for the
 * operator. The result only serves monitoring.
 */
#include "bridge/daemon/admin/quota_view.h"

#include <string.h>

#include "base/macros.h"
#include "bridge/daemon/admin/reply.h"
#include "bridge/daemon/admin/usage_gaps.h"
#include "bridge/daemon/base/members.h"
#include "bridge/daemon/status/health_quota.h"
#include "bridge/daemon/status/usage_gossip.h"

enum {
    CANDIDATES = 32, /* the command "quotas" looks at so many of the most used quotas */
    LISTED_MAX = 5,  /* the most quotas that it lists */
    SET_ASIDE = 0,   /* as the `assumed` of add_reason() */
};

/* A breakdown while it is computed. */
struct breakdown {
    struct daemon *daemon;
    struct ruleset_match match;
    int64_t counted;      /* the events that all members count */
    int64_t assumed;      /* the part of `counted` that is only assumed */
    int64_t rest;         /* the part of the limit that no member in contact counts or may send */
    uint64_t released_at; /* as stated_usage_released_at() */
    enum usage_coverage coverage; /* the worst of all members */
    json_t *reasons;
};

struct cause {
    const char *word; /* for programs */
    const char *why;  /* what follows the name of the node in a sentence */
};

/* Add a reason why a part of the quota cannot be used.
 * @param node     "": this single host
 * @param assumed  the number of events that the node assumes, or SET_ASIDE
 * @param left_ms  how long the reason lasts; 0: it has no end */
static void add_reason(struct breakdown *breakdown, const char *node, struct cause cause,
                       int32_t assumed, uint64_t left_ms) {
    char why[PROBLEM_PART_MAX];

    (void)snprintf(why, sizeof why, "%s %s", *node != '\0' ? node : "this host", cause.why);

    const json_int_t until = left_ms > 0 ? daemon_quota_expiry_time(left_ms) : 0;
    const char *kind = assumed > 0 ? "assumed" : "set-aside";
    /* clang-format off */
    (void)json_array_append_new(breakdown->reasons, json_pack("{s:s, s:o, s:o*, s:s, s:I, s:o}",
        "kind", kind,
        "node", text_to_json_string(node),
        "count", assumed > 0 ? json_integer(assumed) : NULL,
        "cause", cause.word,
        "until", until,
        "why", text_to_json_string(why)));
    /* clang-format on */
}

/* ---- what the members count ---- */

static void add_sent_and_assumed_usage(struct breakdown *breakdown, const char *node,
                                       int32_t in_use, struct control_assumed_sum assumed) {
    static const struct cause causes[] = {
        [CONTROL_CAUSE_BOOT] = {"boot", "may have sent them just before a boot"},
        [CONTROL_CAUSE_STATE] = {"state-lost", "may have sent them before its state was lost"},
        [CONTROL_CAUSE_INHERITED] = {"inherited",
                                     "counts them for a member that may have sent them"},
        [CONTROL_CAUSES] = {"unknown", "may have sent them"}};

    breakdown->counted += in_use;
    breakdown->assumed += assumed.count;
    if (assumed.count > 0) {
        add_reason(breakdown, node, causes[cap_min(assumed.cause, CONTROL_CAUSES)], assumed.count,
                   assumed.left_ms);
    }
}

/* @return what this host counts */
static int32_t add_own_usage(struct breakdown *breakdown) {
    const struct conf *conf = breakdown->daemon->conf;
    struct control_counter counter = {.in_use = 0};

    (void)control_read_assumed_usage(breakdown->daemon->control, breakdown->match.counter,
                                     &counter);
    add_sent_and_assumed_usage(breakdown, conf->clustered ? conf->node : "", counter.in_use,
                               counter.assumed);
    return counter.in_use;
}

/* Add what each member counts, and subtract from `rest` what it counts or may still send. A member
 * that reports no usage of the counter has its base share. */
static void add_usage_of_members(struct breakdown *breakdown, const struct share_holders *holders) {
    const struct daemon *daemon = breakdown->daemon;
    const uint64_t hash = name_hash(breakdown->match.counter, breakdown->match.length);
    int64_t of_leavers = 0;

    status_each_member(&daemon->status, each) {
        const struct member *member = each->member;
        struct member_usage usage = {
            .share = base_share_of(holders, member->hash, hash, breakdown->match.limit)};
        const bool is_reported = member_usage(daemon->totals, breakdown->match.counter,
                                              member->place, daemon->now, &usage);
        if (member->self) {
            usage.in_use = add_own_usage(breakdown);
        } else {
            add_sent_and_assumed_usage(breakdown, member->name, usage.in_use,
                                       (struct control_assumed_sum){.count = usage.assumed,
                                                                    .cause = usage.assumed_cause,
                                                                    .left_ms = usage.assumed_ms});
        }

        const enum usage_coverage coverage = usage_coverage_of_member(daemon, each, is_reported);
        breakdown->coverage = MIN(coverage, breakdown->coverage);

        const bool can_send = usage.share > usage.in_use && !status_is_silent(each);
        const int32_t taken = can_send ? usage.share : usage.in_use;
        breakdown->rest -= taken;
        if (member->position >= 0 && member_hands_over_quotas(daemon, member)) {
            of_leavers += usage.in_use;
        }
    }

    /* Do not count twice what a leaving member has handed over. */
    if (breakdown->match.seconds > CONF_SECONDS_STORED) {
        breakdown->counted = MAX(breakdown->counted - of_leavers, of_leavers);
        breakdown->assumed = MIN(breakdown->assumed, breakdown->counted);
    }
}

/* ---- what is set aside ---- */

/* Return whether some quarantined node may have sent mail within the window that no member
 * counts. */
static bool any_part_is_uncounted(const struct core_notes *notes, uint64_t window_ms) {
    bool found = false;

    for (uint32_t i = 0; i < notes->quarantined; i++) {
        if (!found && notes->quarantine_age[i].uncounted < window_ms) {
            found = true;
        }
    }
    return found;
}

/* Rules 44, 53 and 55: the part of a node that has come or gone is quarantined while it is younger
 * than the window. A part that was handed over is free as soon as all holders have reported, so it
 * is named only if it has outlasted the commit that should have ended its quarantine. */
static void add_reasons_for_quarantines(struct breakdown *breakdown) {
    enum { OVERDUE_MS = 120000 }; /* a part that was handed over should be free by then */
    static const struct cause left = {"left", "has left without handing over what it had sent"};
    static const struct cause unbounded = {
        "left-unbounded", "has left without handing over what it had sent, which can be all of it"};
    static const struct cause moved = {"moved", "has come or gone within the window"};
    const struct daemon *daemon = breakdown->daemon;
    const struct conf *committed = daemon->configs.committed.conf;
    const uint64_t window_ms = conf_padded_window_ms(breakdown->match.seconds);
    struct core_notes notes;

    core_notes(daemon->core, daemon->now, &notes);

    /* While any part is uncounted, counted parts stay quarantined, but they are handed out. */
    const bool any_uncounted = any_part_is_uncounted(&notes, window_ms);
    for (uint32_t i = 0; i < notes.quarantined && i < committed->quarantined_count; i++) {
        const struct core_quarantine_age *ages = &notes.quarantine_age[i];
        if (ages->uncounted < window_ms) {
            add_reason(breakdown, committed->quarantined[i], ages->bound != 0 ? left : unbounded,
                       SET_ASIDE, window_ms - ages->uncounted);
            continue;
        }
        if (ages->changed >= window_ms) {
            continue;
        }

        const bool is_handed_over = breakdown->match.seconds > CONF_SECONDS_STORED;
        const bool is_overdue = ages->changed > OVERDUE_MS && !any_uncounted;
        if (!is_handed_over || is_overdue) {
            add_reason(breakdown, committed->quarantined[i], moved, SET_ASIDE,
                       window_ms - ages->changed);
        }
    }
}

static bool is_silent_holder(const struct daemon *daemon, const struct member_status *status) {
    const struct member *member = status->member;

    if (member->position < 0 || !status_is_silent(status)) {
        return false;
    }
    return conf_member_holds_shares(&daemon->configs.committed.conf->member[member->position]);
}

/* Rules 16 and 41: a silent member may have sent until it was gone, and that counts for one more
 * window. After that, only its reserve is kept. */
static void add_reasons_for_silent_members(struct breakdown *breakdown) {
    static const struct cause down = {"down", "is not in contact, and may have sent them"};
    static const struct cause kept = {"reserve",
                                      "is not in contact, and its reserve is kept for it"};
    const struct daemon *daemon = breakdown->daemon;
    const uint64_t counts_ms =
        daemon_member_expiry_ms(daemon) + conf_padded_window_ms(breakdown->match.seconds);

    status_each_member(&daemon->status, each) {
        const struct member *member = each->member;
        if (!is_silent_holder(daemon, each)) {
            continue;
        }

        const uint64_t last_heard =
            each->protocol.received != 0 ? each->protocol.received : member->added;
        const bool is_released = last_heard < breakdown->released_at;
        const uint64_t left_ms = is_released ? 0 : daemon_ms_until(daemon, last_heard + counts_ms);
        add_reason(breakdown, member->name, left_ms > 0 ? down : kept, SET_ASIDE, left_ms);
    }
}

json_t *quota_breakdown(struct daemon *daemon, const char *counter) {
    struct breakdown breakdown = {.daemon = daemon, .coverage = USAGE_COMPLETE};
    struct share_holders holders;
    uint64_t self;

    if (!daemon->serving) {
        return NULL;
    }

    const struct ruleset rules = control_rules(daemon->control);
    if (ruleset_resolve_counter(&rules, counter, &breakdown.match) != SLOTSHARE_OK ||
        breakdown.match.seconds == 0) {
        return NULL;
    }

    breakdown.reasons = json_array();
    const bool is_shared = daemon->conf->clustered && !conf_is_per_node(breakdown.match.option);
    if (is_shared && ruleset_members(&rules, &holders, &self) == SLOTSHARE_OK) {
        ruleset_apply_quarantine(&rules, &holders);
        breakdown.rest = breakdown.match.limit;
        add_usage_of_members(&breakdown, &holders);
    } else {
        (void)add_own_usage(&breakdown);
    }

    const size_t reasons_for_assumed = json_array_size(breakdown.reasons);
    breakdown.released_at = stated_usage_released_at(daemon, breakdown.match.counter);
    if (breakdown.rest > 0 && breakdown.released_at == 0) {
        add_reasons_for_quarantines(&breakdown);
    }
    if (breakdown.rest > 0) {
        add_reasons_for_silent_members(&breakdown);
    }

    /* The rest counts as set aside only if a reason for that was found. */
    const json_int_t set_aside =
        json_array_size(breakdown.reasons) > reasons_for_assumed ? breakdown.rest : 0;
    const bool lacks_coordinator =
        is_shared &&
        (daemon_coordinator(daemon) == 0 || core_has_minority_leader(daemon->core, daemon->now));
    /* clang-format off */
    return json_pack("{s:o, s:i, s:I, s:I, s:I, s:b, s:b, s:s, s:o}",
        "counter", text_to_json_string(control_as_written(daemon->control, counter).text),
        "limit", breakdown.match.limit,
        "sent", (json_int_t)(breakdown.counted - breakdown.assumed),
        "assumed", (json_int_t)breakdown.assumed,
        "set_aside", set_aside,
        "stored", breakdown.match.seconds > CONF_SECONDS_STORED,
        "lacks_coordinator", lacks_coordinator,
        "coverage", usage_coverage_name(breakdown.coverage),
        "reasons", breakdown.reasons);
    /* clang-format on */
}

/* ---- the command "quotas" ---- */

/* The most used quotas, in descending order. */
struct ranking {
    struct ruleset rules;
    size_t count;
    struct candidate {
        int32_t in_use;
        char name[SLOTSHARE_COUNTER_MAX + 1];
    } row[CANDIDATES + 1]; /* the spare row takes the quota that an insertion pushes out */
};

/* Insert a counter at its rank, if it is a quota that the ranking does not have yet. */
static void rank_counter_by_usage(const char *name, const struct member_usage *usage, void *arg) {
    struct ranking *ranking = arg;
    struct ruleset_match match;
    size_t rank = ranking->count;

    while (rank > 0 && ranking->row[rank - 1].in_use < usage->in_use) {
        rank--;
    }

    if (rank == CANDIDATES) {
        return;
    }
    if (ruleset_resolve_counter(&ranking->rules, name, &match) != SLOTSHARE_OK ||
        match.seconds <= CONF_SECONDS_STORED) {
        return;
    }

    for (size_t i = 0; i < ranking->count; i++) {
        if (strcmp(ranking->row[i].name, name) == 0) {
            return;
        }
    }

    memmove(&ranking->row[rank + 1], &ranking->row[rank],
            (ranking->count - rank) * sizeof *ranking->row);
    ranking->row[rank].in_use = usage->in_use;
    (void)snprintf(ranking->row[rank].name, sizeof ranking->row[rank].name, "%s", name);
    if (ranking->count < CANDIDATES) {
        ranking->count++;
    }
}

/* Rank the counters that the members report. This host's longest assumption of each cause is a
 * candidate, too. */
static void rank_quotas_by_usage(struct daemon *daemon, struct ranking *ranking) {
    for (int cause = 0; cause < CONTROL_CAUSES; cause++) {
        struct control_counter longest;
        if (control_find_longest_assumed_usage(daemon->control, (enum control_cause)cause,
                                               &longest)) {
            rank_counter_by_usage(longest.name, &(struct member_usage){.in_use = longest.in_use},
                                  ranking);
        }
    }
    status_each_member(&daemon->status, each) {
        usage_visit_counters_of_member(daemon->totals, each->member->place, daemon->now,
                                       rank_counter_by_usage, ranking);
    }
}

void admin_answer_quotas(struct daemon *daemon, const json_t *request, json_t *reply) {
    json_t *list = json_array();
    struct ranking ranking = {.count = 0};

    (void)request;
    if (daemon->serving && daemon->checkpoint.window != 0) {
        status_refresh(daemon);
        ranking.rules = control_rules(daemon->control);
        rank_quotas_by_usage(daemon, &ranking);
    }

    for (size_t i = 0; i < ranking.count && json_array_size(list) < LISTED_MAX; i++) {
        json_t *quota = quota_breakdown(daemon, ranking.row[i].name);
        if (json_array_size(json_object_get(quota, "reasons")) > 0) {
            (void)json_array_append(list, quota);
        }
        json_decref(quota);
    }
    set_field(reply, "quotas", list);
}
