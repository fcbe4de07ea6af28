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

/* The highest age in milliseconds, about 35 years. */
static const uint64_t for_ever = UINT64_C(1) << 40;

/* A bound is a fraction of each quota, in units of 1 / CORE_WHOLE, or this value. */
enum { NO_BOUND = 0 };

/* Return the time from `since`, which can be before the boot, until now, but at most `for_ever`. */
static uint64_t clamped_age_ms(uint64_t now, int64_t since) {
    return core_min_u64((uint64_t)((int64_t)now - since), for_ever);
}

/* Return true if the accounts have all that was sent with a part. Its `uncounted_at`, the last time
 * at which mail can have been sent without being counted, is then `for_ever` ago. */
static bool all_usage_is_counted(uint64_t now, const struct quarantine *part) {
    return clamped_age_ms(now, part->uncounted_at) == for_ever;
}

static bool some_usage_is_uncounted(uint64_t now, const struct quarantine *part) {
    return clamped_age_ms(now, part->uncounted_at) < for_ever;
}

/* Return the `uncounted_at` for which all_usage_is_counted() is true from now on. */
static int64_t time_for_all_counted(uint64_t now) {
    return (int64_t)now - (int64_t)for_ever;
}

/* Return the index of a node in the quarantines of a configuration, or NOT_FOUND. */
static int find_quarantined_node(const struct core_membership *membership, uint64_t hash) {
    for (uint32_t i = 0; i < membership->quarantined; i++) {
        if (membership->quarantined_hash[i] == hash) {
            return (int)i;
        }
    }
    return NOT_FOUND;
}

/* ---- ages ---- */

void quarantine_start(struct core *core, uint64_t now) {
    for (uint32_t i = 0; i < core->committed.quarantined; i++) {
        core->quota.quarantine[i] = (struct quarantine){
            .changed_at = (int64_t)now, .uncounted_at = (int64_t)now, .bound = NO_BOUND};
    }
    core->quota.rates_read = false;
}

void quarantine_get_ages(const struct core *core, uint64_t now, struct core_quarantine_age *out) {
    for (uint32_t i = 0; i < core->committed.quarantined; i++) {
        const struct quarantine *part = &core->quota.quarantine[i];
        out[i] = (struct core_quarantine_age){.changed = clamped_age_ms(now, part->changed_at),
                                              .uncounted = clamped_age_ms(now, part->uncounted_at),
                                              .bound = part->bound};
    }
}

/* Move *since back if another member reports a higher age.
 * @return true if the difference is more than the delay of messages explains, and so worth storing
 */
static bool merge_quarantine_age(const struct core *core, uint64_t now, int64_t *since,
                                 uint64_t reported_age) {
    const uint64_t known_age = clamped_age_ms(now, *since);
    const uint64_t age = core_min_u64(reported_age, for_ever);

    if (age > known_age) {
        *since = (int64_t)now - (int64_t)age;
    }
    return age > core_add_clock_drift(known_age) + core->timers.session;
}

/* Take over a bound that another member reports, if it is lower. Rule 59: the lowest one wins.
 * @return true if the bound has changed */
static bool merge_quarantine_bound(struct quarantine *part, uint64_t reported_bound) {
    if (reported_bound == NO_BOUND) {
        return false;
    }

    const uint32_t known_bound = part->bound != NO_BOUND ? part->bound : CORE_WHOLE;
    if (reported_bound >= known_bound) {
        return false;
    }
    part->bound = (uint32_t)reported_bound;
    return true;
}

/* Rule 53: the highest age wins, so neither an election nor a restart begins the wait again. */
void quarantine_merge_ages(struct core *core, uint64_t now,
                           const struct core_quarantine_age *ages) {
    for (uint32_t i = 0; i < core->committed.quarantined; i++) {
        struct quarantine *part = &core->quota.quarantine[i];
        const bool new_changed =
            merge_quarantine_age(core, now, &part->changed_at, ages[i].changed);
        const bool new_uncounted =
            merge_quarantine_age(core, now, &part->uncounted_at, ages[i].uncounted);
        const bool new_bound = merge_quarantine_bound(part, ages[i].bound);

        if (new_changed || new_uncounted || new_bound) {
            core->notes_dirty = true;
        }
    }
}

/* ---- the usage of a member that leaves ---- */

