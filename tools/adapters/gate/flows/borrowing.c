/* SPDX-License-Identifier: MIT */
/* Let a flow use a slot that its program has acquired itself, so that the connection is not
 * counted twice. slot_owner.c has found that program's process, the flow's `slot_owner`.
 *
 * The gate does not know which slot belongs to which connection, so it compares numbers: a
 * process can lend as many slots as it holds, each to one flow at a time. If the flow's receiver
 * has a connection limit of its own, the process must also have a spare slot in a counter of
 * that limit. Flows remember such a counter by a hash of its name. */
#include <slotshare/stat.h>
#include <string.h>

#include "tools/adapters/gate/flows/flow.h"

/* In place of a counter's hash, which is never 0. */
enum { ANY_COUNTER = 0 };

/* A search for a process's slots of the counters that belong to one destination. */
struct slot_search {
    pid_t pid;
    const struct slotshare_explanation *limits; /* the limits of the flow */
    uint32_t counter;       /* the index of the counter that is being examined */
    int64_t slots;          /* how many slots the process has in that counter */
    uint64_t spare_counter; /* hash of a counter with a slot to spare; 0: none was found */
};

/* Count the flows that borrow a slot of this counter from a process. */
static int64_t count_borrowers(pid_t slot_owner, uint64_t counter) {
    const struct flow *flow;
    int64_t count = 0;

    cds_list_for_each_entry(flow, &flows, place) {
        const bool is_borrower = flow->claim == CLAIM_BORROWED && flow->slot_owner == slot_owner;
        if (is_borrower && (counter == ANY_COUNTER || flow->borrowed_counter == counter)) {
            count++;
        }
    }
    return count;
}

static int count_slot_of_owning_program(const struct slotshare_slot_stat *slot, void *arg) {
    struct slot_search *search = arg;

    if (slot->pid == search->pid && slot->counter == search->counter) {
        search->slots++;
    }
    return 0;
}

static bool is_same_name(const char *name, const char *other) {
    if (name == NULL || other == NULL) {
        return name == other;
    }
    return strcmp(name, other) == 0;
}

/* The program may know its binding by another name than the gate, so compare only the rest. */
static bool is_same_destination(const char *counter, const char *other) {
    struct name_parts a, b;

    if (!name_split_counter(counter, &a) || !name_split_counter(other, &b)) {
        return false;
    }
    return is_same_name(a.limit, b.limit) &&
           is_same_name(a.connection.domain, b.connection.domain) &&
           is_same_name(a.connection.host, b.connection.host);
}

/* Is this a limit on open connections (no rate) that is set for particular receivers? */
static bool is_destination_connection_limit(const struct slotshare_limit *limit) {
    return limit->seconds == 0 && limit_is_for_specific_receiver(limit);
}

/* Set `spare_counter` if the process has more slots in this counter than flows that borrow them. */
static void look_for_spare_slot(struct slot_search *search,
                                const struct slotshare_counter_stat *counter) {
    const uint64_t hash = limits_hash_name(counter->name) | UINT64_C(1) << 63; /* never 0 */

    search->counter = counter->index;
    search->slots = 0;
    (void)slotshare_stat_slots(gate_segment.handle, count_slot_of_owning_program, search);

    const bool has_spare_slot = search->slots > count_borrowers(search->pid, hash);
    search->spare_counter = has_spare_slot ? hash : 0;
}

static bool counter_has_connections(const struct slotshare_counter_stat *counter) {
    return counter->in_use > 0 && counter->seconds == 0;
}

/* Called for each counter. Look for a spare slot if the counter belongs to a limit of the flow's
 * receiver. Return nonzero, which ends the listing, if there is one. */
static int search_counter(const struct slotshare_counter_stat *counter, void *arg) {
    struct slot_search *search = arg;

    for (uint32_t i = 0; counter_has_connections(counter) && i < search->limits->count; i++) {
        const struct slotshare_limit *limit = &search->limits->counter[i];
        if (is_destination_connection_limit(limit) &&
            is_same_destination(limit->counter, counter->name)) {
            look_for_spare_slot(search, counter);
            return search->spare_counter != 0;
        }
    }
    return 0;
}

/* Return how many slots of a process are not borrowed. A negative result means that more flows
 * borrow from the process than it has slots. */
static int64_t count_unused_slots(pid_t slot_owner) {
    return slot_owner_count_slots(slot_owner) - count_borrowers(slot_owner, ANY_COUNTER);
}

/* A slot for one destination does not cover a connection to another one that has its own limit. */
enum loan borrowing_find_programs_free_slot(const struct flow *flow, uint64_t *counter) {
    struct slot_search search = {.pid = flow->slot_owner};

    if (search.pid == 0 || count_unused_slots(search.pid) <= 0) {
        return LOAN_NO_SLOT;
    }

    bool has_own_limit = false;
    search.limits = &flow_look_up_limits(flow)->why;
    for (uint32_t i = 0; i < search.limits->count; i++) {
        if (!has_own_limit) {
            has_own_limit = is_destination_connection_limit(&search.limits->counter[i]);
        }
    }
    if (has_own_limit) {
        (void)slotshare_stat_counters(gate_segment.handle, search_counter, &search);
    }

    *counter = search.spare_counter;
    if (has_own_limit && search.spare_counter == 0) {
        return LOAN_OTHER_RECEIVER;
    }
    return LOAN_POSSIBLE;
}

/* If the program has released the slot or has ended, its connection needs a slot of the gate.
 * Only the second check in a row counts, because at the first the gate may not know yet that
 * another connection of the program has ended. */
void borrowing_recheck_borrowed_slot(struct flow *flow, int64_t now) {
    if (now < flow->look_at || gate_segment.result != SLOTSHARE_OK || flow->ends_at != 0) {
        return;
    }
    flow->look_at = now + CHECK_MS;

    if (count_unused_slots(flow->slot_owner) < 0) {
        flow->doubts++;
    } else {
        flow->doubts = 0;
    }

    if (flow->doubts > 1) {
        flow->doubts = 0;
        flow_release_slot(flow, CLAIM_MISSING);
    }
}
