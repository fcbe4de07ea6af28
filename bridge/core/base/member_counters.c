/* SPDX-License-Identifier: MIT */
/*
 * This member's view of each counter: how many slots its workers may acquire, how many it must
 * report as held, and which new shares the driver still has to write into the segment.
 */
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
    const struct division *parts = share_holders_for(core, counter);
    return base_share_of(pending ? &parts->pending : &parts->committed, member, counter->hash,
                         pending ? counter->pending.slots : counter->limit.slots);
}

int32_t member_reserve(const struct core *core, const struct counter *counter, uint64_t member,
                       bool pending) {
    const struct division *parts = share_holders_for(core, counter);
    return base_reserve_of(pending ? &parts->pending : &parts->committed, member,
                           pending ? counter->pending.slots : counter->limit.slots);
}

/* ---- what this node can take ---- */

/* A node that holds no shares refuses everything, even where others only observe the limit. */
static bool pending_config_enforces(const struct core *core, const struct counter *counter) {
    return !counter->pending.observed || !core->pending_holds;
}

/* Return true if this node refuses nothing. Then at most its share is reported as in use: see
 * rule 34. */
static bool counter_is_only_observed(const struct core *core, const struct counter *counter) {
    bool refuses = core->pending.epoch != 0 && pending_config_enforces(core, counter);
    return counter->limit.observed && core->holds && !refuses && counter->lowered == 0;
}

/* Rule 34. */
int32_t local_enforced_usage(const struct core *core, uint64_t now, const struct counter *counter) {
    if (!counter_is_only_observed(core, counter)) {
        return counter->in_use;
    }
    return core_min(counter->in_use, local_slot_cap(core, now, counter));
}

/* Rule 35. */
bool local_limit_changes(const struct core *core, const struct counter *counter) {
    bool enforced = counter->limit.observed != counter->pending.observed;
    return core->pending.epoch != 0 &&
           (share_holders_for(core, counter)->change || enforced ||
            counter->limit.window_ms != counter->pending.window_ms ||
            (counter->limit.slots != counter->pending.slots && !local_limit_rises(core, counter)));
}

/* Rule 23. */
bool local_limit_rises(const struct core *core, const struct counter *counter) {
    const struct share_holders *members = &share_holders_for(core, counter)->committed;
    return core->pending.epoch != 0 &&
           shares_survive_limit_increase(members, counter->limit.slots, counter->pending.slots);
}

bool core_pending_lowers_limit(const struct core *core) {
    bool lowers = false;

    for (uint32_t key = 0; !lowers && key < core->keys; key++) {
        lowers = core->counter[key].defined && local_limit_changes(core, &core->counter[key]);
    }
    return lowers;
}

bool local_rate_change_keeps_shares(const struct core *core, const struct counter *counter) {
    return local_window_ms(counter) != 0 && counter->pending.slots != CONF_LIMIT_MAX &&
           local_limit_changes(core, counter);
}

bool local_departure_keeps_rate_limit(const struct core *core, const struct counter *counter) {
    return core->pending.members != 0 && !core->pending_holds && local_window_ms(counter) != 0 &&
           !local_limit_changes(core, counter);
}

static bool has_absent_members(const struct core *core) {
    return core->slots.present.count < core->slots.pending.count;
}

bool local_limit_drops_while_members_absent(const struct core *core,
                                            const struct counter *counter) {
    return has_absent_members(core) && !core->slots.change &&
           counter->pending.slots < counter->limit.slots && local_window_ms(counter) == 0 &&
           !counter->limit.observed && !counter->pending.observed;
}

uint32_t local_window_ms(const struct counter *counter) {
    uint32_t now = counter->limit.window_ms, next = counter->pending.window_ms;
    return now > next ? now : next;
}

uint64_t local_drain_timeout_ms(const struct core *core, const struct counter *counter) {
    return core_drain_timeout_ms(core) + core_add_clock_drift(local_window_ms(counter));
}

/* Rule 46. */
void local_compute_base_shares(struct core *core, struct counter *counter) {
    const struct division *parts = share_holders_for(core, counter);
    const struct share_holders *next =
        local_limit_changes(core, counter) ? &parts->present : &parts->pending;

    counter->base_share = member_base_share(core, counter, core->self, false);
    counter->share = counter->record != RECORD_NONE ? counter->share : counter->base_share;
    counter->reserve = member_reserve(core, counter, core->self, false);
    counter->pending_base_share =
        base_share_of(next, core->self, counter->hash, counter->pending.slots);
    counter->pending_reserve = base_reserve_of(next, core->self, counter->pending.slots);
}

/* Return what the node can take without a session: the part of its reserve that is not lent. It
 * regains the rest when no other node can have it any more. After a boot, all of it may be lent.
 * Rule 38. */
