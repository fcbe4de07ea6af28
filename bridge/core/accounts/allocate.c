/* SPDX-License-Identifier: MIT */
/* Divide the slots of one contended counter among the members, by max-min fairness in levels of
 * priority. A share grows only from slots that are known to be free, so moving a slot takes two
 * steps: shrink one share, and raise another after the member has confirmed it. */
#include "bridge/core/internal.h"

/* A member among which slots are divided. */
struct demand {
    struct account_entry *entry;
    int32_t base_share, most; /* its base share, and the most that it takes */
    int32_t asks;             /* slots that it wants above its target, on the level being divided */
    int32_t target;
    int32_t first; /* part of the target that is for priority callers */
    bool odd;      /* its target includes a slot that is left over by the division */
    bool ends;     /* `first` is above what the others get, so it is the whole target */
    bool bursts;
};

struct table {
    struct demand demand[CORE_MEMBERS_MAX]; /* the demands of the members that have a session */
    int count;
    int64_t cap;     /* the most slots that these members can have together */
    int64_t left;    /* the part of `cap` that their targets leave */
    int64_t lowered; /* free slots of a lower limit, if there is one */
    bool recalls;    /* the loans of that limit end, because a member lacks its proposal */
};

/* Sort the demands. Equal ones keep their order, but begin with number `first`.
 * @return their number */
static int sort_demands(struct table *table, uint64_t first,
                        bool (*before)(const struct demand *, const struct demand *),
                        struct demand *sorted[]) {
    const int count = table->count;

    for (int i = 0; i < count; i++) {
        struct demand *demand = &table->demand[(first + (uint64_t)i) % (uint64_t)count];
        int at = i;
        for (; at > 0 && before(demand, sorted[at - 1]); at--) {
            sorted[at] = sorted[at - 1];
        }
        sorted[at] = demand;
    }
    return count;
}

/* ---- max-min fairness ---- */

static bool has_smaller_demand(const struct demand *a, const struct demand *b) {
    return a->asks < b->asks;
}

/* What a member asks for on one level, including all that it got on the levels before. */
typedef int32_t (*level)(const struct demand *demand);

/* Divide what the levels before have left, by integer max-min fairness. No member could get more
 * unless another one with no more got less. @return the most that one member got. Rule 18. */
static int32_t allocate_max_min_fair(struct table *table, level asks) {
    struct demand *sorted[CORE_MEMBERS_MAX];
    int32_t each = 0;
    int64_t all = 0;

    for (int i = 0; i < table->count; i++) {
        struct demand *demand = &table->demand[i];
        demand->asks = core_max(core_min(asks(demand), demand->most) - demand->target, 0);
        all += demand->asks;
    }
    if (all == 0 || table->left <= 0) {
        return 0;
    }
    sort_demands(table, 0, has_smaller_demand, sorted);
    for (int i = 0; i < table->count; i++) {
        int64_t part = table->left / (table->count - i);
        bool full = i > 0 && each < sorted[i - 1]->asks;
        each = full ? each : part < sorted[i]->asks ? (int32_t)part : sorted[i]->asks;
        sorted[i]->target += each;
        table->left -= each;
    }
    return each;
}

/* ---- turns: which members get the slots that do not divide ----
 *
 * Such a slot is called odd. A connection may need odd slots of several counters at once. So all
 * counters change turns together, and a member may keep an idle odd slot while another counter
 * drains elsewhere. */

/* Rank the members when a turn begins. A turn lasts at least TURN_DRAINS times as long as slots
 * took to move in it, so that few are unused. All turns end at multiples of their length. Rule 36.
 */
static void begin_rotation_turn(const struct core *core, uint64_t now, struct account *account) {
    uint64_t part = core->timers.rotation / TURN_PARTS;
    uint64_t turn = now / part, length = 1;
    bool always_long = core->lead.accounts > SLICE_ACCOUNTS;

    while (length < TURN_PARTS && (always_long || length * part < TURN_DRAINS * account->slowest)) {
        length *= 2;
    }
    if (turn / length == account->turn / length) {
        return;
    }
    account->turn = turn;
    account->slowest /= 2;
    for (int i = 0; i < core->peers; i++) {
        account->entry[i].rank = account->entry[i].served;
    }
}

