/* SPDX-License-Identifier: MIT */
/* This node's side of a configuration change, which is a two-phase commit: a file is proposed,
 * promised by all members, and then committed. */
#include "bridge/core/internal.h"

/* ---- the two configurations of this node ---- */

static bool membership_is_valid(const struct core_membership *m) {
    if (m->quarantined > CORE_MEMBERS_MAX || m->digest == 0 || m->reserve_percent > 100 ||
        m->members == 0 || m->members > CORE_MEMBERS_MAX) {
        return false;
    }
    for (uint32_t i = 0; i < m->members; i++) {
        const struct core_member *member = &m->member[i];
        if (member->hash == 0 || core_find_member(m, member->hash) != member) {
            return false; /* without a name, or with that of another one */
        }
    }
    return true;
}

/* Return true for a member that is no witness. */
static bool member_holds_shares(const struct core_membership *membership, uint64_t hash) {
    const struct core_member *member = core_find_member(membership, hash);
    return member != NULL && !member->witness;
}

static void fill_share_holders(struct share_holders *allocation,
                               const struct core_membership *membership, bool rates) {
    *allocation = (struct share_holders){.reserve_percent = membership->reserve_percent};
    for (uint32_t i = 0; i < membership->members; i++) {
        if (!membership->member[i].witness) {
            allocation->hash[allocation->count++] = membership->member[i].hash;
        }
    }
    share_holders_mark_quarantined(allocation, membership->quarantined_hash,
                                   rates ? membership->quarantined : 0);
}

static void fill_holders_of_both_configs(struct core *core, struct division *parts, bool rates) {
    fill_share_holders(&parts->committed, &core->committed, rates);
    fill_share_holders(&parts->pending,
                       core->pending.members != 0 ? &core->pending : &core->committed, rates);
    parts->change = !share_holders_equal(&parts->committed, &parts->pending);
    parts->present = parts->pending;
    core->change.partial = false;
    for (uint32_t i = 0; i < core->pending.members; i++) {
        if (core->pending.member[i].absent) {
            core->change.partial = true;
            share_holders_remove(&parts->present, core->pending.member[i].hash);
        }
    }
}

/* Count the members of both configurations. */
static uint32_t count_members_of_both_configs(const struct core_membership *a,
                                              const struct core_membership *b) {
    uint32_t count = a->members;
    for (uint32_t i = 0; i < b->members; i++) {
        count += core_has_member(a, b->member[i].hash) ? 0 : 1;
    }
    return count;
}

/* Note which configurations have a peer. Forget it if none has. */
static void update_peer_membership(const struct core *core, struct peer *peer) {
    const struct core_member *member = core_find_member(&core->committed, peer->hash);
    ptrdiff_t at = member != NULL ? member - core->committed.member : 64;

    peer->bit = at < 64 ? (uint64_t)1 << at : 0;
    peer->committed = member != NULL;
    member = core_find_member(&core->pending, peer->hash);
    peer->pending = member != NULL;
    peer->absent = member != NULL && member->absent;
    peer->holds = member_holds_shares(&core->committed, peer->hash);
    peer->pending_holds = member_holds_shares(&core->pending, peer->hash);
    if (!peer->committed && !peer->pending) {
        *peer = (struct peer){.hash = 0};
    }
}

/* Add the members of a configuration to the peers. There is room for those of both. */
static void add_peers_of_config(struct core *core, const struct core_membership *membership) {
    int at = 0;

    for (uint32_t i = 0; i < membership->members; i++) {
        if (core_find_peer(core, membership->member[i].hash) < 0) {
            while (core->peer[at].hash != 0) {
                at++;
            }
            core->peer[at].hash = membership->member[i].hash;
            update_peer_membership(core, &core->peer[at]);
            core->peers = at >= core->peers ? at + 1 : core->peers;
        }
    }
}

