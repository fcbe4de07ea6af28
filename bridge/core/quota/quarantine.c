/* SPDX-License-Identifier: MIT */
/* Keep rate limits safe when a node is added, drained or removed. Its part of each limit then moves
 * to other nodes, but mail that was sent with that part is still in the window. So the part is
 * *quarantined*: nobody may use it yet. This file knows how old each quarantine is, and decides
 * when it can end.
 *
 * A quarantine has two ages. `changed` is the time since the part changed hands. `uncounted` is the
 * time since the node could last send mail that no holder has in its counters now. It is for ever
 * if the node has just been added, or has handed its counts over. Members gossip both, and the
 * highest age wins, so neither an election nor a restart begins the wait again.
 *
 * Example with 600/1d: c has sent 150, and is drained. It hands the 150 to a, which stores them
 * before the commit. After the commit all holders report their counters, and c's part is divided a
 * second later. Had c died instead, its part would have been quarantined for a day. The coordinator
 * that removes it inherits what its accounts show for c above a third of a quota. So at most a
 * third of any quota is in nobody's counters. Members gossip that *bound* with the ages, so that
 * later coordinators hand out the other two thirds. */
#include "bridge/core/internal.h"

static const uint64_t for_ever = UINT64_C(1) << 40;

static uint64_t clamped_age_ms(uint64_t now, int64_t since) {
    return core_earlier((uint64_t)((int64_t)now - since), for_ever);
}

static int find_quarantined_node(const struct core_membership *membership, uint64_t hash) {
    for (uint32_t i = 0; i < membership->quarantined; i++) {
        if (membership->quarantined_hash[i] == hash) {
            return (int)i;
        }
    }
    return -1;
}

/* ---- ages ---- */

void quarantine_start(struct core *core, uint64_t now) {
    for (uint32_t i = 0; i < core->committed.quarantined; i++) {
        core->quota.quarantine[i] = (struct quarantine){(int64_t)now, (int64_t)now, 0};
    }
    core->quota.rates_read = false;
}

void quarantine_get_ages(const struct core *core, uint64_t now, struct core_quarantine_age *out) {
    for (uint32_t i = 0; i < core->committed.quarantined; i++) {
        out[i] =
            (struct core_quarantine_age){clamped_age_ms(now, core->quota.quarantine[i].changed),
                                         clamped_age_ms(now, core->quota.quarantine[i].uncounted),
                                         core->quota.quarantine[i].bound};
    }
}

/* @return true: it is older by more than the delay of messages explains */
static bool merge_quarantine_age(const struct core *core, uint64_t now, int64_t *since,
                                 uint64_t age) {
    const uint64_t known = clamped_age_ms(now, *since);

    age = core_earlier(age, for_ever);
    *since = age > known ? (int64_t)now - (int64_t)age : *since;
    return age > core_add_clock_drift(known) + core->timers.session;
}

/* Rule 53. */
void quarantine_merge_ages(struct core *core, uint64_t now,
                           const struct core_quarantine_age *ages) {
    for (uint32_t i = 0; i < core->committed.quarantined; i++) {
        struct quarantine *part = &core->quota.quarantine[i];
        const bool changed = merge_quarantine_age(core, now, &part->changed, ages[i].changed);
        const bool uncounted = merge_quarantine_age(core, now, &part->uncounted, ages[i].uncounted);
        const bool bound =
            ages[i].bound != 0 && ages[i].bound < (part->bound != 0 ? part->bound : CORE_WHOLE);
        part->bound = bound ? (uint32_t)ages[i].bound : part->bound;
        core->notes_dirty = core->notes_dirty || changed || uncounted || bound;
    }
}

static uint32_t fraction_of_limit(int64_t count, int64_t limit) {
    return count >= limit ? CORE_WHOLE : (uint32_t)((count * CORE_WHOLE + limit - 1) / limit);
}

/* Return what a holder has reported under this epoch of usage that it cannot list. */
static uint32_t unlisted_usage_of_member(const struct core *core, const struct peer *peer) {
    return peer->holds && peer->lead.rates_epoch == core->committed.epoch ? peer->lead.rates_excess
                                                                          : 0;
}

static bool any_member_has_unlisted_usage(const struct core *core) {
    bool any = false;

    for (int i = 0; i < core->peers; i++) {
        any = any || unlisted_usage_of_member(core, &core->peer[i]) != 0;
    }
    return any;
}

/* Return true if a holder has reported all of its quotas under this epoch: to this coordinator, or
 * to the one that made the offline note. Rules 55, 56. */
