/* SPDX-License-Identifier: MIT */
/* Choose the connections that must give up their slots. There are two causes: the slot is "in
 * excess", because this host's share has shrunk, or other connections on this host wait for it.
 *
 * Many programs do not reconnect when a pooled connection was closed, so ending an idle one can
 * lose a message. It is therefore the last resort: one connection is ended for each "urgent"
 * waiter, which is one that is about to be refused. With the default --wait of 25 s, a waiter is
 * urgent after 20 s. With --idle, and in the relay, it is urgent at once.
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
    EARLY_MS = 300,           /* a slot in excess is given up so long before its deadline */
    LOST_SEGMENT_MS = 30000,  /* in a cluster, for connections with slots of a lost segment */
    DEMAND_BUCKETS = 8192
};

/* The demand of a full counter: its urgent waiters, minus its slots that are about to be free. The
 * index is the hash of the counter's name, so several counters can share a bucket. */
static int32_t demand[DEMAND_BUCKETS];
static int32_t total_demand; /* the same difference for the gate's flows, whatever their counters */

enum { ONE_WAITER = 1, ONE_FREED_SLOT = -1 }; /* changes of the demand */

/* Return how long a waiter must have waited to be urgent. */
static int64_t urgent_after_ms(void) {
    const int64_t wait_ms = settings.slot_wait_ms;

    if (settings.ends_idle_early) {
        return 0;
    }
    if (wait_ms > CLOSE_AHEAD_MS * INT64_C(2)) {
        return wait_ms - CLOSE_AHEAD_MS;
    }
    return wait_ms / 2;
}

/* A flow that is not open counts as busy, and so does one that has recently ignored a FIN. */
static enum smtp_phase smtp_phase_of_flow(const struct flow *flow, int64_t now) {
    if (flow->stage != FLOW_OPEN || now < flow->spared_until) {
        return SMTP_BUSY;
    }
    return settings.mode->phase(flow);
}

/* The less the gate knows, the longer it waits, because the program may be preparing a message. */
bool eviction_flow_is_idle(const struct flow *flow, int64_t now) {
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
    return eviction_flow_is_idle(flow, now) || flow_is_silent_too_long(flow, now);
}

static bool evict_idle_flow(struct flow *flow) {
    return settings.mode->close_idle(flow, "others need this idle connection");
}

/* ---- slots that other hosts need ---- */

/* Update `flow->excess_at`, and return the time until the connection must be closed, in ms, or
 * INT64_MAX if it has no deadline. */
static int64_t update_excess_and_get_ms_left(struct flow *flow, int64_t now) {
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
    const int64_t left_ms = update_excess_and_get_ms_left(flow, now);
    const bool is_wanted = flow->excess_at != 0 && now - flow->excess_at >= urgent_after_ms();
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
    if (is_urgent && eviction_flow_is_idle(flow, now)) {
        (void)evict_idle_flow(flow);
    }
}

/* ---- waiters on this host ---- */

/* Change the demand of each of the flow's full counters, and the total. */
static void add_demand(const struct flow *flow, int32_t change) {
    const struct limits_view *limits = &flow_look_up_limits(flow)->view;

    total_demand += change;
    for (unsigned i = 0; i < limits->count; i++) {
        if (connection_limit_is_full(&limits->bound[i])) {
            demand[limits->bound[i].id % DEMAND_BUCKETS] += change;
        }
    }
}

static bool slot_is_wanted_by_waiter(const struct flow *flow) {
    const struct limits_view *limits = &flow_look_up_limits(flow)->view;
    for (unsigned i = 0; i < limits->count; i++) {
        if (connection_limit_is_full(&limits->bound[i]) &&
            demand[limits->bound[i].id % DEMAND_BUCKETS] > 0) {
            return true;
        }
    }

    /* A lost segment is replaced only when all its slots are free. */
    return gate_segment.result != SLOTSHARE_OK && total_demand > 0;
}

enum { OTHER_WAITERS_MAX = 256 };

/* The urgent waiters of other processes that use the library. */
struct other_waiters {
    uint32_t counter[OTHER_WAITERS_MAX]; /* the index of the counter that each waits for */
    size_t count;
};

static int collect_urgent_waiter(const struct slotshare_owner_stat *owner, void *arg) {
    struct other_waiters *waiters = arg;

    if (owner->waiting && owner->pid != getpid() && owner->waiting_ms >= urgent_after_ms()) {
        waiters->counter[waiters->count++] = owner->waiting_on;
    }
    return waiters->count == OTHER_WAITERS_MAX; /* nonzero ends the listing */
}

static int add_demand_of_other_waiters(const struct slotshare_counter_stat *counter, void *arg) {
    const struct other_waiters *waiters = arg;

    for (size_t i = 0; i < waiters->count; i++) {
        const bool waits_here = waiters->counter[i] == counter->index;
        int32_t *counter_demand = &demand[limits_hash_name(counter->name) % DEMAND_BUCKETS];
        if (waits_here) {
            (*counter_demand)++;
        }
    }
    return 0;
}

/* No connection ends for a waiter that has gone, for a program's second attempt, or for one that is
 * unlikely to succeed. */
static bool waiter_justifies_eviction(const struct flow *flow, int64_t now) {
    if (flow->stage != FLOW_WAITING || now - flow->since < urgent_after_ms()) {
        return false;
    }
    if (admission_standing(flow) != STANDING_READY) {
        return false;
    }
    return settings.mode->still_waits == NULL || settings.mode->still_waits(flow, now);
}

/* A closing connection counts only for CLOSE_MS. If it takes longer, its receiver may be
 * checking a message, and another connection must give up its slot. */
static bool slot_is_about_to_be_free(const struct flow *flow, int64_t now) {
    const bool is_closing = flow->stage == FLOW_LEAVING || flow->stage == FLOW_CUT;

    return flow->claim == CLAIM_HELD && now - flow->since < CLOSE_MS && is_closing;
}

/* Compute `demand` and `total_demand` from scratch. Return false if no waiter is urgent. */
static bool recount_demand(int64_t now) {
    enum { WAITERS_MAX = 1000 }; /* the oldest come first, and each costs time */
    struct other_waiters others = {.count = 0};
    const struct flow *flow;

    memset(demand, 0, sizeof demand);
    total_demand = 0;
    cds_list_for_each_entry(flow, &flows, place) {
        if (total_demand < WAITERS_MAX && waiter_justifies_eviction(flow, now)) {
            add_demand(flow, ONE_WAITER);
        }
    }

    if (gate_segment.result == SLOTSHARE_OK) {
        (void)slotshare_stat_owners(gate_segment.handle, collect_urgent_waiter, &others);
    }
    if (others.count > 0) {
        (void)slotshare_stat_counters(gate_segment.handle, add_demand_of_other_waiters, &others);
    }

    const bool has_demand = total_demand > 0 || others.count > 0;
    cds_list_for_each_entry(flow, &flows, place) {
        if (has_demand && slot_is_about_to_be_free(flow, now)) {
            add_demand(flow, ONE_FREED_SLOT);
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
            add_demand(flow, ONE_FREED_SLOT);
        } else if (evict_idle_flow(flow)) {
            add_demand(flow, ONE_FREED_SLOT);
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
    if (recount_demand(now)) {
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
        (void)recount_demand(now);
    }
    if (!slot_is_wanted_by_waiter(flow)) {
        return false;
    }

    add_demand(flow, ONE_FREED_SLOT);
    return true;
}