/* Return count / limit in CORE_WHOLEths, rounded up, but at most the whole. */
static uint32_t fraction_of_limit(int64_t count, int64_t limit) {
    if (count >= limit) {
        return CORE_WHOLE;
    }
    return (uint32_t)((count * CORE_WHOLE + limit - 1) / limit);
}

/* Return the usage that a holder has reported under this epoch, but cannot list by quota. It is
 * a fraction of each quota, in units of 1 / CORE_WHOLE. */
static uint32_t unlisted_usage_of_member(const struct core *core, const struct peer *peer) {
    if (!peer->holds || peer->lead.rates_epoch != core->committed.epoch) {
        return 0;
    }
    return peer->lead.rates_excess;
}

static bool any_member_has_unlisted_usage(const struct core *core) {
    bool any = false;

    for (int i = 0; i < core->peers; i++) {
        if (!any) {
            any = unlisted_usage_of_member(core, &core->peer[i]) != 0;
        }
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

    if (lead->joined == CORE_JOIN_NO && !lead->at_base_share) {
        return false;
    }
    if (lead->lost_state || member_has_unlisted_quotas(core, peer)) {
        return false;
    }
    return core->committed.quarantined == 0 || member_usage_is_known(core, peer);
}

/* Return the most that the member can have used of a quota; 0: the counter is no quota. */
static int64_t max_quota_usage_of_member(const struct core *core, const struct account *account,
                                         const struct peer *peer) {
    const struct account_entry *entry = account_entry(core, account, peer);
    const bool is_unknown = entry->peer == NULL || peer->lead.joined == CORE_JOIN_NO;

    if (!account->counter->usage_stored) {
        return 0;
    }

    int64_t usage = entry->outstanding;
    if (is_unknown) {
        usage += account->unaccounted;
    }
    return usage;
}

/* Return a limit divided by the number of holders, rounded up. No bound sets aside less. */
static int64_t equal_part_of_limit(const struct core *core, int64_t limit) {
    return (limit + core->rates.committed.count - 1) / core->rates.committed.count;
}

/* Return true if the commit removes this member as dead, and the accounts show all of its usage. */
static bool can_inherit_from(const struct core *core, const struct peer *peer) {
    const bool ceases_to_hold = peer->holds && !peer->pending_holds;

    if (!peer->vouched_dead || !ceases_to_hold || peer->handed_over) {
        return false;
    }
    return accounts_cover_usage_of_member(core, peer);
}

/* Note in each account what this node inherits of a dead member: its usage above an equal part.
 * @return false if there is nothing to inherit */
static bool note_usage_to_inherit(struct core *core, const struct peer *peer) {
    const bool inherits = can_inherit_from(core, peer);
    bool any_excess = false;

    for (uint32_t i = 0; i < core->lead.accounts; i++) {
        const struct account *account = &core->lead.account[i];
        const struct counter *counter = account->counter;
        /* The commit can also raise a limit by an override that ends within the window, so the
         * lower of both limits counts. */
        const int32_t limit = core_min(counter->limit.slots, counter->pending.slots);

        int64_t excess = 0;
        if (inherits) {
            excess =
                max_quota_usage_of_member(core, account, peer) - equal_part_of_limit(core, limit);
        }

        int32_t inherited = 0;
        if (excess > 0) {
            inherited = (int32_t)core_min_u64((uint64_t)excess, CONF_LIMIT_MAX);
            any_excess = true;
        }
        account_entry(core, account, peer)->inherited = inherited;
    }
    return any_excess;
}

/* Return a lower bound on the time since the member last used more than its reserve. */
static uint64_t age_of_borrowed_usage(const struct core *core, uint64_t now,
                                      const struct peer *peer) {
    const int64_t ended = offline_latest_session_end(core, peer);
    const int64_t age = (int64_t)now - ended - (int64_t)core_drain_timeout_ms(core);

    if (age <= 0) {
        return 0;
    }
    return (uint64_t)(age - age / (DRIFT_DIVISOR / 2)); /* less twice the clock drift */
}

static bool inheritance_is_requested(const struct inheritance_from_dead *from_dead) {
    return from_dead->began != 0;
}

/* Return true if the driver is storing the inheritance, and has not yet taken a session for it. */
static bool inheritance_is_awaited(const struct core *core, uint64_t now) {
    const struct inheritance_from_dead *from_dead = &core->quota.from_dead;

    if (!inheritance_is_requested(from_dead) || from_dead->stored) {
        return false;
    }
    return now <= from_dead->began + core->timers.session;
}

/* Ask the driver to add what dead members have borrowed to the usage of this node, if there is any.
 */
static void request_inheritance_from_dead(struct core *core, uint64_t now) {
    struct core_action action = {.type = CORE_INHERIT_FROM_DEAD, .age_ms = CORE_NEVER};

    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        const bool any_noted = note_usage_to_inherit(core, peer);
        if (any_noted) {
            action.age_ms = core_min_u64(action.age_ms, age_of_borrowed_usage(core, now, peer));
        }
    }

    if (action.age_ms != CORE_NEVER && core_push_action(core, action)) {
        core->quota.from_dead.began = now;
    }
}

