/* SPDX-License-Identifier: MIT */
/*
 * Compute how many slots of one contended counter each member should have. allocate.c then moves
 * the shares towards these targets.
 *
 * Each member first gets a *target*. The slots are handed out in *levels*, each of which divides
 * what the earlier ones have left by max-min fairness: the demand of priority callers, all
 * demand, *headroom* for members whose demand is rising (a *burst*), the shares that members
 * have already, and their reserves. Slots that do not divide evenly are *remainder slots*, and
 * rotate in *turns*.
 *
 * allocate_max_min_fair() divides one level. It adds to each `target`, and leaves `extra_wanted`
 * for distribute_remainder_slots() and even_share_of(), which must run before the next level:
 *
 *     level       begins from              remainder slots  also sets
 *     priority    0                        rotate           priority_part
 *     all demand  0, or the priority part  rotate           priority_only; then in_burst
 *     headroom    the level before         stay unassigned
 *     kept share  the level before         stay unassigned
 *     reserve     the level before         stay unassigned
 *
 * "Rule N" refers to docs/internals/protocol-rules.md.
 */
#include "bridge/core/accounts/targets.h"

#include "base/macros.h"

int account_sort_demands(struct table *table, uint64_t start,
                         bool (*before)(const struct demand *, const struct demand *),
                         struct demand *sorted[]) {
    const int count = table->count;

    for (int i = 0; i < count; i++) {
        struct demand *demand = &table->demand[(start + (uint64_t)i) % (uint64_t)count];
        int position = i;
        while (position > 0 && before(demand, sorted[position - 1])) {
            sorted[position] = sorted[position - 1];
            position--;
        }
        sorted[position] = demand;
    }
    return count;
}

/* ---- max-min fairness ---- */

static bool has_smaller_demand(const struct demand *a, const struct demand *b) {
    return a->extra_wanted < b->extra_wanted;
}

/* What a member asks for on one level, including all that it got on the levels before. */
typedef int32_t (*level_demand)(const struct demand *demand);

/* Divide what the levels before have left, by integer max-min fairness: all members get equally
 * many, but none more than it asks for. Rule 18.
 * @return the most that one member got */
static int32_t allocate_max_min_fair(struct table *table, level_demand wanted_by) {
    struct demand *sorted[CORE_MEMBERS_MAX];
    int64_t total_wanted = 0;

    for (int i = 0; i < table->count; i++) {
        struct demand *demand = &table->demand[i];
        const int32_t wanted = core_min(wanted_by(demand), demand->max_share);
        demand->extra_wanted = core_max(wanted - demand->target, 0);
        total_wanted += demand->extra_wanted;
    }
    if (total_wanted == 0 || table->unassigned <= 0) {
        return 0;
    }

    /* The smallest demands come first, so that what they leave goes to the others. After the first
     * one that is not met, all get the same, and the remainder stays unassigned. */
    account_sort_demands(table, /* start = */ 0, has_smaller_demand, sorted);
    int32_t each = 0;
    for (int i = 0; i < table->count; i++) {
        const int64_t equal_part = table->unassigned / (table->count - i);
        const bool previous_is_short = i > 0 && each < sorted[i - 1]->extra_wanted;
        if (!previous_is_short) {
            each = (int32_t)MIN(equal_part, sorted[i]->extra_wanted);
        }
        sorted[i]->target += each;
        table->unassigned -= each;
    }
    return each;
}

/* ---- turns: which members get the slots that do not divide ----
 *
 * A connection may need such remainder slots of several counters at once. So all counters change
 * turns together, and a member may keep an idle one while another counter drains elsewhere. */

/* Rule 36: remainder slots rotate in turns. Rank the members when a turn begins. A turn should last
 * TURN_DRAINS times as long as slots take to move, so that few are unused. All turns end at
 * multiples of their length, so that all counters rotate together. */
static void begin_rotation_turn(const struct core *core, uint64_t now, struct account *account) {
    /* Time is counted in units of the shortest turn, and a turn lasts `parts` of these. */
    const uint64_t part_ms = core->timers.rotation / TURN_PARTS;
    const uint64_t turn = now / part_ms;
    const bool always_long = core->lead.accounts > BATCH_ACCOUNTS;

    uint64_t parts = 1;
    while (parts < TURN_PARTS &&
           (always_long || parts * part_ms < TURN_DRAINS * account->slowest_drain)) {
        parts *= 2;
    }
    if (turn / parts == account->turn / parts) {
        return;
    }

    account->turn = turn;
    account->slowest_drain /= 2; /* let old measurements fade */
    for (int i = 0; i < core->peers; i++) {
        account->entry[i].rank = account->entry[i].last_remainder_use;
    }
}

/* A member keeps its place in the rotation until it has used its remainder slot, or has had it for
 * as long as another counter can take to drain. Rule 36. */