static bool member_usage_is_known(const struct core *core, const struct peer *peer) {
    return member_has_reported_quotas(core, peer, CORE_OMITS_NOTHING) ||
           (offline_note_covers_member(core, peer) && core->quota.inherited.reported);
}

/* Return true if the member holds more than its base share only of counters with an account. While
 * parts are quarantined, it can have inherited more, or have had a larger base share. */
static bool accounts_cover_usage_of_member(const struct core *core, const struct peer *peer) {
    const struct coordinator_view *lead = &peer->lead;

    return (lead->joined != CORE_JOIN_NO || lead->at_base_share) && !lead->lost_state &&
           !member_has_unlisted_quotas(core, peer) &&
           (core->committed.quarantined == 0 || member_usage_is_known(core, peer));
}

/* Return the most that the member can have used of a quota; 0: the counter is no quota. */
static int64_t max_quota_usage_of_member(const struct core *core, const struct account *account,
                                         const struct peer *peer) {
    const struct account_entry *entry = account_entry(core, account, peer);
    const bool unknown = entry->peer == NULL || peer->lead.joined == CORE_JOIN_NO;

    return account->counter->usage_stored
               ? (int64_t)entry->outstanding + (unknown ? account->unaccounted : 0)
               : 0;
}

/* Return what the smallest bound sets aside of a limit. */
static int64_t equal_part_of_limit(const struct core *core, int64_t limit) {
    return (limit + core->rates.committed.count - 1) / core->rates.committed.count;
}

/* Choose what this node inherits of a dead member. The commit can also raise a limit by an override
 * that ends within the window, so the lower of both limits counts. @return false: nothing */
static bool choose_usage_to_inherit(struct core *core, const struct peer *peer) {
    const bool inherits = peer->vouched_dead && peer->holds && !peer->pending_holds &&
                          !peer->inherited && accounts_cover_usage_of_member(core, peer);
    bool some = false;

    for (uint32_t i = 0; i < core->lead.accounts; i++) {
        const struct account *account = &core->lead.account[i];
        const struct counter *counter = account->counter;
        const int32_t limit = core_min(counter->limit.slots, counter->pending.slots);
        const int64_t excess = inherits ? max_quota_usage_of_member(core, account, peer) -
                                              equal_part_of_limit(core, limit)
                                        : 0;
        account_entry(core, account, peer)->inherited =
            excess > 0 ? (int32_t)core_earlier((uint64_t)excess, CONF_LIMIT_MAX) : 0;
        some = some || excess > 0;
    }
    return some;
}

/* Return how long ago the member can last have used more than its reserve, or less. */
static uint64_t age_of_borrowed_usage(const struct core *core, uint64_t now,
                                      const struct peer *peer) {
    const int64_t ended = offline_latest_session_end(core, peer);
    const int64_t age = (int64_t)now - ended - (int64_t)core_drain_timeout_ms(core);

    return age > 0 ? (uint64_t)(age - age / 25) : 0; /* for clock drift, twice over */
}

/* If the driver cannot store the usage, the commit goes on with a larger bound. Rule 62. */
bool commit_awaits_dead_members_usage(struct core *core, uint64_t now) {
    struct inheritance_from_dead *from_dead = &core->quota.from_dead;

    if (from_dead->began == 0 && core->holds && core->pending_holds) {
        struct core_action action = {.type = CORE_INHERIT_FROM_DEAD, .age_ms = CORE_NEVER};
        for (int i = 0; i < core->peers; i++) {
            const struct peer *peer = &core->peer[i];
            if (choose_usage_to_inherit(core, peer)) {
                action.age_ms = core_earlier(action.age_ms, age_of_borrowed_usage(core, now, peer));
            }
        }
        if (action.age_ms != CORE_NEVER && core_push_action(core, action)) {
            from_dead->began = now;
        }
    }
    return from_dead->began != 0 && !from_dead->stored &&
           now <= from_dead->began + core->timers.session;
}

uint32_t core_usage_to_inherit(const struct core *core, uint32_t key) {
    const struct account *account = key < core->keys ? core->counter[key].account : NULL;
    uint64_t sum = 0;

    for (int i = 0; account != NULL && i < core->peers; i++) {
        sum += (uint64_t)account->entry[i].inherited;
    }
    return (uint32_t)core_earlier(sum, CONF_LIMIT_MAX);
}

void core_on_dead_members_usage_stored(struct core *core) {
    core->quota.from_dead.stored = core->quota.from_dead.began != 0;
}