/* Rule 62: before it removes a dead member, the coordinator inherits and stores what that member
 * has borrowed. If storing takes longer than a session, the commit goes on with a larger bound. */
bool quarantine_await_inheritance(struct core *core, uint64_t now) {
    const struct inheritance_from_dead *from_dead = &core->quota.from_dead;

    if (!inheritance_is_requested(from_dead) && core->holds && core->pending_holds) {
        request_inheritance_from_dead(core, now);
    }
    return inheritance_is_awaited(core, now);
}

uint32_t core_usage_to_inherit(const struct core *core, uint32_t key) {
    const struct account *account = key < core->keys ? core->counter[key].account : NULL;
    uint64_t sum = 0;

    if (account != NULL) {
        for (int i = 0; i < core->peers; i++) {
            sum += (uint64_t)account->entry[i].inherited;
        }
    }
    return (uint32_t)core_min_u64(sum, CONF_LIMIT_MAX);
}

void core_on_dead_members_usage_stored(struct core *core) {
    core->quota.from_dead.stored = inheritance_is_requested(&core->quota.from_dead);
}

/* Rules 59 and 62: the bound is the largest fraction of any quota that the accounts show for the
 * member, apart from what this node has inherited, and at least an equal part. */
uint32_t quarantine_bound_for_leaving_member(const struct core *core, const struct peer *peer) {
    /* A member that was heard after the inheritance may have sent mail that counts for longer. */
    const bool is_inherited =
        core->quota.from_dead.stored && peer->received < core->quota.from_dead.began;
    uint32_t bound =
        fraction_of_limit(1, core->rates.committed.count) + unlisted_usage_of_member(core, peer);

    for (uint32_t i = 0; i < core->lead.accounts; i++) {
        const struct account *account = &core->lead.account[i];
        const int32_t limit = account->counter->limit.slots;

        int64_t usage = max_quota_usage_of_member(core, account, peer);
        if (is_inherited) {
            usage -= account_entry(core, account, peer)->inherited;
        }
        if (usage > equal_part_of_limit(core, limit)) {
            bound = (uint32_t)core_max_u64(bound, fraction_of_limit(usage, limit));
        }
    }

    if (bound >= CORE_WHOLE || !accounts_cover_usage_of_member(core, peer)) {
        return NO_BOUND;
    }
    return bound;
}

/* Return the bound of a part whose node leaves now. A node can leave twice without a hand-over, and
 * then the two bounds add up. The sum is unknown if either is. */
static uint32_t add_usage_bounds(uint64_t now, const struct quarantine *part, uint32_t bound) {
    if (all_usage_is_counted(now, part)) {
        return bound;
    }
    if (part->bound == NO_BOUND || bound == NO_BOUND || part->bound + bound >= CORE_WHOLE) {
        return NO_BOUND;
    }
    return part->bound + bound;
}

/* This node has missed an epoch, so it knows nothing of the part. */
static void forget_usage_of_part(struct quarantine *part, uint64_t now) {
    part->bound = NO_BOUND;
    part->uncounted_at = (int64_t)now;
}

/* The node of this part leaves without a hand-over. The sum of the bounds needs the old
 * `uncounted_at`. */
static void add_uncounted_usage(struct quarantine *part, uint64_t now, const struct peer *peer) {
    part->bound = add_usage_bounds(now, part, peer->leaving_bound);
    part->uncounted_at = (int64_t)now;
}

/* Rule 53: a quarantine keeps its ages across a commit, unless its node leaves with that commit, or
 * this node has missed an epoch. Rules 54 and 59: a node that leaves without a hand-over has
 * uncounted usage, which only its bound limits. */