/* Update everything that depends on the two configurations. Rule 21. */
static void recompute_from_configs(struct core *core, uint64_t now) {
    fill_holders_of_both_configs(core, &core->slots, false);
    fill_holders_of_both_configs(core, &core->rates, true);
    for (int i = 0; i < core->peers; i++) {
        update_peer_membership(core, &core->peer[i]);
    }
    add_peers_of_config(core, &core->committed);
    add_peers_of_config(core, &core->pending);
    core->holds = member_holds_shares(&core->committed, core->self);
    core->pending_holds = member_holds_shares(&core->pending, core->self);
    local_resend_records(core); /* records under the old ones count no more */
    for (uint32_t key = 0; key < core->keys; key++) {
        struct counter *counter = &core->counter[key];
        if (counter->defined) {
            local_compute_base_shares(core, counter);
            local_update_polled_counter_set(core, now, counter);
        }
    }
}

void config_init_from_options(struct core *core, const struct core_options *options, uint64_t now) {
    core->committed = options->committed;
    core->pending = options->pending;
    core->change.promised = options->promised;
    if (!core->change.promised && core->pending.members != 0) {
        core->pending.epoch = core->committed.epoch + 1;
    }
    core->change.raised_at = core->persistent.raised != 0 ? now : 0;
    core->quota.lost_state = options->lost_state;
    recompute_from_configs(core, now);
    quarantine_start(core, now);
    notes_restore(core, now, options->notes);
}

bool config_options_are_valid(const struct core_options *options) {
    const struct core_membership *committed = &options->committed, *pending = &options->pending;

    if (committed->epoch == 0 ? committed->members != 0 || pending->members == 0
                              : !membership_is_valid(committed)) {
        return false;
    }
    if (pending->members == 0) {
        return !options->promised;
    }
    return membership_is_valid(pending) &&
           count_members_of_both_configs(committed, pending) <= CORE_MEMBERS_MAX &&
           (!options->promised || pending->epoch > committed->epoch);
}

/* End the session of this node. Until the next admission, it has at most its reserve. Rule 21. */
static void end_session(struct core *core, uint64_t now) {
    if (core->persistent.session_end > now) {
        core->persistent.session_end = now;
        core->member.scan = SCAN_NEEDED;
    }
    core->member.admitting = false;
    core->persistent.session.number = 0;
    core->persistent_dirty = true;
    /* An admission under way would return what the node has just given up. Its session cannot be
     * compared with the old one, so accept only answers to later joins. */
    core->member.joins_from = core->member.sequence + 1;
}

/* End the session, and step down. */
static void fall_back_to_reserve(struct core *core, uint64_t now) {
    coordinator_step_down(core);
    end_session(core, now);
}

bool pending_config_removes(const struct core *core, uint64_t hash) {
    return core->pending.members != 0 && !core_has_member(&core->pending, hash);
}

/* ---- proposals ---- */

/* Return true if others have committed this file after the promise of this node. */
static bool promise_is_superseded(const struct core *core, uint64_t digest) {
    return core->change.foreign.epoch >= core->pending.epoch &&
           core->change.foreign.digest == digest;
}

enum core_config_result core_config_check(const struct core *core,
                                          const struct core_membership *config) {
    if (!membership_is_valid(config)) {
        return CORE_CONFIG_BAD;
    }
    if (core->pending.members != 0 && core->pending.digest == config->digest) {
        return CORE_CONFIG_SAME;
    }
    bool bound = core->change.promised || core->change.promising || core->change.overtaken;
    if (bound && !promise_is_superseded(core, config->digest)) {
        return CORE_CONFIG_PROMISED;
    }
    if (core->committed.epoch != 0 && core->committed.digest == config->digest) {
        return core->pending.members == 0 ? CORE_CONFIG_SAME : CORE_CONFIG_WITHDRAWN;
    }
    uint32_t both = count_members_of_both_configs(&core->committed, config);
    /* Without a common member, new nodes would not learn that a cluster exists, and would found
     * another one. */
    bool apart = core->committed.epoch != 0 && both == core->committed.members + config->members;
    return both <= CORE_MEMBERS_MAX && !apart ? CORE_CONFIG_PROPOSED : CORE_CONFIG_BAD;
}

