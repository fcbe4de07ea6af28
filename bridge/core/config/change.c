/* SPDX-License-Identifier: MIT */
/*
 * This node's side of a configuration change. Members compute their base shares from their own
 * files, so a change needs a two-phase commit:
 * - Proposed: the node has loaded a changed file, which is now *pending*. Workers obey the lower
 *   caps of both files. The proposal can still be replaced or withdrawn.
 * - Promised: all members have the same proposal, and this node has stored it irrevocably.
 * - Committed: all have promised, and fit the new limits. The file gets the next *epoch* number.
 *
 * A node can also learn from a message that others have committed. If it has not loaded that
 * file, the configuration is *foreign*, and the node keeps to its reserve. A node with epoch 0
 * is new, and has only a proposal.
 *
 * The stage is in core->pending and in two flags of core->change, of which at most one is set:
 *
 *     stage      mark             leads to           by
 *     none       no `pending`     proposed           replace_pending_config()
 *     proposed   neither flag     proposed, or none  replace_pending_config()
 *                                 promising          begin_storing_promise()
 *                                 none               config_commit(), after a commit of others
 *     promising  `promising`      promised           core_on_promise_stored() in entry.c
 *                                 proposed           the same, if the driver could not store it
 *     promised   `promised`       none               config_commit()
 *                                 proposed           void_promise(), release_promise()
 *
 * Rule 25: the file of a foreign commit can replace even a promise. The proposal is then
 * `overtaken`: until the next commit, it is as irrevocable as the promise was.
 *
 * "Rule N" refers to docs/internals/protocol-rules.md.
 */
#include "bridge/core/internal.h"

/* ---- the stages of a change ---- */

static bool has_pending_config(const struct core *core) {
    return core->pending.members != 0;
}

static bool pending_config_is(const struct core *core, uint64_t digest) {
    return has_pending_config(core) && core->pending.digest == digest;
}

static bool is_promised_or_promising(const struct core *core) {
    return core->change.promised || core->change.promising;
}

static bool pending_config_is_irrevocable(const struct core *core) {
    return is_promised_or_promising(core) || core->change.overtaken;
}

/* Make a file the proposal, or withdraw the proposal if `result` says so.
 *
 * After a promise, the others count this node with the promised file, or with the one that they
 * have committed since. That is this file. No third one may follow, as it might allow more. */
static void replace_pending_config(struct core *core, const struct core_membership *config,
                                   enum core_config_result result) {
    core->change.overtaken = core->change.promised || core->change.overtaken;
    core->change.fits = false;
    core->change.promising = false;
    core->change.promised = false;

    if (result == CORE_CONFIG_WITHDRAWN) {
        memset(&core->pending, 0, sizeof core->pending);
    } else {
        core->pending = *config;
        core->pending.epoch = core->committed.epoch + 1;
    }

    /* Only answers to later heartbeats refer to this proposal. */
    core->change.proposed_from = core->member.sequence + 1;
}

static void begin_storing_promise(struct core *core, uint64_t epoch) {
    core->pending.epoch = epoch;
    core->change.promising = true;
}

/* The promised configuration can never be committed, so another file can be loaded. */
static void void_promise(struct core *core) {
    core->change.promised = false;
}

/* Any commit of this node fulfils or voids its promise, and ends a foreign configuration. */
static void release_promise(struct core *core) {
    core->change.overtaken = false;
    core->change.promised = false;
    memset(&core->change.foreign, 0, sizeof core->change.foreign);
}

static void make_pending_config_committed(struct core *core, uint64_t epoch) {
    core->committed = core->pending;
    core->committed.epoch = epoch;
    memset(&core->pending, 0, sizeof core->pending);
    core->change.fits = false;
}

/* ---- the session ---- */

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

bool config_pending_removes(const struct core *core, uint64_t hash) {
    return has_pending_config(core) && !core_has_member(&core->pending, hash);
}

/* ---- proposals ---- */

/* Return true if others have committed the file with this digest, at the epoch that this node
 * has promised or a later one. */
static bool promise_is_superseded(const struct core *core, uint64_t digest) {
    return core->change.foreign.epoch >= core->pending.epoch &&
           core->change.foreign.digest == digest;
}