void quarantine_carry_over_ages(struct core *core, uint64_t now, uint64_t epoch) {
    struct quarantine next[CORE_MEMBERS_MAX];
    const bool is_next_epoch = core->committed.epoch != 0 && epoch == core->committed.epoch + 1;

    for (uint32_t i = 0; i < core->pending.quarantined; i++) {
        const uint64_t hash = core->pending.quarantined_hash[i];
        const int old_index = find_quarantined_node(&core->committed, hash);
        const int peer_index = core_find_peer(core, hash);
        const struct peer *peer = peer_index >= 0 ? &core->peer[peer_index] : NULL;
        const bool leaves = peer != NULL && peer->holds && !peer->pending_holds;

        if (old_index >= 0) {
            next[i] = core->quota.quarantine[old_index];
        } else {
            next[i] = (struct quarantine){.changed_at = (int64_t)now,
                                          .uncounted_at = time_for_all_counted(now),
                                          .bound = NO_BOUND};
        }

        if (!is_next_epoch || leaves) {
            next[i].changed_at = (int64_t)now;
        }
        if (!is_next_epoch) {
            forget_usage_of_part(&next[i], now);
        } else if (leaves && !peer->handed_over) {
            add_uncounted_usage(&next[i], now, peer);
        }
    }

    memcpy(core->quota.quarantine, next, core->pending.quarantined * sizeof *next);
    core->quota.rates_read = false;
    for (int i = 0; i < core->peers; i++) {
        core->peer[i].handed_over = false;
    }
}

/* ---- what the accounts must set aside ---- */

/* Rule 55: the accounts are complete when all holders have reported under this epoch. */
static bool all_holders_reported_quotas(const struct core *core) {
    for (int i = 0; i < core->peers; i++) {
        if (core->peer[i].holds &&
            !member_has_reported_quotas(core, &core->peer[i], CORE_OMITS_WITHIN_BASE_SHARE)) {
            return false;
        }
    }
    return true;
}

/* Return true if the account contains all that the holders count of its quota. Rules 55 and 60:
 * each holder must have reported all of its quotas, or at least have sent its record of this one.
 */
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

/* Rule 53: a part matters only while it is younger than the counter's window. Rules 55 and 59: of a
 * quota, it ceases to matter earlier if all holders have reported, and what was sent with it is
 * either in their counters or has a bound. */
bool quarantine_affects_counter(const struct core *core, uint64_t now,
                                const struct account *account) {
    const struct counter *counter = account->counter;
    const uint64_t window_ms = core_add_clock_drift(local_window_ms(counter));

    for (uint32_t i = 0; i < core->committed.quarantined; i++) {
        const struct quarantine *part = &core->quota.quarantine[i];
        const bool usage_is_bounded =
            counter->usage_stored &&
            (part->bound != NO_BOUND || clamped_age_ms(now, part->uncounted_at) > window_ms);

        if (clamped_age_ms(now, part->changed_at) > window_ms) {
            continue;
        }
        if (!usage_is_bounded || !account_has_all_usage(core, account)) {
            return true;
        }
    }
    return false;
}

/* Rule 59: of each quota, the fraction that a bound names stays in `unaccounted`. Rule 57: so does
 * the fraction that a member with a lost state cannot list.
 *
 * A part with NO_BOUND adds nothing here. While its uncounted usage is in the window,
 * quarantine_affects_counter() is true, and so `unaccounted` is kept instead. */
int64_t quarantine_usage_bound(const struct core *core, uint64_t now, const struct counter *counter,
                               int64_t limit) {
    const uint64_t window_ms = core_add_clock_drift(local_window_ms(counter));
    int64_t sum = 0;

    for (uint32_t i = 0; i < core->committed.quarantined && counter->usage_stored; i++) {
        const struct quarantine *part = &core->quota.quarantine[i];
        if (clamped_age_ms(now, part->uncounted_at) <= window_ms) {
            sum += (limit * part->bound + CORE_WHOLE - 1) / CORE_WHOLE;
        }
    }

    for (int i = 0; i < core->peers && counter->usage_stored; i++) {
        const uint32_t excess = unlisted_usage_of_member(core, &core->peer[i]);
        if (excess != 0) {
            /* The excess is the difference of two base shares, and each of them is rounded. */
            sum += limit * excess / CORE_WHOLE + 2;
        }
    }
    return sum;
}

/* Rule 55: the accounts contain the usage of quarantined parts only if all parts are counted, and
 * all holders have reported. */