static int32_t share_without_session(const struct core *core, uint64_t now,
                                     const struct counter *counter, int32_t share) {
    uint64_t end = core->persistent.session_end;
    bool fresh = end == 0;
    uint64_t regain = core_reserve_recovery_ms(&core->timers) + local_window_ms(counter);

    if (now >= (fresh ? core->created : end) + regain) {
        return counter->reserve;
    }
    return fresh ? 0 : core_min(share, counter->reserve);
}

/* Return the cap as protocol-rules.md defines it, for this share and its grant. Rules 21, 50. */
static int32_t cap_for_share(const struct core *core, uint64_t now, const struct counter *counter,
                             int32_t share, uint64_t grant) {
    bool valid = core_in_session(core, now);
    int32_t cap = valid ? share : share_without_session(core, now, counter, share);

    /* A pending limit that is only observed lowers nothing. */
    if (local_limit_changes(core, counter) && pending_config_enforces(core, counter)) {
        int32_t grant_limit = limit_encoded_in_grant_number(grant);
        bool part =
            grant_limit != 0 && grant_limit == counter->pending.slots && has_absent_members(core);
        int32_t most = part ? grant_limit : counter->pending_base_share;
        cap = core_min(cap, valid ? most : counter->pending_reserve);
    }
    return cap;
}

int32_t local_slot_cap(const struct core *core, uint64_t now, const struct counter *counter) {
    return cap_for_share(core, now, counter, counter->share, local_last_grant(core, counter));
}

int32_t local_usable_slots(const struct core *core, uint64_t now, const struct counter *counter) {
    int32_t cap = local_slot_cap(core, now, counter);
    uint32_t lingers = local_window_ms(counter);
    bool granted = counter->record == RECORD_STORED;
    bool known = counter->usage_stored && core->persistent.starts_known != 0;

    if (lingers == 0 || granted || known) {
        return cap;
    }
    if (now < core->created + core_reserve_recovery_ms(&core->timers) + lingers) {
        return 0; /* this host has forgotten what it had lent */
    }
    bool sure = now >= core->persistent.sure_since + lingers || !core_in_session(core, now);
    return sure ? cap : core_min(cap, counter->reserve);
}

/* Rule 4. */
int32_t local_max_held_slots(const struct core *core, uint64_t now, const struct counter *counter) {
    int32_t held = local_slot_cap(core, now, counter);

    if (counter->applying) {
        held = core_max(
            held, cap_for_share(core, now, counter, counter->next_share, counter->next_grant));
    }
    return core_max(held, local_enforced_usage(core, now, counter));
}

/* Rule 5. */
uint64_t local_last_grant(const struct core *core, const struct counter *counter) {
    return counter->record != RECORD_NONE ? counter->grant : core->persistent.grant_floor;
}

void local_update_polled_counter_set(struct core *core, uint64_t now, struct counter *counter) {
    bool need = counter->record != RECORD_NONE || counter->applying || counter->contended ||
                counter->offline != 0 || counter->in_use > counter->base_share ||
                counter->wants > local_usable_slots(core, now, counter) ||
                (counter->in_use > counter->reserve && !core_in_session(core, now));

    if (need && counter->watch == 0) {
        core->watched[core->watched_count++] = counter->key;
        counter->watch = core->watched_count;
    } else if (!need && counter->watch != 0) {
        uint32_t last = core->watched[--core->watched_count];
        core->watched[counter->watch - 1] = last;
        core->counter[last].watch = counter->watch;
        counter->watch = 0;
        counter->offer.grant = 0;
    }
}

/* Demand can change often, but only regular heartbeats contain it. So this is seldom true. */
bool local_demand_has_fallen(const struct core *core, uint64_t now, const struct counter *counter) {
    int32_t wants = core_max(counter->wants, counter->in_use);
    return counter->sent_in != 0 && counter->contended && counter->last.wants > 0 &&
           wants < local_slot_cap(core, now, counter) && 4 * wants <= 3 * counter->last.wants;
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
    if (!counter->applying &&
        core_push_action(core,
                         (struct core_action){.type = CORE_SET_SHARE,
                                              .share = {counter->key, share, grant, assumed}})) {
        counter->applying = true;
        counter->next_share = share;
        counter->next_grant = grant;
        core->member.applying++;
    }
}

void local_drop_record(struct core *core, struct counter *counter) {
    if (counter->record >= RECORD_REFUSED &&
        !core_push_action(
            core, (struct core_action){.type = CORE_DROP_RECORD, .share = {counter->key}})) {
        return;
    }
    counter->record = RECORD_NONE;
    counter->share = counter->base_share;
}

void local_request_usage_reading(struct core *core, const struct counter *counter) {
    core_push_action(core, (struct core_action){.type = CORE_READ, .share = {counter->key}});
}