enum core_config_result core_config_check(const struct core *core,
                                          const struct core_membership *config) {
    if (!config_membership_is_valid(config)) {
        return CORE_CONFIG_BAD;
    }
    if (has_pending_config(core) && core->pending.digest == config->digest) {
        return CORE_CONFIG_SAME;
    }

    if (pending_config_is_irrevocable(core) && !promise_is_superseded(core, config->digest)) {
        return CORE_CONFIG_PROMISED;
    }
    if (core->committed.epoch != 0 && core->committed.digest == config->digest) {
        return core->pending.members == 0 ? CORE_CONFIG_SAME : CORE_CONFIG_WITHDRAWN;
    }

    uint32_t all_members = config_count_members_of_both(&core->committed, config);
    /* Without a common member, new nodes would not learn that a cluster exists, and would found
     * another one. */
    bool is_disjoint =
        core->committed.epoch != 0 && all_members == core->committed.members + config->members;
    return all_members <= CORE_MEMBERS_MAX && !is_disjoint ? CORE_CONFIG_PROPOSED : CORE_CONFIG_BAD;
}

/* ---- usage while the caps change ----
 *
 * counter->in_use is normally the last reading, `last_read`. A proposal makes readings unreliable,
 * so config_propose() goes through these steps, in this order:
 *
 *     1. While the old caps apply, raise `in_use` to what workers can have taken since the reading.
 *     2. Replace the proposal. config_recompute() decides from `in_use` which counters are watched.
 *     3. The watched ones keep that bound until their next reading. The others drop it.
 */

/* Step 1: count each old cap as in use. */
static void assume_caps_in_use(struct core *core, uint64_t now) {
    for (uint32_t key = 0; key < core->keys; key++) {
        struct counter *counter = &core->counter[key];
        if (counter->defined) {
            counter->in_use = core_max(counter->in_use, local_slot_cap(core, now, counter));
        }
    }
}

/* Step 1, if a proposal is replaced. Slots above its caps can still be in use from before it,
 * and only the watched counters have been read since. So count the base share of the others. */
static void assume_unwatched_base_shares_in_use(struct core *core) {
    for (uint32_t key = 0; key < core->keys; key++) {
        struct counter *counter = &core->counter[key];
        const int32_t may_be_in_use = counter->watch == 0 ? counter->base_share : 0;

        counter->in_use = core_max(counter->in_use, may_be_in_use);
    }
}

/* Step 3: ask for new readings of the watched counters. The others return to their last readings,
 * because they are read again before they are reported. */
