/* SPDX-License-Identifier: MIT */
/*
 * This member's view of each counter: how many slots its workers may acquire, how many it must
 * report as held, and which new shares the driver still has to write into the segment.
 */
#include "base/macros.h"
#include "bridge/core/internal.h"

struct counter *local_counter_find(const struct core *core, uint32_t key) {
    return key < core->keys && core->counter[key].defined ? &core->counter[key] : NULL;
}

/* ---- base shares ---- */

static const struct division *share_holders_for(const struct core *core,
                                                const struct counter *counter) {
    return local_window_ms(counter) != 0 ? &core->rates : &core->slots;
}

int32_t member_base_share(const struct core *core, const struct counter *counter, uint64_t member,
                          bool pending) {
    const struct division *division = share_holders_for(core, counter);

    return base_share_of(pending ? &division->pending : &division->committed, member, counter->hash,
                         pending ? counter->pending.slots : counter->limit.slots);
}

int32_t member_reserve(const struct core *core, const struct counter *counter, uint64_t member,
                       bool pending) {
    const struct division *division = share_holders_for(core, counter);

    return base_reserve_of(pending ? &division->pending : &division->committed, member,
                           pending ? counter->pending.slots : counter->limit.slots);
}

/* ---- what this node can take ---- */

/* A node that holds no shares refuses everything, even where others only observe the limit. */
static bool pending_config_enforces(const struct core *core, const struct counter *counter) {
    return !counter->pending.observed || !core->pending_holds;
}

/* Return true if this node refuses no connection under this counter. */
static bool counter_is_only_observed(const struct core *core, const struct counter *counter) {
    if (core->pending.epoch != 0 && pending_config_enforces(core, counter)) {
        return false;
    }
    return counter->limit.observed && core->holds && counter->throttle == 0;
}

/* Rule 34: under a limit that is only observed, connections above the share are reported as demand
 * and not as held slots, so that the account still adds up to the limit. */
int32_t local_enforced_usage(const struct core *core, uint64_t now, const struct counter *counter) {
    if (!counter_is_only_observed(core, counter)) {
        return counter->in_use;
    }
    return core_min(counter->in_use, local_slot_cap(core, now, counter));
}

/* Rules 21 and 35: a proposal changes a counter if it lowers the limit, divides it differently, or
 * switches its `enforce`. */
bool local_limit_changes(const struct core *core, const struct counter *counter) {
    const bool enforcement_changes = counter->limit.observed != counter->pending.observed;

    if (core->pending.epoch == 0) {
        return false;
    }
    if (share_holders_for(core, counter)->change || enforcement_changes) {
        return true;
    }
    if (counter->limit.window_ms != counter->pending.window_ms) {
        return true;
    }
    return counter->limit.slots != counter->pending.slots && !local_limit_rises(core, counter);
}

/* Rule 23: the commit of a higher limit leaves granted shares as they are. */
bool local_limit_rises(const struct core *core, const struct counter *counter) {
    const struct share_holders *holders = &share_holders_for(core, counter)->committed;

    return core->pending.epoch != 0 &&
           shares_survive_limit_increase(holders, counter->limit.slots, counter->pending.slots);
}

bool core_pending_lowers_limit(const struct core *core) {
    for (uint32_t key = 0; key < core->keys; key++) {
        const struct counter *counter = &core->counter[key];
        if (counter->defined && local_limit_changes(core, counter)) {
            return true;
        }
    }
    return false;
}

bool local_rate_change_keeps_shares(const struct core *core, const struct counter *counter) {
    return local_window_ms(counter) != 0 && counter->pending.slots != CONF_LIMIT_MAX &&
           local_limit_changes(core, counter);
}

bool local_departure_keeps_rate_limit(const struct core *core, const struct counter *counter) {
    const bool departs = core->pending.members != 0 && !core->pending_holds;

    return departs && local_window_ms(counter) != 0 && !local_limit_changes(core, counter);
}

static bool has_absent_members(const struct core *core) {
    return core->slots.present.count < core->slots.pending.count;
}