bool quarantine_usage_is_accounted(const struct core *core, uint64_t now) {
    for (uint32_t i = 0; i < core->committed.quarantined; i++) {
        if (some_usage_is_uncounted(now, &core->quota.quarantine[i])) {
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

/* Rule 54: the heir is the first member that holds shares both before and after the change. */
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
    const int index = core_find_peer(core, member);

    if (index >= 0) {
        core->peer[index].handed_over = true;
    }
}

/* ---- the end of a quarantine ---- */

/* An excess of 0 would say that all usage is listed. */
enum { SMALLEST_EXCESS = 1 };

/* Note by which fraction of a limit this node's base share among `lost_among`, the holders when it
 * lost its state, can exceed that among the present `holders`. */
static void note_excess_of_lost_state(struct core *core, const struct share_holders *lost_among,
                                      const struct share_holders *holders) {
    const int32_t old_fraction =
        (int32_t)fraction_of_limit(1, share_holders_min_recent_count(lost_among));
    const int32_t new_fraction = CORE_WHOLE / (int32_t)holders->count;
    core->quota.rates_excess = (uint32_t)core_max(old_fraction - new_fraction, SMALLEST_EXCESS);

    /* If parts were quarantined, it may have inherited usage that it never reported. */
    if (share_holders_min_recent_count(lost_among) < lost_among->count) {
        core->quota.rates_excess = CORE_WHOLE;
    }
}

/* Rule 57: a node that has lost its state cannot list the quotas whose usage it only assumes. If
 * its base shares have fallen since, it reports the difference as a fraction of a limit. */
void core_report_quotas_read(struct core *core, const struct share_holders *lost_among,
                             enum core_omits omits) {
    const struct share_holders *holders = &core->rates.committed;

    core->quota.rates_excess = 0;
    if (lost_among != NULL && !share_holders_keep_base_shares(lost_among, holders)) {
        note_excess_of_lost_state(core, lost_among, holders);
    }

    core->quota.rates_read = true;
    core->quota.rates_assumed = lost_among != NULL;
    core->quota.rates_omits = omits;
    reset_leave_acknowledgement(core);
    local_resend_records(core);
}

/* Return true if all other members send the ages of quarantines under this epoch. A member of an
 * earlier version does not. It ends all quarantines together, and cannot merge a list that ends
 * only some. */
static bool all_support_quarantine_ages(const struct core *core) {
    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        if (!peer->committed || peer->hash == core->self) {
            continue;
        }
        if (peer->last.epoch != core->committed.epoch || peer->last.quarantined == 0) {
            return false;
        }
    }
    return true;
}

/* Return true if usage that is in no counter can still be within the longest window. A node that
 * has lost its state, or has left without a hand-over, may have used more than its present part,
 * because it had borrowed or a node was added since. The other quarantined parts may cover that
 * usage, so none of them ends early meanwhile. */
static bool any_usage_is_uncounted(const struct core *core, uint64_t now, uint64_t longest) {
    bool uncounted = any_member_has_unlisted_usage(core);

    for (uint32_t i = 0; i < core->committed.quarantined; i++) {
        if (!uncounted) {
            uncounted = clamped_age_ms(now, core->quota.quarantine[i].uncounted_at) < longest;
        }
    }
    return uncounted;
}

/* Rule 44: a quarantine ends after the longest window. Rules 55 and 60: if all holders have
 * reported and all usage is counted, it only has to outlast the rate limits that are no quotas. */
uint64_t core_quarantines_ready_to_end(const struct core *core, uint64_t now, uint64_t longest,
                                       uint64_t unstored) {
    const bool may_end_singly =
        core_is_coordinator(core, now) && !core->lead.minority && all_support_quarantine_ages(core);
    const bool may_end_early = may_end_singly && all_holders_reported_quotas(core) &&
                               !any_usage_is_uncounted(core, now, longest);
    uint64_t ready = 0;
    bool all_are_ready = true;

    for (uint32_t i = 0; i < core->committed.quarantined && i < MASK_BITS; i++) {
        const uint64_t age = clamped_age_ms(now, core->quota.quarantine[i].changed_at);
        if (age >= longest || (may_end_early && age >= unstored)) {
            ready |= UINT64_C(1) << i;
        } else {
            all_are_ready = false;
        }
    }
    if (!all_are_ready && !may_end_singly) {
        return 0;
    }
    return ready;
}