/* Note when a member uses an odd slot, which is one above `even`. Rule 36. */
static void record_use_of_remainder_slot(const struct core *core, uint64_t now,
                                         struct account_entry *entry, int32_t even) {
    uint64_t drain = (uint64_t)core->timers.drain + core->timers.grace;

    if (entry->outstanding <= even) {
        entry->without = now;
    } else if (entry->in_use > even || now - entry->without > drain) {
        entry->served = now;
    }
}

static bool is_earlier_in_rotation(const struct demand *a, const struct demand *b) {
    return a->entry->rank < b->entry->rank;
}

/* Give the odd slots of a level to the members that used one the longest ago. Rule 36.
 * @param each  from allocate_max_min_fair() */
static void distribute_remainder_slots(const struct account *account, struct table *table,
                                       int32_t each) {
    struct demand *sorted[CORE_MEMBERS_MAX];

    /* Of equal ranks, another one is first each time, but the same for all counters. All that use
     * an odd slot have equal ranks. */
    uint64_t first = account->turn / TURN_PARTS;
    int count = sort_demands(table, first, is_earlier_in_rotation, sorted);
    for (int i = 0; i < count && table->left > 0; i++) {
        if (sorted[i]->asks > each) {
            sorted[i]->target++;
            sorted[i]->odd = true;
            table->left--;
        }
    }
}

/* ---- levels: the target of each member ---- */

static int32_t priority_demand_of(const struct demand *demand) {
    return demand->entry->first;
}

/* Callers that go first have had their part. */
static int32_t total_demand_of(const struct demand *demand) {
    return demand->ends ? 0 : demand->first + demand->entry->wants - demand->entry->first;
}

/* A member in a burst gets as much again as it wants. Others keep as much of what they have. */
static int32_t burst_headroom_of(const struct demand *demand) {
    return core_min(2 * demand->target,
                    demand->bursts ? INT32_MAX : demand->entry->share - demand->entry->headroom);
}

static int32_t share_to_keep_of(const struct demand *demand) {
    const struct account_entry *entry = demand->entry;
    return core_max(entry->share - entry->headroom, core_min(entry->share, entry->reserve));
}

static int32_t reserve_of_member(const struct demand *demand) {
    return demand->entry->reserve;
}

/* A burst begins when a share is short, and lasts while the member is refused or wants more of
 * what it got ahead. Rule 18. */
static void track_demand_burst(uint64_t now, struct demand *demand) {
    struct account_entry *entry = demand->entry;
    int32_t headroom = core_max(core_min(entry->headroom, entry->share - entry->wants), 0);
    bool lasts = now < entry->burst && (entry->wants > entry->in_use || headroom < entry->headroom);

    if (entry->limit >= 0 && (demand->target > entry->share || lasts)) {
        entry->burst = now + BURST_MS;
    }
    demand->bursts = now < entry->burst;
    entry->headroom = headroom;
}

/* Return the member with the largest overdue message, if that needs more than a quarter of a rate
 * limit at once. It shows by a `first` that is all that the member wants beyond its usage, whereas
 * that of priority bindings includes the usage. Rule 52. */
static struct demand *find_large_message(const struct account *account, struct table *table) {
    struct demand *found = NULL;
    int64_t above = table->cap / FIRST_PARTS;

    for (int i = 0; local_window_ms(account->counter) != 0 && i < table->count; i++) {
        const struct account_entry *entry = table->demand[i].entry;
        if (entry->first == entry->wants - entry->in_use &&
            entry->first > core_max((int32_t)above, 1) && entry->first <= table->cap &&
            entry->first <= table->demand[i].most) {
            found = &table->demand[i];
            above = entry->first;
        }
    }
    return found;
}

/* Divide the level of priority callers. If the others want slots, leave them a quarter. Of a
 * small limit, that is one slot after three turns without any. Rule 52. */