static void reread_watched_counters(struct core *core) {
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
 *
 * change.shares_frozen says that this has succeeded. It also makes the node ignore grants, until
 * config_propose() clears it, or core_tick() if no proposal follows. If a counter cannot be frozen,
 * the shares that were stored before it stay; they are only the caps that applied anyway.
 */

/* Return true if this node can store its lowered caps as shares, and so keep its session. */
static bool can_freeze_shares(const struct core *core, uint64_t now) {
    /* If an earlier bridge made the proposal, it may have reported counters that this one does not
     * watch. */
    if (!has_pending_config(core) || core->change.proposed_from == 0) {
        return false;
    }
    return core->member.applying == 0 && core_in_session(core, now);
}

/* Store the cap of a counter as its share, if the proposal has lowered it. If that is not possible,
 * clear change.shares_frozen. */
static void freeze_share(struct core *core, uint64_t now, struct counter *counter) {
    const int32_t cap = local_slot_cap(core, now, counter);
    if (cap >= counter->share) {
        return;
    }

    /* Workers can use all of a stored share. So storing it would lift the restriction that rule 42
     * puts on a rate limit with unknown events. */
    const bool can_store = local_usable_slots(core, now, counter) == cap;
    core->change.shares_frozen = can_store;
    if (can_store) {
        local_set_share(core, counter, cap, local_last_grant(core, counter), /* assumed = */ 0);
    }
}

/* Freeze the watched counters, up to the first that fails.
 * @return true if all are frozen */
static bool freeze_watched_shares(struct core *core, uint64_t now) {
    for (uint32_t i = 0; core->change.shares_frozen && i < core->watched_count; i++) {
        freeze_share(core, now, &core->counter[core->watched[i]]);
    }
    return core->change.shares_frozen;
}

/* Rule 21: before a proposal is replaced, each cap that it has lowered becomes the share. If that
 * is not possible, config_propose() ends the session instead. */
void core_config_freeze_shares(struct core *core, uint64_t now,
                               const struct core_membership *config) {
    const enum core_config_result result = core_config_check(core, config);
    const bool replaces = result == CORE_CONFIG_PROPOSED || result == CORE_CONFIG_WITHDRAWN;

    core->change.shares_frozen = replaces && can_freeze_shares(core, now);
    const bool all_frozen = freeze_watched_shares(core, now);
    if (all_frozen) {
        assume_caps_in_use(core, now); /* while the caps are those of the old proposal */
    }
}

/* Return true if core_config_freeze_shares() has stored all shares. */
static bool shares_are_frozen(const struct core *core, uint64_t now) {
    return core->change.shares_frozen && core->member.applying == 0 && core_in_session(core, now);
}

/* Leave the present caps safely: end the session unless the shares are frozen, and count what can
 * be in use under those caps (step 1). core_config_freeze_shares() has counted the frozen ones. */
static void leave_present_caps(struct core *core, uint64_t now) {
    if (!shares_are_frozen(core, now)) {
        if (has_pending_config(core)) {
            fall_back_to_reserve(core, now); /* the cap of this node may rise */
        }
        assume_caps_in_use(core, now);
    }
    core->change.shares_frozen = false;

    if (has_pending_config(core)) {
        assume_unwatched_base_shares_in_use(core);
    }
}

/* Rule 21: replacing or withdrawing a proposal must not raise a cap, because others may have got
 * the slots that it had freed. Rule 25: a promise is given up only for a file that others have
 * committed. */
enum core_config_result config_propose(struct core *core, uint64_t now,
                                       const struct core_membership *config) {
    enum core_config_result result = core_config_check(core, config);

    if (result != CORE_CONFIG_PROPOSED && result != CORE_CONFIG_WITHDRAWN) {
        return result;
    }

    leave_present_caps(core, now);
    replace_pending_config(core, config, result);
    core->member.scan = SCAN_NEEDED; /* earlier readings may be too low */
    config_recompute(core, now);
    reread_watched_counters(core);
    schedule_heartbeat_soon(core, now);
    return result;
}

/* ---- promises ---- */

/* Rule 44: a member that leaves while its part of the rate limits is quarantined changes no base
 * share, so its proposal lowers no cap. But it must send nothing after the commit, of which it may
 * learn late. So it sets these shares to 0 before it promises.
 * @return true if it has no such share left */
static bool give_up_rate_limit_shares(struct core *core) {
    bool done = true;

    for (uint32_t i = 0; i < core->watched_count; i++) {
        struct counter *counter = &core->counter[core->watched[i]];
        if (local_departure_keeps_rate_limit(core, counter) &&
            (counter->share > 0 || counter->applying)) {
            local_set_share(core, counter, /* share = */ 0, local_last_grant(core, counter),
                            /* assumed = */ 0);
            done = false;
        }
    }
    return done;
}

void config_promise(struct core *core, uint64_t epoch, uint64_t digest) {
    if (is_promised_or_promising(core)) {
        return;
    }
    if (!pending_config_is(core, digest) || epoch <= core->committed.epoch) {
        return;
    }

    const bool is_ready = give_up_rate_limit_shares(core);
    if (!is_ready) {
        return; /* the coordinator repeats its announcement */
    }

    if (core_push_action(core, (struct core_action){
                                   .type = CORE_PROMISE,
                                   .commit = {.epoch = epoch, .digest = digest, .member = true}})) {
        begin_storing_promise(core, epoch);
    }
}

void config_note_raise_before_commit(struct core *core, uint64_t now, uint64_t digest) {
    if (digest != 0) {
        core->change.raised_at = now;
    }
    if (core->persistent.raised != digest) {
        core->persistent_dirty = true;
    }
    core->persistent.raised = digest;
}

/* ---- commits ---- */

/* Rule 27: a commit ends all declarations of death, so that a dead member can return as a new node.
 */
static void forget_declarations_of_death(struct core *core) {
    for (int i = 0; i < core->peers; i++) {
        core->peer[i].vouched_dead = false;
        core->peer[i].vouch_until = 0;
    }
}

/* Let the driver commit a configuration.
 * @return false if that is not possible now */
static bool request_commit_from_driver(struct core *core, uint64_t epoch,
                                       const struct core_membership *config) {
    bool stays_member = core_has_member(config, core->self);

    if (!core_push_action(core, (struct core_action){.type = CORE_COMMIT,
                                                     .commit = {.epoch = epoch,
                                                                .digest = config->digest,
                                                                .member = stays_member}})) {
        return false;
    }

    release_promise(core);
    forget_declarations_of_death(core);
    return true;
}

/* Do to the shares what the segment does at a commit. Rule 23: counters that change start again
 * from their base shares, and so do those without a record in the segment if their limit rises. */
static void drop_records_of_changed_limits(struct core *core) {
    for (uint32_t i = 0; i < core->watched_count; i++) {
        struct counter *counter = &core->counter[core->watched[i]];
        const bool is_stored = counter->record == RECORD_STORED;

        if (local_rate_change_keeps_shares(core, counter)) {
            /* Rule 43: of a rate limit, a member keeps its share up to its new base share. */
            counter->share = is_stored ? core_min(counter->share, counter->pending_base_share)
                                       : counter->pending_base_share;
        } else if (local_limit_changes(core, counter)) {
            counter->record = RECORD_NONE;
        } else if (!is_stored) {
            counter->share = core_max(counter->share, counter->pending_base_share);
        }
    }
}

/* Forget the higher limits that were used before the commit, and the members that were named as
 * gone for their sake (rule 48). */
static void forget_raise_before_commit(struct core *core, uint64_t now) {
    config_note_raise_before_commit(core, now, /* digest = */ 0);
    core->member.gone_before = 0;
    core->member.gone = 0;
}

static void commit_limits_of_counters(struct core *core) {
    for (uint32_t key = 0; key < core->keys; key++) {
        core->counter[key].limit = core->counter[key].pending;
    }
}

/* Rule 24: a member that holds no shares in the new configuration ends its session. */
bool config_commit(struct core *core, uint64_t now, uint64_t epoch) {
    if (core->member.applying != 0 || core->change.promising) {
        return false; /* others will repeat it */
    }

    if (!config_gives_shares_to(&core->pending, core->self)) {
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

    make_pending_config_committed(core, epoch);
    forget_raise_before_commit(core, now);
    commit_limits_of_counters(core);
    config_recompute(core, now);

    core->member.scan = SCAN_NEEDED; /* the last one has omitted what is within the old reserves */
    reset_leave_acknowledgement(core); /* rule 55: the new epoch needs its report */
    schedule_heartbeat_soon(core, now);
    return true;
}

/* ---- commits of others ---- */

/* Rule 25: others have committed a configuration that is not loaded here. This node cannot know its
 * shares, so it uses only its reserve until that file is loaded. */
static void record_foreign_commit(struct core *core, uint64_t now, uint64_t from, uint64_t epoch,
                                  uint64_t digest) {
    const bool is_known =
        core->change.foreign.epoch == epoch && core->change.foreign.digest == digest;

    if (is_known || epoch < core->change.foreign.epoch) {
        return;
    }

    core->change.foreign.epoch = epoch;
    core->change.foreign.digest = digest;
    fall_back_to_reserve(core, now);
    core_push_action(
        core, (struct core_action){.type = CORE_FOREIGN_CONFIG,
                                   .config = {.member = from, .epoch = epoch, .digest = digest}});
}

/* Others have committed the same content as this node, but with a later epoch: the stored epoch
 * was lost, or is old. Adopt theirs. */
static void adopt_later_epoch(struct core *core, uint64_t now, uint64_t epoch) {
    if (!request_commit_from_driver(core, epoch, &core->committed)) {
        return;
    }

    core->committed.epoch = epoch;
    core->pending.epoch = has_pending_config(core) ? epoch + 1 : 0;
    quarantine_start(core, now);
    notes_reset_for_new_epoch(core);
    local_resend_records(core);
}

/* Rule 26: a new node has learned that a cluster exists, so it must not found one. */
static void give_up_founding_cluster(struct core *core, uint64_t now, uint64_t from, uint64_t epoch,
                                     uint64_t digest) {
    coordinator_step_down(core);

    /* A promise to found a cluster is void if a member has committed something else. That member
     * did not promise it, so it was never committed. */
    if (core->change.promised && epoch >= core->pending.epoch) {
        void_promise(core);
        record_foreign_commit(core, now, from, epoch, digest);
    }
}

/* Rule 25: a node that has missed a commit accepts it only from a message that is provably recent,
 * unless it has promised that configuration or is removed by it. */
void config_accept_peer_commit(struct core *core, uint64_t now, uint64_t from, uint64_t epoch,
                               uint64_t digest, bool proven) {
    if (epoch <= core->committed.epoch || core->change.promising) {
        return;
    }

    /* A promised configuration cannot be outdated, because nothing later can have been committed
     * without another promise of this node. */
    const bool is_promised = core->change.promised && epoch == core->pending.epoch;
    const bool is_removed = !core_has_member(&core->pending, core->self);

    if (pending_config_is(core, digest)) {
        if (!is_promised && !proven && !is_removed) {
            return;
        }
        if (config_commit(core, now, epoch)) {
            coordinator_step_down(core); /* its accounts belong to the old configuration */
        }
    } else if (core->committed.epoch == 0) {
        give_up_founding_cluster(core, now, from, epoch, digest);
    } else if (core->committed.digest != digest) {
        record_foreign_commit(core, now, from, epoch, digest);
    } else if (proven || !core->change.promised) {
        adopt_later_epoch(core, now, epoch);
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
        .raised = has_pending_config(core) && core->persistent.raised == core->pending.digest,
        .foreign = core->change.foreign.epoch,
        .foreign_digest = core->change.foreign.digest,
    };
}