/* The caps go down now. The last readings may be old, so count the old cap as used. */
static void invalidate_usage_readings(struct core *core, uint64_t now) {
    for (uint32_t key = 0; key < core->keys; key++) {
        struct counter *counter = &core->counter[key];
        if (counter->defined) {
            counter->in_use = core_max(counter->in_use, local_slot_cap(core, now, counter));
        }
    }
}

/* A proposal is replaced. Slots above its caps can be left from before it. Counters that are
 * watched were read since. */
static void invalidate_unwatched_readings(struct core *core) {
    for (uint32_t key = 0; key < core->keys; key++) {
        struct counter *counter = &core->counter[key];
        counter->in_use = core_max(counter->in_use, counter->watch == 0 ? counter->base_share : 0);
    }
}

/* Read all counters that are reported. Others are read before they are reported. */
static void reread_reported_counters(struct core *core) {
    for (uint32_t key = 0; key < core->keys; key++) {
        struct counter *counter = &core->counter[key];
        if (counter->watch != 0) {
            local_request_usage_reading(core, counter);
        } else {
            counter->in_use = counter->last_read;
        }
    }
}

/* ---- replacing a proposal within a session ----
 *
 * The coordinator counts this node with what the old proposal allows, and others may have the rest.
 * So first store that as the share. Then no cap rises when the proposal is replaced.
 */

/* Rule 21. */
void core_config_freeze_shares(struct core *core, uint64_t now,
                               const struct core_membership *config) {
    enum core_config_result result = core_config_check(core, config);
    bool replaces = result == CORE_CONFIG_PROPOSED || result == CORE_CONFIG_WITHDRAWN;

    /* An earlier bridge may have reported counters that are not watched here. */
    core->change.held = replaces && core->pending.members != 0 && core->change.proposed_from != 0 &&
                        core->member.applying == 0 && core_in_session(core, now);
    for (uint32_t i = 0; core->change.held && i < core->watched_count; i++) {
        struct counter *counter = &core->counter[core->watched[i]];
        int32_t cap = local_slot_cap(core, now, counter);
        if (cap < counter->share) {
            /* Workers can use all of a stored share, also of a rate limit with unknown events
             * (42). */
            core->change.held = local_usable_slots(core, now, counter) == cap;
            if (core->change.held) {
                local_set_share(core, counter, cap, local_last_grant(core, counter), 0);
            }
        }
    }
    if (core->change.held) {
        invalidate_usage_readings(core, now); /* while the caps are those of the old proposal */
    }
}

/* Return true if core_config_freeze_shares() has stored all shares. */
static bool shares_are_frozen(const struct core *core, uint64_t now) {
    return core->change.held && core->member.applying == 0 && core_in_session(core, now);
}

/* Rules 21, 25. */
enum core_config_result config_propose(struct core *core, uint64_t now,
                                       const struct core_membership *config) {
    enum core_config_result result = core_config_check(core, config);

    if (result != CORE_CONFIG_PROPOSED && result != CORE_CONFIG_WITHDRAWN) {
        return result;
    }
    if (!shares_are_frozen(core, now)) {
        if (core->pending.members != 0) {
            fall_back_to_reserve(core, now); /* the cap of this node may rise */
        }
        invalidate_usage_readings(core, now);
    }
    core->change.held = false;
    if (core->pending.members != 0) {
        invalidate_unwatched_readings(core);
    }
    /* Others count this node with what it has promised, or with what they have committed since.
     * This file is the latter. A third one might allow more than both. */
    core->change.overtaken = core->change.promised || core->change.overtaken;
    core->change.promised = core->change.promising = core->change.fits = false;
    if (result == CORE_CONFIG_WITHDRAWN) {
        memset(&core->pending, 0, sizeof core->pending);
    } else {
        core->pending = *config;
        core->pending.epoch = core->committed.epoch + 1;
    }
    /* Only answers to later heartbeats refer to this proposal. */
    core->change.proposed_from = core->member.sequence + 1;
    core->member.scan = SCAN_NEEDED; /* earlier readings may be too low */
    recompute_from_configs(core, now);
    reread_reported_counters(core);
    schedule_heartbeat_soon(core, now);
    return result;
}