static void allocate_to_priority_demand(const struct core *core, uint64_t now,
                                        struct account *account, struct table *table) {
    int64_t first = 0, others = 0, kept = table->cap / FIRST_PARTS;

    for (int i = 0; i < table->count; i++) {
        first += table->demand[i].entry->first;
        others += table->demand[i].entry->wants - table->demand[i].entry->first;
    }
    if (first == 0 || first < table->cap || others == 0) {
        account->all_first = now;
    }
    if (kept == 0 && table->cap > 0) {
        kept = now - account->all_first >= (uint64_t)(FIRST_PARTS - 1) * core->timers.rotation;
    }
    table->left = table->cap - (kept < others ? kept : others);
    struct demand *large = find_large_message(account, table);
    if (large != NULL) { /* a part would be of no use to it */
        large->target = large->entry->first;
        table->left = table->left > large->target ? table->left - large->target : 0;
    }
    distribute_remainder_slots(account, table, allocate_max_min_fair(table, priority_demand_of));
    for (int i = 0; i < table->count; i++) {
        table->demand[i].first = table->demand[i].target;
    }
}

/* Divide the level of all wants. Slots for priority callers are a part of a member's equal
 * share, and no addition. So divide again without each member that has more of these than such a
 * share. @return as allocate_max_min_fair(). Rules 18, 52. */
static int32_t allocate_to_all_demand(struct table *table) {
    int32_t each = 0;

    for (bool again = true; again;) {
        table->left = table->cap;
        for (int i = 0; i < table->count; i++) {
            struct demand *demand = &table->demand[i];
            demand->target = demand->ends ? demand->first : 0;
            table->left -= demand->target;
        }
        each = allocate_max_min_fair(table, total_demand_of);
        again = false;
        for (int i = 0; i < table->count; i++) {
            struct demand *demand = &table->demand[i];
            again = again || demand->first > demand->target;
            demand->ends = demand->ends || demand->first > demand->target;
            demand->odd = demand->odd && demand->ends;
        }
    }
    return each;
}

/* Set the targets level by level. Their sum is at most cap. Rule 18. */
static void compute_target_shares(const struct core *core, uint64_t now, struct account *account,
                                  struct table *table) {
    int64_t users = 0;
    bool reported = true;

    begin_rotation_turn(core, now, account);
    allocate_to_priority_demand(core, now, account, table);
    int32_t each = allocate_to_all_demand(table);
    distribute_remainder_slots(account, table, each);
    for (int i = 0; i < table->count; i++) {
        struct demand *demand = &table->demand[i];
        int32_t unwanted = demand->ends ? 0 : core_max(each - demand->asks, 0);
        record_use_of_remainder_slot(core, now, demand->entry,
                                     demand->target - demand->odd + unwanted);
        track_demand_burst(now, demand);
        if (demand->target > demand->first && demand->entry->in_use >= demand->target) {
            account->all_first = now;
        }
        users += demand->target > 0 ? 1 : 0;
        reported = reported && demand->entry->limit >= 0;
    }
    /* Near the limit, slots would only move to and fro. Before all have reported, the first idle
     * member would give them all. */
    if (table->left >= HEADROOM_MIN * users && reported) {
        allocate_max_min_fair(table, burst_headroom_of);
    }
    allocate_max_min_fair(table, share_to_keep_of);
    allocate_max_min_fair(table, reserve_of_member);
}

/* ---- what is free ---- */

/* Return the limit to divide: the lowest that this node or a live member has, or a higher one that
 * is allocated before its commit. Rule 20. */
static int32_t limit_to_allocate(const struct core *core, const struct account *account) {
    const struct counter *counter = account->counter;
    int32_t limit = counter->limit.slots;

    for (int i = 0; i < core->peers; i++) {
        int32_t theirs = account->entry[i].limit;
        if (core->peer[i].lead.state == PEER_LIVE && theirs >= 0 && theirs < limit) {
            limit = theirs;
        }
    }
    bool raised = limit == counter->limit.slots && limit_rises_before_commit(core, counter);
    return raised ? counter->pending.slots : limit;
}

/* A raise that is allocated before its commit may be committed elsewhere. So count members with
 * what they have when they learn of that. Rule 45. */
static int32_t slots_counted_for_member(const struct core *core, const struct account *account,
                                        const struct account_entry *entry) {
    return limit_rises_before_commit(core, account->counter)
               ? min_share_after_raise(core, account, entry)
               : entry->outstanding;
}

/* Rule 45. */
int64_t account_free_slots(const struct core *core, const struct account *account) {
    bool raises = limit_rises_before_commit(core, account->counter);
    int64_t unaccounted =
        raises ? sum_reserves_of_unknown_members(core, account->counter, true) : 0;
    int64_t left = limit_to_allocate(core, account) -
                   (account->unaccounted > unaccounted ? account->unaccounted : unaccounted);

    for (int i = 0; i < core->peers; i++) {
        left -= account->entry[i].peer != NULL
                    ? slots_counted_for_member(core, account, &account->entry[i])
                    : 0;
    }
    return left;
}