bool local_limit_drops_while_members_absent(const struct core *core,
                                            const struct counter *counter) {
    if (!has_absent_members(core) || core->slots.change) {
        return false;
    }
    if (counter->pending.slots >= counter->limit.slots || local_window_ms(counter) != 0) {
        return false;
    }
    return !counter->limit.observed && !counter->pending.observed;
}

uint32_t local_window_ms(const struct counter *counter) {
    return MAX(counter->limit.window_ms, counter->pending.window_ms);
}

uint64_t local_drain_timeout_ms(const struct core *core, const struct counter *counter) {
    return core_drain_timeout_ms(core) + core_add_clock_drift(local_window_ms(counter));
}

/* Rule 46: a counter that the proposal changes is divided only among the members that are not
 * absent. */
void local_compute_base_shares(struct core *core, struct counter *counter) {
    const struct division *division = share_holders_for(core, counter);
    const struct share_holders *pending_holders =
        local_limit_changes(core, counter) ? &division->present : &division->pending;

    counter->base_share = member_base_share(core, counter, core->self, false);
    if (counter->record == RECORD_NONE) {
        counter->share = counter->base_share;
    }
    counter->reserve = member_reserve(core, counter, core->self, false);

    counter->pending_base_share =
        base_share_of(pending_holders, core->self, counter->hash, counter->pending.slots);
    counter->pending_reserve = base_reserve_of(pending_holders, core->self, counter->pending.slots);
}

/* Return what the node can take without a session: the part of its reserve that is not lent. It
 * regains the rest when no other node can have it any more. After a boot, all of it may be lent.
 * Rule 38. */
static int32_t share_without_session(const struct core *core, uint64_t now,
                                     const struct counter *counter, int32_t share) {
    const uint64_t session_end = core->persistent.session_end;
    const bool never_had_session = session_end == 0;
    const uint64_t recovery_ms = core_reserve_recovery_ms(&core->timers) + local_window_ms(counter);
    const uint64_t recovery_start = never_had_session ? core->created : session_end;

    if (now >= recovery_start + recovery_ms) {
        return counter->reserve;
    }
    return never_had_session ? 0 : core_min(share, counter->reserve);
}

/* Return the cap as protocol-rules.md defines it, for this share and its grant. Rule 21: for a
 * counter that a proposal changes, the lower of the old and the new cap applies. */
static int32_t cap_for_share(const struct core *core, uint64_t now, const struct counter *counter,
                             int32_t share, uint64_t grant) {
    const bool in_session = core_in_session(core, now);
    const int32_t cap = in_session ? share : share_without_session(core, now, counter, share);

    /* A pending limit that is only observed lowers nothing. */
    if (!local_limit_changes(core, counter) || !pending_config_enforces(core, counter)) {
        return cap;
    }

    /* Rule 50: a share that was granted from the lower limit is not cut to the new base share. */
    const int32_t grant_limit = limit_encoded_in_grant_number(grant);
    const bool is_from_lower_limit =
        grant_limit != 0 && grant_limit == counter->pending.slots && has_absent_members(core);
    const int32_t pending_cap = is_from_lower_limit ? grant_limit : counter->pending_base_share;
    return core_min(cap, in_session ? pending_cap : counter->pending_reserve);
}

int32_t local_slot_cap(const struct core *core, uint64_t now, const struct counter *counter) {
    return cap_for_share(core, now, counter, counter->share, local_last_grant(core, counter));
}

int32_t local_usable_slots(const struct core *core, uint64_t now, const struct counter *counter) {
    const int32_t cap = local_slot_cap(core, now, counter);
    const uint32_t window_ms = local_window_ms(counter);
    const bool is_granted = counter->record == RECORD_STORED;
    const bool usage_is_known = counter->usage_stored && core->persistent.starts_known != 0;

    if (window_ms == 0 || is_granted || usage_is_known) {
        return cap;
    }

    /* Rule 42: after a boot, this host does not know how much of its reserve it had lent. */
    if (now < core->created + core_reserve_recovery_ms(&core->timers) + window_ms) {
        return 0;
    }

    /* Rule 42: while this node had no session, another one may have used its base share. */
    if (now < core->persistent.sure_since + window_ms && core_in_session(core, now)) {
        return core_min(cap, counter->reserve);
    }
    return cap;
}