/* Rules 59, 62. */
uint32_t quarantine_bound_for_leaving_member(const struct core *core, const struct peer *peer) {
    /* A member that was heard since may have sent mail that counts for longer. */
    const bool inherited =
        core->quota.from_dead.stored && peer->received < core->quota.from_dead.began;
    uint32_t bound =
        fraction_of_limit(1, core->rates.committed.count) + unlisted_usage_of_member(core, peer);

    for (uint32_t i = 0; i < core->lead.accounts; i++) {
        const struct account *account = &core->lead.account[i];
        const int32_t limit = account->counter->limit.slots;
        const int64_t held = max_quota_usage_of_member(core, account, peer) -
                             (inherited ? account_entry(core, account, peer)->inherited : 0);
        if (held > equal_part_of_limit(core, limit)) {
            bound = (uint32_t)core_later(bound, fraction_of_limit(held, limit));
        }
    }
    return bound < CORE_WHOLE && accounts_cover_usage_of_member(core, peer) ? bound : 0;
}

/* A node can leave twice without a hand-over. */
static uint32_t add_usage_bounds(uint64_t now, const struct quarantine *part, uint32_t bound) {
    if (clamped_age_ms(now, part->uncounted) == for_ever) {
        return bound;
    }
    const bool known = part->bound != 0 && bound != 0 && part->bound + bound < CORE_WHOLE;
    return known ? part->bound + bound : 0;
}

/* Rules 53, 54, 59. */
void quarantine_carry_over_ages(struct core *core, uint64_t now, uint64_t epoch) {
    struct quarantine next[CORE_MEMBERS_MAX];
    const bool follows = core->committed.epoch != 0 && epoch == core->committed.epoch + 1;

    for (uint32_t i = 0; i < core->pending.quarantined; i++) {
        const uint64_t hash = core->pending.quarantined_hash[i];
        const int was = find_quarantined_node(&core->committed, hash),
                  at = core_find_peer(core, hash);
        const struct peer *peer = at >= 0 ? &core->peer[at] : NULL;
        const bool leaves = peer != NULL && peer->holds && !peer->pending_holds;
        next[i] = was >= 0 ? core->quota.quarantine[was]
                           : (struct quarantine){(int64_t)now, (int64_t)now - (int64_t)for_ever, 0};
        if (!follows || leaves) {
            next[i].changed = (int64_t)now;
        }
        if (!follows || (leaves && !peer->inherited)) {
            next[i].bound = follows ? add_usage_bounds(now, &next[i], peer->leaves_with) : 0;
            next[i].uncounted = (int64_t)now;
        }
    }
    memcpy(core->quota.quarantine, next, core->pending.quarantined * sizeof *next);
    core->quota.rates_read = false;
    for (int i = 0; i < core->peers; i++) {
        core->peer[i].inherited = false;
    }
}

/* Rule 55. */
static bool all_holders_reported_quotas(const struct core *core) {
    for (int i = 0; i < core->peers; i++) {
        if (core->peer[i].holds &&
            !member_has_reported_quotas(core, &core->peer[i], CORE_OMITS_WITHIN_BASE_SHARE)) {
            return false;
        }
    }
    return true;
}

/* Return true if the account contains all that the holders count of its quota. Rules 55, 60. */
static bool account_has_all_usage(const struct core *core, const struct account *account) {
    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        if (peer->holds && !member_usage_is_known(core, peer) &&
            account_lacks_record_of(core, account, peer)) {
            return false;
        }
    }
    return true;
}

/* Rules 53, 55, 59. */
bool quarantine_affects_counter(const struct core *core, uint64_t now,
                                const struct account *account) {
    const struct counter *counter = account->counter;
    const uint64_t counts = core_add_clock_drift(local_window_ms(counter));

    for (uint32_t i = 0; i < core->committed.quarantined; i++) {
        const struct quarantine *part = &core->quota.quarantine[i];
        const bool known = counter->usage_stored &&
                           (part->bound != 0 || clamped_age_ms(now, part->uncounted) > counts);
        if (clamped_age_ms(now, part->changed) <= counts &&
            !(known && account_has_all_usage(core, account))) {
            return true;
        }
    }
    return false;
}

