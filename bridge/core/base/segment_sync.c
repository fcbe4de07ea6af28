/* SPDX-License-Identifier: MIT */
/*
 * Keep this member's counters in step with the segment, the shared memory in which workers
 * acquire slots. The core cannot touch the segment, so it queues actions, and the driver
 * answers:
 * - A new share. The counter is `applying` until the driver confirms the share, or that times
 *   out.
 * - A reading of one counter. A counter with more slots in use than its cap is *draining*, and
 *   is read again and again, because another member may wait for those slots.
 * - A scan for all counters above their reserves, which a join without a session needs. Its
 *   states are NEEDED, REQUESTED, RUNS and DONE.
 *
 * counter->record says whether a granted share replaces the base share, and who has it:
 *
 *     RECORD_NONE         there is none; local_drop_record() returns to this state
 *     RECORD_HERE         only the core has it, because it equals the base share
 *     RECORD_UNCONFIRMED  the first share has timed out, so the segment may or may not have it
 *     RECORD_STORED       the driver has confirmed a share, or has found one at its start
 *
 * `last_read` is the usage at the last reading. `in_use` equals it, unless that reading may be too
 * low: then it is an upper bound until the next one. A counter that the coordinator lists as
 * `contended` is `unread` if it still needs its first reading. `last` is its last reported record.
 *
 * "Rule N" refers to docs/internals/protocol-rules.md.
 */
#include "bridge/core/internal.h"

/* ---- shares and records in the segment ---- */

void local_set_share(struct core *core, struct counter *counter, int32_t share, uint64_t grant,
                     int32_t assumed) {
    if (counter->applying) {
        return;
    }
    if (!core_push_action(core, (struct core_action){.type = CORE_SET_SHARE,
                                                     .share = {.key = counter->key,
                                                               .share = share,
                                                               .grant = grant,
                                                               .assumed = assumed}})) {
        return;
    }

    counter->applying = true;
    counter->next_share = share;
    counter->next_grant = grant;
    core->member.applying++;
}

static bool record_may_be_in_segment(const struct counter *counter) {
    _Static_assert(RECORD_NONE < RECORD_UNCONFIRMED && RECORD_HERE < RECORD_UNCONFIRMED &&
                       RECORD_STORED > RECORD_UNCONFIRMED,
                   "the order of enum record");
    return counter->record >= RECORD_UNCONFIRMED;
}

void local_drop_record(struct core *core, struct counter *counter) {
    if (record_may_be_in_segment(counter)) {
        if (!core_push_action(core, (struct core_action){.type = CORE_DROP_RECORD,
                                                         .share = {.key = counter->key}})) {
            return;
        }
    }

    counter->record = RECORD_NONE;
    counter->share = counter->base_share;
}

void local_request_usage_reading(struct core *core, const struct counter *counter) {
    core_push_action(core, (struct core_action){.type = CORE_READ, .share = {.key = counter->key}});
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
                counter->record = RECORD_UNCONFIRMED;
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
    local_update_watched_counter_set(core, /* now = */ 0, counter);
}

void core_counter_set_priority_demand(struct core *core, uint32_t key, int32_t first) {
    struct counter *counter = local_counter_find(core, key);

    if (counter == NULL) {
        return;
    }

    /* Rule 52: an increase is reported at once, even if the coordinator knows of a shortage. */
    if (first > counter->priority_wants) {
        counter->reported_shortage = false;
    }
    counter->priority_wants = core_clamp(first);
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
    local_update_watched_counter_set(core, now, counter);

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
    local_update_watched_counter_set(core, now, counter);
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
        const uint64_t session_end = core_later(core->persistent.session_end, 1); /* 0: none */
        const uint64_t last_moment = session_end - 1;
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