/* Rule 4: until a new share is applied in the segment, the larger of the old and the new one
 * counts. */
int32_t local_max_held_slots(const struct core *core, uint64_t now, const struct counter *counter) {
    int32_t held = local_slot_cap(core, now, counter);

    if (counter->applying) {
        const int32_t next_cap =
            cap_for_share(core, now, counter, counter->next_share, counter->next_grant);
        held = core_max(held, next_cap);
    }
    return core_max(held, local_enforced_usage(core, now, counter));
}

/* Rule 5: without a record, the lowest valid grant number stands for the last grant, so that a
 * delayed copy of an old grant is still rejected. */
uint64_t local_last_grant(const struct core *core, const struct counter *counter) {
    return counter->record != RECORD_NONE ? counter->grant : core->persistent.grant_floor;
}

/* Return true if the counter has a state that the coordinator may need to know. */
static bool must_be_watched(const struct core *core, uint64_t now, const struct counter *counter) {
    if (counter->record != RECORD_NONE || counter->applying) {
        return true;
    }
    if (counter->contended || counter->offline != 0) {
        return true;
    }
    if (counter->in_use > counter->base_share ||
        counter->wants > local_usable_slots(core, now, counter)) {
        return true;
    }
    return counter->in_use > counter->reserve && !core_in_session(core, now);
}

void local_update_polled_counter_set(struct core *core, uint64_t now, struct counter *counter) {
    const bool must_watch = must_be_watched(core, now, counter);

    if (must_watch && counter->watch == 0) {
        core->watched[core->watched_count++] = counter->key;
        counter->watch = core->watched_count;
    } else if (!must_watch && counter->watch != 0) {
        /* The last counter of the set moves into the gap. */
        const uint32_t last_key = core->watched[--core->watched_count];
        core->watched[counter->watch - 1] = last_key;
        core->counter[last_key].watch = counter->watch;

        counter->watch = 0;
        counter->offer.grant = 0;
    }
}

/* Demand can change often, but only regular heartbeats contain it. So this is seldom true. */
bool local_demand_has_fallen(const struct core *core, uint64_t now, const struct counter *counter) {
    const int32_t wants = core_max(counter->wants, counter->in_use);

    if (counter->sent_in == 0 || !counter->contended || counter->last.wants <= 0) {
        return false;
    }
    return wants < local_slot_cap(core, now, counter) && 4 * wants <= 3 * counter->last.wants;
}

void local_resend_records(struct core *core) {
    core->quota.rates_sent_in = 0;
    for (uint32_t i = 0; i < core->watched_count; i++) {
        core->counter[core->watched[i]].sent_in = 0;
        core->counter[core->watched[i]].offer.grant = 0;
    }
}

/* ---- shares and records in the segment ---- */

void local_set_share(struct core *core, struct counter *counter, int32_t share, uint64_t grant,
                     int32_t assumed) {
    if (counter->applying) {
        return;
    }
    if (!core_push_action(core,
                          (struct core_action){.type = CORE_SET_SHARE,
                                               .share = {counter->key, share, grant, assumed}})) {
        return;
    }

    counter->applying = true;
    counter->next_share = share;
    counter->next_grant = grant;
    core->member.applying++;
}

void local_drop_record(struct core *core, struct counter *counter) {
    const bool may_be_in_segment = counter->record >= RECORD_REFUSED;

    if (may_be_in_segment) {
        if (!core_push_action(
                core, (struct core_action){.type = CORE_DROP_RECORD, .share = {counter->key}})) {
            return;
        }
    }

    counter->record = RECORD_NONE;
    counter->share = counter->base_share;
}

void local_request_usage_reading(struct core *core, const struct counter *counter) {
    core_push_action(core, (struct core_action){.type = CORE_READ, .share = {counter->key}});
}

/* Rule 4: the segment may have either the old or the new share, so report the larger one, and do
 * not confirm the grant. */