/* Rule 47. */
int64_t account_grantable_slots(const struct core *core, const struct account *account) {
    int32_t known = core_max(account->announced, account->counter->limit.slots);

    return account_free_slots(core, account) -
           core_max(limit_to_allocate(core, account) - known, 0);
}

/* ---- from the current shares to the targets ---- */

/* Return true if the member certainly has a session. One that was just admitted may not know that
 * yet. */
static bool member_surely_has_session(const struct peer *peer) {
    return peer->lead.state == PEER_LIVE && peer->lead.reported;
}

/* Rules 45, 50. */
static void gather_member_demands(const struct core *core, const struct account *account,
                                  int64_t left, struct table *table) {
    int32_t limit = account->counter->limit.slots;

    int64_t lowered = table->lowered = free_slots_under_lower_limit(core, account);

    table->recalls = account_has_lower_grant_limit(account) &&
                     account_next_grant_limit(core, account->counter) != account->grant_limit;
    table->count = 0;
    table->cap = left;
    for (int i = 0; i < core->peers; i++) {
        struct account_entry *entry = &account->entry[i];
        if (entry->peer == NULL || !member_surely_has_session(entry->peer)) {
            continue;
        }
        int32_t most = entry->pending_cap;
        if (entry->peer->lead.proposed != core->persistent.raised) {
            most = core_min(most, limit); /* it refuses more than the limit in its file */
        }
        int32_t base_share = entry->base_share;
        if (account_has_lower_grant_limit(account)) {
            base_share = account_base_share(core, account, entry->peer);
            /* Its first grant of this grant limit must not raise its cap. */
            int32_t cap = entry->grant_limit == account->grant_limit
                              ? entry->held
                              : core_min(entry->held, base_share);
            entry->share = core_min(entry->share, cap);
            most = entry->peer->absent ? 0 : table->recalls ? core_min(most, base_share) : most;
        }
        table->demand[table->count++] =
            (struct demand){.entry = entry, .base_share = base_share, .most = most};
        table->cap += slots_counted_for_member(core, account, entry);
        lowered += entry->held;
    }
    table->cap = lowered < table->cap ? lowered : table->cap;
}

/* Divide only what account_max_for_live_members() leaves of the limit. No share grows into what a
 * member holds that has just lost its session, as at a restart. Once it is gone, it counts only
 * against the whole limit, because otherwise the reserve of a dead host could stop all mail.
 * Rule 20. */
static void apply_ceiling_to_limit(const struct core *core, const struct account *account,
                                   struct table *table) {
    const int32_t ceiling = account_max_for_live_members(core, account);
    int64_t most = ceiling;

    table->cap = most < table->cap ? most : table->cap;
    for (int i = 0; ceiling != INT32_MAX && i < core->peers; i++) {
        const enum peer_state state = core->peer[i].lead.state;
        most -= state == PEER_LIVE || state == PEER_LOST ? account->entry[i].held : 0;
    }
    table->lowered = most < table->lowered ? most : table->lowered;
}

/* Return its base share, or less if a pending file of the member allows less. */
static int32_t effective_base_share(const struct demand *demand) {
    return core_min(demand->base_share, demand->entry->pending_cap);
}

/* If no member has wanted more than its share for a while, return all shares to the base shares,
 * and then drop the account. @return true: the account was dropped. Rules 19, 44. */