static void record_use_of_remainder_slot(const struct core *core, uint64_t now,
                                         struct account_entry *entry, int32_t even_share) {
    const uint64_t drain_ms = (uint64_t)core->timers.drain + core->timers.grace;

    if (entry->outstanding <= even_share) {
        entry->last_without_remainder = now;
    } else if (entry->in_use > even_share || now - entry->last_without_remainder > drain_ms) {
        entry->last_remainder_use = now;
    }
}

static bool is_earlier_in_rotation(const struct demand *a, const struct demand *b) {
    return a->entry->rank < b->entry->rank;
}

/* Give the remainder slots of a level to the members that used one the longest ago. Rule 36.
 * @param each  from allocate_max_min_fair() */
static void distribute_remainder_slots(const struct account *account, struct table *table,
                                       int32_t each) {
    struct demand *sorted[CORE_MEMBERS_MAX];

    /* All members that use a remainder slot have the same rank. Such ties are broken differently in
     * each turn, but in the same way for all counters. */
    const uint64_t start = account->turn / TURN_PARTS;
    const int count = account_sort_demands(table, start, is_earlier_in_rotation, sorted);

    for (int i = 0; i < count && table->unassigned > 0; i++) {
        if (sorted[i]->extra_wanted > each) {
            sorted[i]->target++;
            sorted[i]->has_remainder_slot = true;
            table->unassigned--;
        }
    }
}

/* ---- levels: the target of each member ---- */

static int32_t priority_demand_of(const struct demand *demand) {
    return demand->entry->priority_wants;
}

/* Priority callers count with what they have got, not with what they want. */
static int32_t total_demand_of(const struct demand *demand) {
    if (demand->priority_only) {
        return 0;
    }
    return demand->priority_part + demand->entry->wants - demand->entry->priority_wants;
}

/* A member in a burst gets twice its target. Others may keep what they have, up to that much. */
static int32_t burst_headroom_of(const struct demand *demand) {
    const struct account_entry *entry = demand->entry;
    const int32_t bound = demand->in_burst ? NO_CAP : share_without_headroom(entry);

    return core_min(2 * demand->target, bound);
}

/* Slots do not move without need. Only unused headroom is taken back, down to the reserve. */
static int32_t share_to_keep_of(const struct demand *demand) {
    const struct account_entry *entry = demand->entry;

    return core_max(share_without_headroom(entry), core_min(entry->share, entry->reserve));
}

static int32_t reserve_of(const struct demand *demand) {
    return demand->entry->reserve;
}

/* Rule 18: a burst begins when a member's target exceeds its share. It lasts while the member's
 * workers are refused, or its demand grows into the headroom. */
static void track_demand_burst(uint64_t now, struct demand *demand) {
    struct account_entry *entry = demand->entry;
    const int32_t unused_headroom = headroom_unused(entry);
    const bool is_refused = entry->wants > entry->in_use;
    const bool wants_headroom = unused_headroom < entry->headroom;
    const bool begins = demand->target > entry->share;
    const bool lasts = now < entry->burst_until && (is_refused || wants_headroom);

    if (has_reported(entry) && (begins || lasts)) {
        entry->burst_until = now + BURST_MS;
    }
    demand->in_burst = now < entry->burst_until;
    headroom_trim(entry, unused_headroom);
}

/* Rule 52: return true if `priority_wants` is the size of one overdue message, and not the demand
 * of bindings. A member reports such a message as all that it wants beyond its usage, whereas the
 * demand of bindings includes their usage. */
static bool reports_overdue_message(const struct account_entry *entry) {
    return entry->priority_wants == entry->wants - entry->in_use;
}

/* Rule 52: return the member with the largest overdue message that needs more than a quarter of
 * a rate limit at once, or NULL. */
static struct demand *find_large_message(const struct account *account, struct table *table) {
    struct demand *found = NULL;
    int64_t size_to_beat = table->total / PRIORITY_PARTS;

    /* Only a rate limit has such messages. */
    for (int i = 0; is_rate_limit(account) && i < table->count; i++) {
        struct demand *demand = &table->demand[i];
        const int32_t size = demand->entry->priority_wants;
        if (!reports_overdue_message(demand->entry) || size <= core_max((int32_t)size_to_beat, 1)) {
            continue;
        }
        if (size <= table->total && size <= demand->max_share) {
            found = demand;
            size_to_beat = size;
        }
    }
    return found;
}

/* Ordinary mail *starves* while it waits and priority callers want all slots. That is timed from
 * account->priority_only_since. Call this whenever it does not starve. */
static void restart_starvation_timer(struct account *account, uint64_t now) {
    account->priority_only_since = now;
}

/* Update the starvation timer, and return how many slots priority callers must leave to the others:
 * a quarter, or of a small limit one slot after three turns without any. Rule 52. */
