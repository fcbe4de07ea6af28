/* SPDX-License-Identifier: MIT */
/* Choose the connections that must give up their slots.
 *
 * Many programs do not reconnect when a pooled connection was closed, so ending an idle one can
 * lose a message, too. It is the last resort: when a waiter is about to be refused, and then only
 * one connection for each such waiter. With the default --wait of 25 s, that is after 20 s. With
 * --idle, and in the relay, every waiter counts at once.
 *
 * A busy connection is only cut at a deadline that the cluster relies on, or when it has been
 * silent for longer than SMTP allows. */
#include <slotshare/stat.h>
#include <string.h>
#include <unistd.h>

#include "shm/system/clock.h"
#include "tools/adapters/gate/flows/flow.h"

enum {
    SEARCH_INTERVAL_MS = 250, /* between two searches for idle connections */
    CLOSE_AHEAD_MS = 5000,    /* a receiver has this time to close, before the waiter is refused */
    EARLY_MS = 300,           /* before the deadline of a slot in excess */
    LOST_SEGMENT_MS = 30000,  /* in a cluster, for connections with slots of a lost segment */
    COUNTERS = 8192
};

/* Urgent waiters that no leaving connection serves yet, by the hash of their full counters. */
static int32_t demand[COUNTERS];
static int32_t total_demand;

/* Return how long a waiter must have waited to be urgent. */
static int64_t wait_before_eviction_ms(void) {
    const int64_t wait_ms = settings.slot_wait_ms;

    if (settings.ends_idle_early) {
        return 0;
    }
    if (wait_ms > CLOSE_AHEAD_MS * INT64_C(2)) {
        return wait_ms - CLOSE_AHEAD_MS;
    }
    return wait_ms / 2;
}

static enum smtp_phase smtp_phase_of_flow(const struct flow *flow, int64_t now) {
    if (flow->stage != FLOW_OPEN || now < flow->spared_until) {
        return SMTP_BUSY;
    }
    return settings.mode->phase(flow);
}

/* The less the gate knows, the longer it waits, because the program may be preparing a message. */
bool flow_is_idle(const struct flow *flow, int64_t now) {
    static const int idle_factor[] = {[SMTP_IDLE] = 1, [SMTP_UNKNOWN] = 5, [SMTP_IN_MAIL] = 30};

    const enum smtp_phase phase = smtp_phase_of_flow(flow, now);
    if (phase == SMTP_BUSY) {
        return false;
    }
    return now - flow->active_at >= idle_factor[phase] * settings.idle_ms;
}

static bool flow_is_silent_too_long(const struct flow *flow, int64_t now) {
    if (flow->stage != FLOW_OPEN && flow->stage != FLOW_LEAVING) {
        return false;
    }
    if (now - flow->active_at < REPLY_PATIENCE_MS || now - flow->since < CLOSE_AHEAD_MS) {
        return false;
    }

    const bool has_ignored_fin = flow->spared_until != 0;
    return has_ignored_fin || smtp_phase_of_flow(flow, now) == SMTP_BUSY;
}

static bool flow_can_be_evicted(const struct flow *flow, int64_t now) {
    return flow_is_idle(flow, now) || flow_is_silent_too_long(flow, now);
}

static bool evict_idle_flow(struct flow *flow) {
    return settings.mode->close_idle(flow, "others need this idle connection");
}

/* ---- slots that other hosts need ---- */

/* Return the time until the connection must be closed, in ms, or INT64_MAX if it has no deadline.
 * This also updates `excess_at`. */
static int64_t ms_until_forced_close(struct flow *flow, int64_t now) {
    uint64_t deadline = UINT64_MAX;

    if (gate_segment.result != SLOTSHARE_OK) {
        if (!segment_facts.is_clustered) {
            return INT64_MAX;
        }
        return gate_segment.failed_at + LOST_SEGMENT_MS - now;
    }

    if (slotshare_excess(gate_segment.handle, flow->slot, &deadline) != SLOTSHARE_EXCESS) {
        flow->excess_at = 0;
        return INT64_MAX;
    }
    if (flow->excess_at == 0) {
        flow->excess_at = now;
    }

    if (deadline == UINT64_MAX) {
        return INT64_MAX;
    }
    return (int64_t)deadline - clock_read_ms(CLOCK_BOOTTIME) - EARLY_MS;
}

/* The nearer the deadline is, the less the gate waits for a good moment to close. */
static void close_if_share_was_lost(struct flow *flow, int64_t now) {
    const int64_t left_ms = ms_until_forced_close(flow, now);
    const bool is_wanted =
        flow->excess_at != 0 && now - flow->excess_at >= wait_before_eviction_ms();
    const bool is_quiet =
        smtp_phase_of_flow(flow, now) != SMTP_BUSY && now - flow->active_at >= CHECK_MS;

    if (left_ms <= 0) {
        settings.mode->cut(flow, "the slot of this connection has ended, try again later");
        return;
    }
    if (left_ms <= CLOSE_MS && is_quiet) {
        (void)evict_idle_flow(flow);
        return;
    }

    const bool is_urgent = is_wanted || left_ms <= CLOSE_AHEAD_MS;
    if (is_urgent && flow_is_idle(flow, now)) {
        (void)evict_idle_flow(flow);
    }
}

/* ---- waiters on this host ---- */

/* Add a waiter, or with -1 a slot that is about to be free. */
static void adjust_waiter_counts(const struct flow *flow, int32_t count) {
    const struct limits_view *limits = &flow_look_up_limits(flow)->view;

    total_demand += count;
    for (unsigned i = 0; i < limits->count; i++) {
        if (connection_limit_is_full(&limits->bound[i])) {
            demand[limits->bound[i].id % COUNTERS] += count;
        }
    }
}

