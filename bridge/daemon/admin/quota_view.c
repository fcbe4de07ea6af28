/* SPDX-License-Identifier: MIT */
#include "bridge/daemon/admin/quota_view.h"

#include <string.h>

#include "bridge/daemon/admin/reply.h"
#include "bridge/daemon/status/health_quota.h"

enum {
    CANDIDATES = 32, /* of the most used quotas are looked at, */
    LISTED = 5,      /* and at most so many are listed */
};

struct breakdown {
    struct daemon *daemon;
    struct ruleset_match match;
    int64_t counted, assumed;
    int64_t rest;         /* the part of the limit that no member in contact counts or may send */
    uint64_t released_at; /* as stated_usage_released_at() */
    json_t *reasons;
};

/* A reason: its word for programs, and what follows the name of the node in a sentence. */
struct cause {
    const char *word, *why;
};

/* assumed: 0 for a part that is set aside */
static void add_unusable_quota_to_breakdown(struct breakdown *to, const char *node,
                                            struct cause cause, int32_t assumed, uint64_t left_ms) {
    char why[PROBLEM_PART_MAX];
    (void)snprintf(why, sizeof why, "%s %s", *node != '\0' ? node : "this host", cause.why);
    const json_int_t until = left_ms > 0 ? daemon_quota_expiry_time(left_ms) : 0;
    (void)json_array_append_new(to->reasons, json_pack("{s:s, s:o, s:o*, s:s, s:I, s:o}", "kind",
                                                       assumed > 0 ? "assumed" : "set-aside",
                                                       "node", text_to_json_string(node), "count",
                                                       assumed > 0 ? json_integer(assumed) : NULL,
                                                       "cause", cause.word, "until", until, "why",
                                                       text_to_json_string(why)));
}

/* ---- what the members count ---- */

static void add_sent_and_assumed_usage(struct breakdown *to, const char *node, int32_t in_use,
                                       struct control_assumed_sum assumed) {
    static const struct cause causes[] = {
        [CONTROL_CAUSE_BOOT] = {"boot", "may have sent them just before a boot"},
        [CONTROL_CAUSE_STATE] = {"state-lost", "may have sent them before its state was lost"},
        [CONTROL_CAUSE_INHERITED] = {"inherited",
                                     "counts them for a member that may have sent them"},
        [CONTROL_CAUSES] = {"unknown", "may have sent them"}};
    to->counted += in_use;
    to->assumed += assumed.count;
    if (assumed.count > 0) {
        add_unusable_quota_to_breakdown(to, node, causes[cap_min(assumed.cause, CONTROL_CAUSES)],
                                        assumed.count, assumed.left_ms);
    }
}

/* @return what this host counts */
static int32_t add_own_usage(struct breakdown *to) {
    const struct conf *conf = to->daemon->conf;
    struct control_counter own = {.in_use = 0};
    (void)control_read_assumed_usage(to->daemon->control, to->match.counter, &own);
    add_sent_and_assumed_usage(to, conf->clustered ? conf->node : "", own.in_use, own.assumed);
    return own.in_use;
}

/* A member that reports no usage of a counter has its base share. */
static void add_usage_of_members(struct breakdown *to, const struct share_holders *holders) {
    const struct daemon *daemon = to->daemon;
    const uint64_t hash = name_hash(to->match.counter, to->match.length);
    status_each_member(&daemon->status, each) {
        const struct member *member = each->member;
        struct member_usage usage = {
            .share = base_share_of(holders, member->hash, hash, to->match.limit)};
        (void)member_usage(daemon->totals, to->match.counter, member->place, daemon->now, &usage);
        if (member->self) {
            usage.in_use = add_own_usage(to);
        } else {
            add_sent_and_assumed_usage(
                to, member->name, usage.in_use,
                (struct control_assumed_sum){usage.assumed, usage.assumed_cause, usage.assumed_ms});
        }
        const bool can_send = usage.share > usage.in_use && !status_is_silent(each);
        to->rest -= can_send ? usage.share : usage.in_use;
    }
}

/* ---- what is set aside ---- */

/* Rules 44, 53 and 55. A part that was handed over is free as soon as all holders have reported, so
 * it is named only if it has outlasted the commit that should have ended its quarantine. */
static void add_quarantined_quota_shares(struct breakdown *to) {
    enum { ENDED_MS = 120000 };
    static const struct cause left = {"left", "has left without handing over what it had sent"};
    static const struct cause unbounded = {
        "left-unbounded", "has left without handing over what it had sent, which can be all of it"};
    static const struct cause moved = {"moved", "has come or gone within the window"};
    const struct daemon *daemon = to->daemon;
    const struct conf *committed = daemon->configs.committed.conf;
    const uint64_t window = conf_padded_window_ms(to->match.seconds);
    struct core_notes notes;
    core_notes(daemon->core, daemon->now, &notes);
    bool uncounted = false; /* then counted parts stay quarantined, but they are handed out */
    for (uint32_t i = 0; i < notes.quarantined; i++) {
        uncounted = uncounted || notes.quarantine_age[i].uncounted < window;
    }
    for (uint32_t i = 0; i < notes.quarantined && i < committed->quarantined_count; i++) {
        const struct core_quarantine_age *ages = &notes.quarantine_age[i];
        if (ages->uncounted < window) {
            add_unusable_quota_to_breakdown(to, committed->quarantined[i],
                                            ages->bound != 0 ? left : unbounded, 0,
                                            window - ages->uncounted);
        } else if (ages->changed < window && (to->match.seconds <= CONF_SECONDS_STORED ||
                                              (ages->changed > ENDED_MS && !uncounted))) {
            add_unusable_quota_to_breakdown(to, committed->quarantined[i], moved, 0,
                                            window - ages->changed);
        }
    }
}