/* Rule 4. */
void local_time_out_share_changes(struct core *core, uint64_t now) {
    if (now < core->member.apply_due || !core_action_queue_is_empty(core)) {
        return;
    }
    for (uint32_t i = 0; i < core->watched_count; i++) {
        struct counter *counter = &core->counter[core->watched[i]];
        if (counter->applying) {
            counter->share = core_max(counter->share, counter->next_share);
            counter->grant = local_last_grant(core, counter);
            counter->record = counter->record == RECORD_STORED ? RECORD_STORED : RECORD_REFUSED;
            counter->applying = false;
        }
    }
    core->member.applying = 0;
    core->member.apply_due = CORE_NEVER;
    core->member.admitting = false; /* this node joins again instead */
}

/* Above its share, another node may wait for each slot. So read the counter soon. */
static void schedule_poll_of_draining_counter(struct core *core, uint64_t now,
                                              const struct counter *counter) {
    uint64_t pause = DRAIN_READ_MS + local_window_ms(counter) / DRAIN_READS;

    if (local_enforced_usage(core, now, counter) > local_slot_cap(core, now, counter) &&
        now + pause < core->drain_due) {
        core->drain_due = now + pause;
    }
}

void local_poll_draining_counters(struct core *core, uint64_t now) {
    if (now < core->drain_due || !core_action_queue_is_empty(core)) {
        return;
    }
    core->drain_due = CORE_NEVER; /* until a reading is above the share again */
    for (uint32_t i = 0; i < core->watched_count; i++) {
        const struct counter *counter = &core->counter[core->watched[i]];
        if (local_enforced_usage(core, now, counter) > local_slot_cap(core, now, counter) &&
            !counter->applying) {
            local_request_usage_reading(core, counter);
        }
    }
}

/* ---- events from the driver ---- */

static void set_in_use(struct counter *counter, int32_t in_use) {
    counter->in_use = counter->last_read = core_clamp(in_use);
}

bool core_counter_define(struct core *core, uint32_t key, uint64_t hash,
                         const struct core_limit *limit, const struct core_limit *pending) {
    if (key >= core->keys || limit->slots != core_clamp(limit->slots) ||
        pending->slots != core_clamp(pending->slots)) {
        return false;
    }
    struct counter *counter = &core->counter[key];
    bool other = counter->limit.slots != limit->slots && core->committed.epoch != 0;
    if (counter->defined && (counter->hash != hash || other)) {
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

    if (counter == NULL || counter->watch != 0 || counter->account != NULL) {
        return counter == NULL && key < core->keys;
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

    if (counter != NULL) {
        /* If such a caller is new, the coordinator must know that at once. */
        counter->sent_hungry = counter->sent_hungry && first <= counter->first;
        counter->first = core_clamp(first);
    }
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
    int32_t cap = local_slot_cap(core, now, counter);
    bool hungry = counter->wants > local_usable_slots(core, now, counter) && !counter->sent_hungry;
    bool drained =
        counter->last.in_use > cap && counter->in_use < counter->last.in_use && counter->watch != 0;
    bool read = counter->unread && counter->contended;
    counter->unread = false;
    schedule_poll_of_draining_counter(core, now, counter);
    if (!hungry && !drained && !read && !local_demand_has_fallen(core, now, counter)) {
        return false;
    }
    schedule_heartbeat_soon(core, now);
    return true;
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

void local_scan_done(struct core *core, uint64_t now, bool complete) {
    /* Only a scan that began after the session shows what is in use above the reserve. */
    bool good = core->member.scan == SCAN_RUNS && complete &&
                core->member.scan_from >= core->persistent.session_end;
    core->member.scan = good ? SCAN_DONE : SCAN_NEEDED;
    for (uint32_t i = 0; good && i < core->watched_count; i++) {
        /* The scan reports all counters with more than their reserve in use. */
        struct counter *counter = &core->counter[core->watched[i]];
        if (!counter->scanned && counter->in_use > counter->reserve) {
            set_in_use(counter, counter->reserve);
        } else if (!counter->scanned && local_limit_drops_while_members_absent(core, counter)) {
            /* Of a lower limit, others can get what is below the reserve, too. So until the next
             * reading, all of the last cap counts as in use (50). */
            int32_t cap =
                local_slot_cap(core, core_later(core->persistent.session_end, 1) - 1, counter);
            counter->in_use = core_max(counter->in_use, core_min(cap, counter->reserve));
        }
    }
    if (good) {
        schedule_heartbeat_soon(core, now);
    }
}

/* ---- status ---- */

bool core_counter_is_contended(const struct core *core, uint32_t key) {
    const struct counter *counter = local_counter_find(core, key);
    return counter != NULL && counter->contended;
}