static bool slot_is_wanted_by_waiter(const struct flow *flow) {
    const struct limits_view *limits = &flow_look_up_limits(flow)->view;
    for (unsigned i = 0; i < limits->count; i++) {
        if (connection_limit_is_full(&limits->bound[i]) &&
            demand[limits->bound[i].id % COUNTERS] > 0) {
            return true;
        }
    }

    /* A lost segment is replaced only when all its slots are free. */
    return gate_segment.result != SLOTSHARE_OK && total_demand > 0;
}

/* The counters at which other workers have waited for long. */
struct other_waiters {
    uint32_t counter[256];
    size_t count;
};

static int collect_waiter_near_timeout(const struct slotshare_owner_stat *owner, void *arg) {
    struct other_waiters *waiters = arg;

    if (owner->waiting && owner->pid != getpid() &&
        owner->waiting_ms >= wait_before_eviction_ms()) {
        waiters->counter[waiters->count++] = owner->waiting_on;
    }
    return waiters->count == sizeof waiters->counter / sizeof *waiters->counter;
}

static int add_other_programs_waiters(const struct slotshare_counter_stat *counter, void *arg) {
    const struct other_waiters *waiters = arg;

    for (size_t i = 0; i < waiters->count; i++) {
        const bool waits_here = waiters->counter[i] == counter->index;
        int32_t *counter_demand = &demand[limits_hash_name(counter->name) % COUNTERS];
        if (waits_here) {
            (*counter_demand)++;
        }
    }
    return 0;
}

/* No connection ends for a waiter that has gone, for a program's second attempt, or for one that is
 * unlikely to succeed. */
static bool waiter_justifies_eviction(const struct flow *flow, int64_t now) {
    if (flow->stage != FLOW_WAITING || now - flow->since < wait_before_eviction_ms()) {
        return false;
    }
    if (flow_admission_readiness(flow) != STANDING_READY) {
        return false;
    }
    return settings.mode->still_waits == NULL || settings.mode->still_waits(flow, now);
}

/* A connection that is slow to close may be checking a message. Then another one must go. */
static bool slot_is_about_to_be_free(const struct flow *flow, int64_t now) {
    const bool is_closing = flow->stage == FLOW_LEAVING || flow->stage == FLOW_CUT;

    return flow->claim == CLAIM_HELD && now - flow->since < CLOSE_MS && is_closing;
}

/* Fill in `demand`. @return false if no waiter is urgent */
static bool count_waiters_per_limit(int64_t now) {
    enum { WAITERS_MAX = 1000 }; /* the oldest come first, and each costs time */
    struct other_waiters others = {.count = 0};
    const struct flow *flow;

    memset(demand, 0, sizeof demand);
    total_demand = 0;
    cds_list_for_each_entry(flow, &flows, place) {
        if (total_demand < WAITERS_MAX && waiter_justifies_eviction(flow, now)) {
            adjust_waiter_counts(flow, 1);
        }
    }

    if (gate_segment.result == SLOTSHARE_OK) {
        (void)slotshare_stat_owners(gate_segment.handle, collect_waiter_near_timeout, &others);
    }
    if (others.count > 0) {
        (void)slotshare_stat_counters(gate_segment.handle, add_other_programs_waiters, &others);
    }

    const bool has_demand = total_demand > 0 || others.count > 0;
    cds_list_for_each_entry(flow, &flows, place) {
        if (has_demand && slot_is_about_to_be_free(flow, now)) {
            adjust_waiter_counts(flow, -1);
        }
    }
    return has_demand;
}

/* @return whether a connection was ended */
static bool evict_idle_flows_for_waiters(int64_t now) {
    const int32_t demand_before = total_demand;
    struct flow *flow;

    cds_list_for_each_entry(flow, &flows, place) {
        if (flow->claim != CLAIM_HELD || !flow_can_be_evicted(flow, now) ||
            !slot_is_wanted_by_waiter(flow)) {
            continue;
        }

        if (flow_is_silent_too_long(flow, now)) {
            settings.mode->cut(flow,
                               "others need this connection, which has been silent for too long");
            adjust_waiter_counts(flow, -1);
        } else if (evict_idle_flow(flow)) {
            adjust_waiter_counts(flow, -1);
        }
    }
    return total_demand != demand_before;
}

void eviction_sweep(int64_t now) {
    static int64_t next_search_at;
    struct flow *flow;
    bool has_candidate = false;

    cds_list_for_each_entry(flow, &flows, place) {
        if (flow->claim == CLAIM_HELD && flow->stage != FLOW_CUT) {
            close_if_share_was_lost(flow, now);
            if (!has_candidate) {
                has_candidate = flow_can_be_evicted(flow, now);
            }
        }
    }
    if (!has_candidate || now < next_search_at) {
        return;
    }

    bool has_evicted = false;
    if (count_waiters_per_limit(now)) {
        has_evicted = evict_idle_flows_for_waiters(now);
    }

    /* A waiter needs a moment to get the free slot, and must not end a second connection. */
    const int64_t pause_ms = has_evicted ? CHECK_MS : SEARCH_INTERVAL_MS;
    next_search_at = now + pause_ms;
}

bool eviction_should_yield_slot(struct flow *flow, int64_t turn_ms) {
    static int64_t next_count_at;
    const int64_t now = clock_ms();

    if (flow->claim != CLAIM_HELD) {
        return false;
    }
    if (flow->excess_at != 0) {
        return true;
    }
    if (now - flow->since < turn_ms) {
        return false;
    }

    if (now >= next_count_at) {
        next_count_at = now + SEARCH_INTERVAL_MS;
        (void)count_waiters_per_limit(now);
    }
    if (!slot_is_wanted_by_waiter(flow)) {
        return false;
    }

    adjust_waiter_counts(flow, -1);
    return true;
}