static bool return_to_base_shares(struct core *core, uint64_t now, struct account *account,
                                  struct table *table) {
    int64_t left = table->cap;
    bool hungry = limit_to_allocate(core, account) < account->counter->limit.slots ||
                  account_max_for_live_members(core, account) != INT32_MAX;
    bool base_share = true, all = true;

    for (int i = 0; i < table->count; i++) {
        const struct account_entry *entry = table->demand[i].entry;
        hungry =
            hungry || entry->wants > entry->share || entry->wants > table->demand[i].base_share;
        base_share = base_share && entry->outstanding == effective_base_share(&table->demand[i]) &&
                     entry->confirmed && entry->grant_limit == account->grant_limit;
        left -= entry->base_share;
    }
    if (hungry) {
        account->calm_since = CORE_NEVER;
        return false;
    }
    if (account->calm_since == CORE_NEVER) {
        account->calm_since = now;
    }
    if (now - account->calm_since <= core->timers.calm) {
        return false;
    }
    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        all = all && (peer->lead.state == PEER_NONE || member_surely_has_session(peer));
    }
    /* `unaccounted` can include events of former members. A new account would not know of them. */
    bool forgets = left < 0;
    if (base_share && all && !forgets) {
        account_drop(core, account);
        core->lead.whole_due = core_earlier(core->lead.whole_due, now + WHOLE_LESS_MS);
        return true;
    }
    for (int i = 0; i < table->count; i++) {
        table->demand[i].target = effective_base_share(&table->demand[i]);
    }
    return false;
}

/* Queue a grant. For a larger share, `outstanding` was raised before. */
static void queue_share_grant(struct core *core, struct account *account,
                              struct account_entry *entry, int32_t share) {
    entry->share = share;
    account_assign_grant_number(core, account, entry);
    entry->resend = 0;
    account->granting = true;
    schedule_broadcast_at(core, 0);
    core->stats.grants++;
}

static int32_t slots_above_target(const struct demand *demand) {
    return demand->entry->share - demand->target;
}

static bool has_more_spare_slots(const struct demand *a, const struct demand *b) {
    return slots_above_target(a) > slots_above_target(b);
}

/* Reduce shares by what is missing, first where most can be spared. */
static void shrink_shares(struct core *core, struct account *account, struct table *table,
                          int64_t missing) {
    struct demand *sorted[CORE_MEMBERS_MAX];

    sort_demands(table, 0, has_more_spare_slots, sorted);
    for (int i = 0; i < table->count && missing > 0 && slots_above_target(sorted[i]) > 0; i++) {
        int32_t most = slots_above_target(sorted[i]);
        int32_t less = most < missing ? most : (int32_t)missing;
        sorted[i]->entry->headroom -= less;
        queue_share_grant(core, account, sorted[i]->entry, sorted[i]->entry->share - less);
        missing -= less;
    }
}

/* If priority callers need slots that are in use, lower every other target by at least one.
 * Then they get the next slot that is released, on whichever member.
 * @return true: they do. Rule 52. */
static bool reclaim_slots_for_priority_callers(struct table *table, int64_t left) {
    int64_t needed = 0;

    for (int i = 0; i < table->count; i++) {
        const struct demand *demand = &table->demand[i];
        bool fits =
            demand->first == demand->entry->first; /* else, such callers take turns anyway */
        needed += fits ? core_max(demand->first - demand->entry->outstanding, 0) : 0;
        left += core_max(demand->entry->outstanding - demand->entry->wants, 0);
    }
    if (needed == 0 || needed <= left) {
        return false;
    }
    for (int i = 0; i < table->count; i++) {
        struct demand *demand = &table->demand[i];
        demand->target =
            core_max(core_min(demand->target, demand->entry->outstanding - 1), demand->first);
    }
    return true;
}

static bool share_is_raised_first(const struct demand *a, const struct demand *b) {
    const struct account_entry *one = a->entry, *other = b->entry;
    if ((one->share < a->first) != (other->share < b->first)) {
        return one->share < a->first;
    }
    return one->share != other->share ? one->share < other->share : one->served < other->served;
}

/* Raise shares, but only from free slots: for priority callers, then the smallest.
 * `outstanding` rises before the grant is sent. Rules 15, 50. */
static void grow_shares(struct core *core, struct account *account, struct table *table,
                        int64_t left) {
    struct demand *sorted[CORE_MEMBERS_MAX];

    sort_demands(table, 0, share_is_raised_first, sorted);
    for (int i = 0; i < table->count; i++) {
        struct account_entry *entry = sorted[i]->entry;
        /* If more is out than there is, some of `outstanding` may have drained already. No share
         * grows into that. */
        int64_t most = entry->outstanding + left;
        most = entry->held + table->lowered < most ? entry->held + table->lowered : most;
        int64_t next = sorted[i]->target < most ? sorted[i]->target : most;
        if (next > entry->share) {
            entry->headroom += sorted[i]->bursts ? (int32_t)next - entry->share : 0;
            table->lowered -= next > entry->held ? next - entry->held : 0;
            if (next > entry->outstanding) {
                left -= next - entry->outstanding;
                entry->outstanding = (int32_t)next;
            }
            queue_share_grant(core, account, entry, (int32_t)next);
        }
    }
}