void local_time_out_share_changes(struct core *core, uint64_t now) {
    if (now < core->member.apply_due || !core_action_queue_is_empty(core)) {
        return;
    }

    for (uint32_t i = 0; i < core->watched_count; i++) {
        struct counter *counter = &core->counter[core->watched[i]];
        if (counter->applying) {
            counter->share = core_max(counter->share, counter->next_share);
            counter->grant = local_last_grant(core, counter);
            if (counter->record != RECORD_STORED) {
                counter->record = RECORD_REFUSED;
            }
            counter->applying = false;
        }
    }

    core->member.applying = 0;
    core->member.apply_due = CORE_NEVER;
    core->member.admitting = false; /* this node joins again instead */
}

/* Return true if more slots are in use than this node can take now. */
static bool is_draining(const struct core *core, uint64_t now, const struct counter *counter) {
    return local_enforced_usage(core, now, counter) > local_slot_cap(core, now, counter);
}

/* Another node may wait for each slot that is in use above the share, so read the counter soon. */
static void schedule_poll_of_draining_counter(struct core *core, uint64_t now,
                                              const struct counter *counter) {
    const uint64_t pause_ms = DRAIN_READ_MS + local_window_ms(counter) / DRAIN_READS;

    if (is_draining(core, now, counter) && now + pause_ms < core->drain_due) {
        core->drain_due = now + pause_ms;
    }
}

void local_poll_draining_counters(struct core *core, uint64_t now) {
    if (now < core->drain_due || !core_action_queue_is_empty(core)) {
        return;
    }

    core->drain_due = CORE_NEVER; /* until a reading is above the share again */
    for (uint32_t i = 0; i < core->watched_count; i++) {
        const struct counter *counter = &core->counter[core->watched[i]];
        if (is_draining(core, now, counter) && !counter->applying) {
            local_request_usage_reading(core, counter);
        }
    }
}

/* ---- events from the driver ---- */

static void set_in_use(struct counter *counter, int32_t in_use) {
    counter->last_read = core_clamp(in_use);
    counter->in_use = counter->last_read;
}

bool core_counter_define(struct core *core, uint32_t key, uint64_t hash,
                         const struct core_limit *limit, const struct core_limit *pending) {
    if (key >= core->keys || limit->slots != core_clamp(limit->slots) ||
        pending->slots != core_clamp(pending->slots)) {
        return false;
    }

    struct counter *counter = &core->counter[key];
    bool committed_limit_differs =
        counter->limit.slots != limit->slots && core->committed.epoch != 0;
    if (counter->defined && (counter->hash != hash || committed_limit_differs)) {
        return false;
    }

    counter->defined = true;
    counter->key = key;
    counter->hash = hash;
    counter->limit = *limit;
    counter->pending = *pending;
    counter->usage_stored = limit->stored && pending->stored;
    local_compute_base_shares(core, counter);
    return true;
}

bool core_counter_forget(struct core *core, uint32_t key) {
    const struct counter *counter = local_counter_find(core, key);

    if (counter == NULL) {
        return key < core->keys;
    }
    if (counter->watch != 0 || counter->account != NULL) {
        return false;
    }

    memset(&core->counter[key], 0, sizeof core->counter[key]);
    return true;
}

void core_counter_restore(struct core *core, uint32_t key, int32_t share, uint64_t grant,
                          int32_t in_use, int32_t wants) {
    struct counter *counter = local_counter_find(core, key);

    if (counter == NULL) {
        return;
    }

    counter->record = RECORD_STORED;
    counter->share = core_clamp(share);
    counter->grant = grant;
    set_in_use(counter, in_use);
    counter->wants = core_clamp(wants);
    local_update_polled_counter_set(core, 0, counter);
}

void core_counter_set_priority_demand(struct core *core, uint32_t key, int32_t first) {
    struct counter *counter = local_counter_find(core, key);

    if (counter == NULL) {
        return;
    }

    /* Rule 52: an increase is reported at once, even if the coordinator knows of a shortage. */
    if (first > counter->first) {
        counter->reported_shortage = false;
    }
    counter->first = core_clamp(first);
}