/* Rule 59. */
int64_t quarantine_usage_bound(const struct core *core, uint64_t now, const struct counter *counter,
                               int64_t limit) {
    const uint64_t window = core_add_clock_drift(local_window_ms(counter));
    int64_t sum = 0;

    for (uint32_t i = 0; i < core->committed.quarantined && counter->usage_stored; i++) {
        const struct quarantine *part = &core->quota.quarantine[i];
        if (clamped_age_ms(now, part->uncounted) <= window) {
            sum += (limit * part->bound + CORE_WHOLE - 1) / CORE_WHOLE;
        }
    }
    for (int i = 0; i < core->peers && counter->usage_stored; i++) {
        const uint32_t excess = unlisted_usage_of_member(core, &core->peer[i]);
        sum += excess != 0 ? limit * excess / CORE_WHOLE + 2 : 0; /* both base shares are rounded */
    }
    return sum;
}

/* Rule 55. */
bool quarantined_usage_is_accounted(const struct core *core, uint64_t now) {
    for (uint32_t i = 0; i < core->committed.quarantined; i++) {
        if (clamped_age_ms(now, core->quota.quarantine[i].uncounted) < for_ever) {
            return false;
        }
    }
    for (int i = 0; i < core->peers && core->committed.quarantined != 0; i++) {
        const struct peer *peer = &core->peer[i];
        if (peer->holds &&
            (!member_usage_is_known(core, peer) || unlisted_usage_of_member(core, peer) != 0)) {
            return false;
        }
    }
    return true;
}

/* ---- the hand-over ---- */

uint64_t core_member_inheriting_usage(const struct core *core) {
    for (uint32_t i = 0; i < core->committed.members; i++) {
        const struct peer *peer = &core->peer[core_find_peer(core, core->committed.member[i].hash)];
        if (peer->holds && peer->pending_holds) {
            return peer->hash;
        }
    }
    return 0;
}

void core_report_usage_inherited(struct core *core, uint64_t member) {
    const int at = core_find_peer(core, member);

    if (at >= 0) {
        core->peer[at].inherited = true;
    }
}

/* ---- the end of a quarantine ---- */

/* Rule 57. */
void core_report_quotas_read(struct core *core, const struct share_holders *lost_among,
                             enum core_omits omits) {
    const struct share_holders *now = &core->rates.committed;

    core->quota.rates_excess = 0;
    if (lost_among != NULL && !share_holders_keep_base_shares(lost_among, now)) {
        const int32_t then =
            (int32_t)fraction_of_limit(1, share_holders_min_recent_count(lost_among));
        core->quota.rates_excess = (uint32_t)core_max(then - CORE_WHOLE / (int32_t)now->count, 1);
        if (share_holders_min_recent_count(lost_among) < lost_among->count) {
            core->quota.rates_excess =
                CORE_WHOLE; /* it may have inherited what it never reported */
        }
    }
    core->quota.rates_read = true;
    core->quota.rates_assumed = lost_among != NULL;
    core->quota.rates_omits = omits;
    reset_leave_acknowledgement(core);
    local_resend_records(core);
}

/* A member of an earlier version ends all quarantines together, and cannot merge a list that ends
 * only some. */
static bool all_support_quarantine_ages(const struct core *core) {
    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        if (peer->committed && peer->hash != core->self &&
            (peer->last.epoch != core->committed.epoch || peer->last.quarantined == 0)) {
            return false;
        }
    }
    return true;
}

/* A node that has lost its state, or has left without a hand-over, may have used more than its part
 * is now: it had borrowed, or a node was added since. The other quarantined parts may cover that,
 * so none ends early while such usage counts. */
static bool any_usage_is_uncounted(const struct core *core, uint64_t now, uint64_t longest) {
    bool uncounted = any_member_has_unlisted_usage(core);

    for (uint32_t i = 0; i < core->committed.quarantined; i++) {
        uncounted = uncounted || clamped_age_ms(now, core->quota.quarantine[i].uncounted) < longest;
    }
    return uncounted;
}

/* Rules 44, 55, 60. */
uint64_t core_quarantines_ready_to_end(const struct core *core, uint64_t now, uint64_t longest,
                                       uint64_t unstored) {
    const bool decides =
        core_is_coordinator(core, now) && !core->lead.minority && all_support_quarantine_ages(core);
    const bool counted =
        decides && all_holders_reported_quotas(core) && !any_usage_is_uncounted(core, now, longest);
    uint64_t parts = 0;
    bool all = true;

    for (uint32_t i = 0; i < core->committed.quarantined && i < 64; i++) {
        const uint64_t changed = clamped_age_ms(now, core->quota.quarantine[i].changed);
        const bool ends = changed >= longest || (counted && changed >= unstored);
        parts |= ends ? UINT64_C(1) << i : 0;
        all = all && ends;
    }
    return all || decides ? parts : 0;
}