/* Count accounts that exceed the limit for no known reason. Old readings, pending files and a
 * higher grant limit are such reasons. So are events of a rate limit that no member reports, or
 * that were made under a higher limit. */
static void count_accounts_over_limit(struct core *core, struct account *account, int64_t left) {
    if (!coordinator_knows_all_members(core)) {
        return;
    }
    if (left >= 0) {
        account->too_much = false;
    } else if (core_any_config_pending(core) || account->grant_limit != 0 ||
               local_window_ms(account->counter) != 0) {
        account->too_much = true;
    } else if (!account->too_much && !account->counter->limit.observed &&
               limit_to_allocate(core, account) == account->counter->limit.slots) {
        core->stats.over_allocated++;
    }
}

/* Note how long a member takes to return slots. */
static void note_drain_time(struct account *account, uint64_t now, struct account_entry *entry) {
    if (entry->outstanding <= entry->share) {
        entry->draining = 0;
    } else if (entry->draining == 0) {
        entry->draining = now;
    } else if (now - entry->draining > account->slowest) {
        account->slowest = now - entry->draining;
    }
}

/* Grant shares again that members have, but must store. Rules 43, 45, 47. */
static void regrant_unstored_shares(struct core *core, struct account *account,
                                    const struct table *table, int64_t left) {
    bool rate = local_window_ms(account->counter) != 0;
    /* Other members can have what a commit would give to a member without a record: if a higher
     * limit is allocated before its commit, if the parts of a rate limit change, or if too many of
     * its events count. */
    bool gives = rate && core->pending.members != 0 &&
                 (left < 0 || rate_shares_will_change(core, account->counter));
    bool all = limit_rises_before_commit(core, account->counter) || gives;

    for (int i = 0; i < table->count; i++) {
        struct account_entry *entry = table->demand[i].entry;
        const struct coordinator_view *lead = &entry->peer->lead;
        /* It can take less of a rate limit than its share, until it is granted that (42). If the
         * account exceeds the limit, it gets the part that fits. */
        const int64_t fits = entry->share + (left < 0 ? left : 0);
        bool less = rate && entry->cap < fits && entry->cap < entry->wants;
        if ((all && entry->grant <= lead->grant_proposed) ||
            entry->grant_limit != account->grant_limit) {
            queue_share_grant(core, account, entry, entry->share);
        } else if (less && entry->confirmed && lead->proposed == 0) {
            queue_share_grant(core, account, entry, (int32_t)fits);
        }
    }
}

void divide_slots_among_members(struct core *core, uint64_t now, struct account *account) {
    struct table table;

    account_expire_usage(core, now, account);
    account_set_grant_limit(core, now, account,
                            account->grant_limit != 0 && account_free_slots(core, account) >= 0);
    int64_t left = account_free_slots(core, account), room = account_grantable_slots(core, account);
    count_accounts_over_limit(core, account, left);
    gather_member_demands(core, account, left, &table);
    account->recall = room < 0 || table.lowered < 0 ? account->recall : CORE_NEVER;
    apply_ceiling_to_limit(core, account, &table);
    compute_target_shares(core, now, account, &table);
    if (return_to_base_shares(core, now, account, &table)) {
        return;
    }
    bool all =
        reclaim_slots_for_priority_callers(&table, table.lowered < room ? table.lowered : room) ||
        table.recalls;
    int64_t needed = 0, coming = left, lowered = table.lowered; /* free, or draining */
    for (int i = 0; i < table.count; i++) {
        struct account_entry *entry = table.demand[i].entry;
        needed += core_max(table.demand[i].target - entry->share, 0);
        coming += core_max(entry->outstanding - entry->share, 0);
        lowered += core_max(entry->held - entry->share, 0);
        note_drain_time(account, now, entry);
    }
    shrink_shares(core, account, &table,
                  all ? INT64_MAX : needed - (lowered < coming ? lowered : coming));
    grow_shares(core, account, &table, room);
    regrant_unstored_shares(core, account, &table, left);
}