/* ---- promises ---- */

/* A member that leaves while its part of the rate limits is quarantined changes no base share, so
 * its proposal lowers no cap. But it must send nothing after the commit, of which it may learn
 * late.
 * @return true: it has no share left. Rule 44. */
static bool give_up_rate_limit_shares(struct core *core) {
    bool done = true;

    for (uint32_t i = 0; i < core->watched_count; i++) {
        struct counter *counter = &core->counter[core->watched[i]];
        if (local_departure_keeps_rate_limit(core, counter) &&
            (counter->share > 0 || counter->applying)) {
            local_set_share(core, counter, 0, local_last_grant(core, counter), 0);
            done = false;
        }
    }
    return done;
}

void config_promise(struct core *core, uint64_t epoch, uint64_t digest) {
    if (core->change.promised || core->change.promising || core->pending.members == 0 ||
        core->pending.digest != digest || epoch <= core->committed.epoch ||
        !give_up_rate_limit_shares(core)) {
        return;
    }
    if (core_push_action(
            core, (struct core_action){.type = CORE_PROMISE, .commit = {epoch, digest, true}})) {
        core->pending.epoch = epoch;
        core->change.promising = true;
    }
}

void config_note_raise_before_commit(struct core *core, uint64_t now, uint64_t digest) {
    core->change.raised_at = digest != 0 ? now : core->change.raised_at;
    core->persistent_dirty = core->persistent_dirty || core->persistent.raised != digest;
    core->persistent.raised = digest;
}

/* ---- commits ---- */

/* Let the driver commit a configuration. Promises of earlier epochs are kept or obsolete. A dead
 * member can return under the next configuration, as a new node. @return false: not possible now
 * Rule 27. */
static bool request_commit_from_driver(struct core *core, uint64_t epoch,
                                       const struct core_membership *config) {
    bool member = core_has_member(config, core->self);

    if (!core_push_action(core, (struct core_action){.type = CORE_COMMIT,
                                                     .commit = {epoch, config->digest, member}})) {
        return false;
    }
    core->change.promised = core->change.overtaken = false;
    memset(&core->change.foreign, 0, sizeof core->change.foreign);
    for (int i = 0; i < core->peers; i++) {
        core->peer[i].vouched_dead = false;
        core->peer[i].vouch_until = 0;
    }
    return true;
}

/* Follow the segment. At a commit, all counters that change start again from their base shares. So
 * do counters without a record in the segment if their limit rises. Rule 23. */
static void drop_records_of_changed_limits(struct core *core) {
    for (uint32_t i = 0; i < core->watched_count; i++) {
        struct counter *counter = &core->counter[core->watched[i]];
        bool absent = counter->record != RECORD_STORED;
        if (local_rate_change_keeps_shares(core, counter)) {
            counter->share = absent ? counter->pending_base_share
                                    : core_min(counter->share, counter->pending_base_share);
        } else if (local_limit_changes(core, counter)) {
            counter->record = RECORD_NONE;
        } else if (absent) {
            counter->share = core_max(counter->share, counter->pending_base_share);
        }
    }
}