static int64_t set_aside_for_ordinary_mail(const struct core *core, uint64_t now,
                                           struct account *account, const struct table *table) {
    int64_t kept = table->total / PRIORITY_PARTS;
    int64_t priority_wants = 0;
    int64_t ordinary_wants = 0;

    for (int i = 0; i < table->count; i++) {
        priority_wants += table->demand[i].entry->priority_wants;
        ordinary_wants += table->demand[i].entry->wants - table->demand[i].entry->priority_wants;
    }

    if (priority_wants == 0 || priority_wants < table->total || ordinary_wants == 0) {
        restart_starvation_timer(account, now);
    }
    if (kept == 0 && table->total > 0) {
        const uint64_t patience_ms = (uint64_t)(PRIORITY_PARTS - 1) * core->timers.rotation;
        kept = now - account->priority_only_since >= patience_ms ? 1 : 0;
    }
    return MIN(kept, ordinary_wants);
}

/* Rule 52: the demand of priority callers is served first. Divide that level. */
static void allocate_to_priority_demand(const struct core *core, uint64_t now,
                                        struct account *account, struct table *table) {
    const int64_t kept = set_aside_for_ordinary_mail(core, now, account, table);
    table->unassigned = table->total - kept;

    struct demand *large = find_large_message(account, table);
    /* An overdue message gets all that it needs, because a part would be of no use to it. */
    if (large != NULL) {
        large->target = large->entry->priority_wants;
        table->unassigned =
            table->unassigned > large->target ? table->unassigned - large->target : 0;
    }

    const int32_t each = allocate_max_min_fair(table, priority_demand_of);
    distribute_remainder_slots(account, table, each);
    for (int i = 0; i < table->count; i++) {
        table->demand[i].priority_part = table->demand[i].target;
    }
}

/* Divide the level of all demand. Rules 18 and 52: slots for priority callers are a part of a
 * member's equal share, and no addition to it. So divide again without each member whose priority
 * part exceeds such a share.
 * @return as allocate_max_min_fair() */
static int32_t allocate_to_all_demand(struct table *table) {
    int32_t each = 0;
    bool again = true;

    while (again) {
        table->unassigned = table->total;
        for (int i = 0; i < table->count; i++) {
            struct demand *demand = &table->demand[i];
            demand->target = demand->priority_only ? demand->priority_part : 0;
            table->unassigned -= demand->target;
        }
        each = allocate_max_min_fair(table, total_demand_of);

        again = false;
        for (int i = 0; i < table->count; i++) {
            struct demand *demand = &table->demand[i];
            if (demand->priority_part > demand->target) {
                demand->priority_only = true;
                again = true;
            }
            if (!demand->priority_only) {
                demand->has_remainder_slot = false; /* its target of the level before is void */
            }
        }
    }
    return each;
}

/* Return what an even split allows a member, even if it wants less.
 * @param each  from allocate_to_all_demand() */
static int32_t even_share_of(const struct demand *demand, int32_t each) {
    const int32_t unwanted = demand->priority_only ? 0 : core_max(each - demand->extra_wanted, 0);

    return demand->target - (int32_t)demand->has_remainder_slot + unwanted;
}

static bool ordinary_mail_uses_a_slot(const struct demand *demand) {
    return demand->target > demand->priority_part && demand->entry->in_use >= demand->target;
}

/* Update what later divisions need to know of a member whose demand has been served: its place in
 * the rotation, its burst, and whether ordinary mail starves.
 * @param each  from allocate_to_all_demand() */
static void update_timers_of_member(const struct core *core, uint64_t now, struct account *account,
                                    struct demand *demand, int32_t each) {
    record_use_of_remainder_slot(core, now, demand->entry, even_share_of(demand, each));
    track_demand_burst(now, demand);
    if (ordinary_mail_uses_a_slot(demand)) {
        restart_starvation_timer(account, now);
    }
}

/* Rule 18. */
void account_compute_target_shares(const struct core *core, uint64_t now, struct account *account,
                                   struct table *table) {
    begin_rotation_turn(core, now, account);
    allocate_to_priority_demand(core, now, account, table);
    const int32_t each = allocate_to_all_demand(table);
    distribute_remainder_slots(account, table, each);

    int64_t users = 0;
    bool all_reported = true;
    for (int i = 0; i < table->count; i++) {
        struct demand *demand = &table->demand[i];
        update_timers_of_member(core, now, account, demand, each);
        if (demand->target > 0) {
            users++;
        }
        if (all_reported && !has_reported(demand->entry)) {
            all_reported = false;
        }
    }

    /* No headroom near the limit, where slots would only move to and fro. None either before all
     * have reported, because it would all be taken from the first member that reports as idle. */
    if (table->unassigned >= HEADROOM_MIN * users && all_reported) {
        allocate_max_min_fair(table, burst_headroom_of);
    }
    allocate_max_min_fair(table, share_to_keep_of);
    allocate_max_min_fair(table, reserve_of);
}