/* Rules 16 and 41. */
static void add_quota_held_by_silent_members(struct breakdown *to) {
    static const struct cause down = {"down", "is not in contact, and may have sent them"};
    static const struct cause kept = {"reserve",
                                      "is not in contact, and its reserve is kept for it"};
    const struct daemon *daemon = to->daemon;
    const uint64_t counts =
        daemon_member_expiry_ms(daemon) + conf_padded_window_ms(to->match.seconds);
    status_each_member(&daemon->status, each) {
        const struct member *member = each->member;
        if (member->position >= 0 && status_is_silent(each) &&
            conf_member_holds_shares(&daemon->configs.committed.conf->member[member->position])) {
            const uint64_t last =
                each->protocol.received != 0 ? each->protocol.received : member->added;
            const uint64_t left =
                last < to->released_at ? 0 : daemon_ms_until(daemon, last + counts);
            add_unusable_quota_to_breakdown(to, member->name, left > 0 ? down : kept, 0, left);
        }
    }
}

json_t *quota_breakdown(struct daemon *daemon, const char *counter) {
    struct breakdown all = {.daemon = daemon};
    struct share_holders holders;
    uint64_t self;
    if (!daemon->serving) {
        return NULL;
    }
    const struct ruleset rules = control_rules(daemon->control);
    if (ruleset_resolve_counter(&rules, counter, &all.match) != SLOTSHARE_OK ||
        all.match.seconds == 0) {
        return NULL;
    }
    all.reasons = json_array();
    if (daemon->conf->clustered && !conf_is_per_node(all.match.option) &&
        ruleset_members(&rules, &holders, &self) == SLOTSHARE_OK) {
        ruleset_apply_quarantine(&rules, &holders);
        all.rest = all.match.limit;
        add_usage_of_members(&all, &holders);
    } else {
        (void)add_own_usage(&all);
    }
    const size_t assumptions = json_array_size(all.reasons);
    all.released_at = stated_usage_released_at(daemon, all.match.counter);
    if (all.rest > 0 && all.released_at == 0) {
        add_quarantined_quota_shares(&all);
    }
    if (all.rest > 0) {
        add_quota_held_by_silent_members(&all);
    }
    const json_int_t set_aside = json_array_size(all.reasons) > assumptions ? all.rest : 0;
    return json_pack("{s:o, s:i, s:I, s:I, s:I, s:b, s:o}", "counter",
                     text_to_json_string(all.match.counter), "limit", all.match.limit, "sent",
                     (json_int_t)(all.counted - all.assumed), "assumed", (json_int_t)all.assumed,
                     "set_aside", set_aside, "stored", all.match.seconds > CONF_SECONDS_STORED,
                     "reasons", all.reasons);
}

/* ---- the command "quotas" ---- */

/* The most used quotas, in descending order. */
struct ranking {
    struct ruleset rules;
    size_t count;
    struct candidate {
        int32_t in_use;
        char name[SLOTSHARE_COUNTER_MAX + 1];
    } row[CANDIDATES + 1]; /* the quotas, and one spare row */
};

static void rank_counter_by_usage(const char *name, const struct member_usage *usage, void *arg) {
    struct ranking *ranking = arg;
    struct ruleset_match match;
    size_t at = ranking->count;
    while (at > 0 && ranking->row[at - 1].in_use < usage->in_use) {
        at--;
    }
    if (at == CANDIDATES ||
        ruleset_resolve_counter(&ranking->rules, name, &match) != SLOTSHARE_OK ||
        match.seconds <= CONF_SECONDS_STORED) {
        return;
    }
    for (size_t i = 0; i < ranking->count; i++) {
        if (strcmp(ranking->row[i].name, name) == 0) {
            return;
        }
    }
    memmove(&ranking->row[at + 1], &ranking->row[at], (ranking->count - at) * sizeof *ranking->row);
    ranking->row[at].in_use = usage->in_use;
    (void)snprintf(ranking->row[at].name, sizeof ranking->row[at].name, "%s", name);
    ranking->count += ranking->count < CANDIDATES;
}

static void rank_quotas_by_usage(struct daemon *daemon, struct ranking *ranking) {
    for (int cause = 0; cause < CONTROL_CAUSES; cause++) {
        struct control_counter most;
        if (control_find_longest_assumed_usage(daemon->control, (enum control_cause)cause, &most)) {
            rank_counter_by_usage(most.name, &(struct member_usage){.in_use = most.in_use},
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
    for (size_t i = 0; i < ranking.count && json_array_size(list) < LISTED; i++) {
        json_t *quota = quota_breakdown(daemon, ranking.row[i].name);
        if (json_array_size(json_object_get(quota, "reasons")) > 0) {
            (void)json_array_append(list, quota);
        }
        json_decref(quota);
    }
    set_field(reply, "quotas", list);
}