/* Rule 24. */
bool config_commit(struct core *core, uint64_t now, uint64_t epoch) {
    if (core->member.applying != 0 || core->change.promising) {
        return false; /* others will repeat it */
    }
    if (!member_holds_shares(&core->pending, core->self)) {
        /* The next configuration may bring this node back, and then counts it without a session.
         * Store that first, because the bridge can be killed after any action. */
        end_session(core, now);
        core_persist_state_if_dirty(core);
    }
    if (!request_commit_from_driver(core, epoch, &core->pending)) {
        return false;
    }
    drop_records_of_changed_limits(core);
    quarantine_carry_over_ages(core, now, epoch);
    notes_forget_leaving_holders(core);
    notes_reset_for_new_epoch(core);
    core->committed = core->pending;
    core->committed.epoch = epoch;
    memset(&core->pending, 0, sizeof core->pending);
    core->change.fits = false;
    config_note_raise_before_commit(core, now, 0);
    core->member.gone = core->member.gone_before = 0;
    for (uint32_t key = 0; key < core->keys; key++) {
        core->counter[key].limit = core->counter[key].pending;
    }
    recompute_from_configs(core, now);
    core->member.scan = SCAN_NEEDED; /* the last one has omitted what is within the old reserves */
    reset_leave_acknowledgement(core); /* the new epoch needs its report (55) */
    schedule_heartbeat_soon(core, now);
    return true;
}

/* ---- commits of others ---- */

/* Others have committed a configuration that is not loaded here. So this node cannot know its
 * share. Rule 25. */
static void record_commit_of_unknown_config(struct core *core, uint64_t now, uint64_t from,
                                            uint64_t epoch, uint64_t digest) {
    if (epoch < core->change.foreign.epoch ||
        (core->change.foreign.epoch == epoch && core->change.foreign.digest == digest)) {
        return;
    }
    core->change.foreign.epoch = epoch;
    core->change.foreign.digest = digest;
    fall_back_to_reserve(core, now);
    core_push_action(
        core, (struct core_action){.type = CORE_FOREIGN_CONFIG, .config = {from, epoch, digest}});
}

/* Adopt a later epoch of the committed content. The stored epoch was lost, or is old. */
static void adopt_later_epoch(struct core *core, uint64_t now, uint64_t epoch) {
    if (request_commit_from_driver(core, epoch, &core->committed)) {
        core->committed.epoch = epoch;
        core->pending.epoch = core->pending.members != 0 ? epoch + 1 : 0;
        quarantine_start(core, now);
        notes_reset_for_new_epoch(core);
        local_resend_records(core);
    }
}

/* Rules 25, 26. */
void config_accept_peer_commit(struct core *core, uint64_t now, uint64_t from, uint64_t epoch,
                               uint64_t digest, bool proven) {
    if (epoch <= core->committed.epoch || core->change.promising) {
        return;
    }
    /* A promised configuration can be accepted from any member, however late: without this promise,
     * nothing later was committed. Others need a recent proof. */
    bool kept = core->change.promised && epoch == core->pending.epoch;
    /* It is also safe to accept that this node was removed. */
    bool removed = !core_has_member(&core->pending, core->self);
    if (core->pending.members != 0 && core->pending.digest == digest) {
        if ((kept || proven || removed) && config_commit(core, now, epoch)) {
            coordinator_step_down(core); /* its accounts belong to the old configuration */
        }
    } else if (core->committed.epoch != 0 && core->committed.digest == digest) {
        if (proven || !core->change.promised) {
            adopt_later_epoch(core, now, epoch);
        }
    } else if (core->committed.epoch == 0) {
        coordinator_step_down(core); /* a cluster exists, so this node founds none */
        /* A promise to found a cluster is void if a member has committed something else. That
         * member did not promise it, so it was never committed. Another file can be loaded. */
        if (core->change.promised && epoch >= core->pending.epoch) {
            core->change.promised = false;
            record_commit_of_unknown_config(core, now, from, epoch, digest);
        }
    } else {
        record_commit_of_unknown_config(core, now, from, epoch, digest);
    }
}

/* ---- status ---- */

struct core_config_state core_config_state(const struct core *core) {
    return (struct core_config_state){
        .committed = core->committed.epoch,
        .committed_digest = core->committed.digest,
        .pending_digest = core->pending.digest,
        .promised = core->change.promised ? core->pending.epoch : 0,
        .overtaken = core->change.overtaken,
        .fits = core->change.fits,
        .raised = core->pending.members != 0 && core->persistent.raised == core->pending.digest,
        .foreign = core->change.foreign.epoch,
        .foreign_digest = core->change.foreign.digest,
    };
}