bool local_counter_update(struct core *core, uint64_t now, uint32_t key, int32_t in_use,
                          int32_t wants) {
    struct counter *counter = local_counter_find(core, key);

    if (counter == NULL) {
        return false;
    }

    set_in_use(counter, in_use);
    counter->wants = core_clamp(wants);
    counter->scanned = core->member.scan == SCAN_RUNS;
    local_update_polled_counter_set(core, now, counter);

    const int32_t cap = local_slot_cap(core, now, counter);
    const bool has_new_shortage =
        counter->wants > local_usable_slots(core, now, counter) && !counter->reported_shortage;
    const bool has_returned_slots =
        counter->last.in_use > cap && counter->in_use < counter->last.in_use && counter->watch != 0;
    const bool is_awaited_reading = counter->unread && counter->contended;
    counter->unread = false;
    schedule_poll_of_draining_counter(core, now, counter);

    /* Other changes can wait for the next regular heartbeat. */
    const bool is_urgent = has_new_shortage || has_returned_slots || is_awaited_reading ||
                           local_demand_has_fallen(core, now, counter);
    if (is_urgent) {
        schedule_heartbeat_soon(core, now);
    }
    return is_urgent;
}

bool local_share_applied(struct core *core, uint64_t now, uint32_t key, uint64_t grant,
                         int32_t in_use) {
    struct counter *counter = local_counter_find(core, key);

    if (counter == NULL || !counter->applying || counter->next_grant != grant) {
        return false;
    }

    counter->applying = false;
    core->member.applying--;
    counter->record = RECORD_STORED;
    counter->share = counter->next_share;
    counter->grant = grant;
    set_in_use(counter, in_use);

    schedule_poll_of_draining_counter(core, now, counter);
    local_update_polled_counter_set(core, now, counter);
    schedule_heartbeat_soon(core, now);
    return true;
}

uint32_t core_watched_counters(const struct core *core, const uint32_t **keys) {
    *keys = core->watched;
    return core->watched_count;
}

void core_scan_begin(struct core *core, uint64_t now) {
    core->member.scan = SCAN_RUNS;
    core->member.scan_from = now;
    for (uint32_t i = 0; i < core->watched_count; i++) {
        core->counter[core->watched[i]].scanned = false;
    }
}

/* Correct the usage of a watched counter that a complete scan has not reported. */
static void infer_usage_of_unscanned_counter(const struct core *core, struct counter *counter) {
    if (counter->in_use > counter->reserve) {
        /* The scan reports all counters with more than their reserve in use. */
        set_in_use(counter, counter->reserve);
    } else if (local_limit_drops_while_members_absent(core, counter)) {
        /* Rule 50: of a lower limit, others can get what is below the reserve, too. So until the
         * next reading, the last cap of the session counts as in use, up to the reserve. */
        const uint64_t last_moment = core_later(core->persistent.session_end, 1) - 1;
        const int32_t last_cap = local_slot_cap(core, last_moment, counter);
        counter->in_use = core_max(counter->in_use, core_min(last_cap, counter->reserve));
    }
}

void local_scan_done(struct core *core, uint64_t now, bool complete) {
    /* Only a scan that began after the session shows what is in use above the reserve. */
    const bool is_valid = core->member.scan == SCAN_RUNS && complete &&
                          core->member.scan_from >= core->persistent.session_end;
    if (!is_valid) {
        core->member.scan = SCAN_NEEDED;
        return;
    }

    core->member.scan = SCAN_DONE;
    for (uint32_t i = 0; i < core->watched_count; i++) {
        struct counter *counter = &core->counter[core->watched[i]];
        if (!counter->scanned) {
            infer_usage_of_unscanned_counter(core, counter);
        }
    }
    schedule_heartbeat_soon(core, now);
}

/* ---- status ---- */

bool core_counter_is_contended(const struct core *core, uint32_t key) {
    const struct counter *counter = local_counter_find(core, key);

    return counter != NULL && counter->contended;
}
