/* SPDX-License-Identifier: MIT */
/*
 * The functions of <slotshare/stat.h>, which show a segment to monitors: its totals, and then
 * its counters, owners, slots and members, each of which is passed to a visitor.
 *
 * An *owner* is a thread that can hold slots, and the *leader* is the first owner of a process.
 * Slot records are allocated to processes in *chunks*, and each chunk is marked with the state
 * word of its leader.
 *
 * Workers change the segment meanwhile, so the numbers are no snapshot. The segment may also be
 * damaged, so each index that is read from it is checked.
 */
#include <slotshare/stat.h>

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/macros.h"
#include "conf/ruleset/describe.h"
#include "shm/api/handle.h"
#include "shm/api/pacing.h"
#include "shm/api/readonly_view.h"
#include "shm/limits/caps.h"
#include "shm/limits/excess.h"
#include "shm/limits/written_names.h"
#include "shm/segment/atomic_copy.h"
#include "shm/segment/liveness.h"
#include "shm/segment/lock.h"
#include "shm/table/counter.h"
#include "shm/table/rate_window.h"

enum {
    PEAK_MASK = 0xfffff, /* a count has 20 bits */
    FIRST_OWNER = 1,     /* owner record 0 is not used, so that 0 can mean none */
    ALL_PROCESSES = 0,   /* for count_held_connections() */
};

/* Return the time since `then`; 0 if `then` is not set or lies in the future. */
static uint64_t elapsed_ms(uint64_t now, uint64_t then) {
    return then != 0 && now > then ? now - then : 0;
}

/* ---- who waits ------------------------------------------------------------------------------- */

/* Return how long this owner has waited. */
static int64_t owner_wait_time_ms(const struct owner *owner) {
    return (int64_t)elapsed_ms(clock_boot(), READ(owner->waits_since));
}

/* The owners that wait for a slot of a counter. */
struct waiters {
    int count;
    int64_t longest_ms; /* how long the first of them has waited */
};

/* Return the waiters of each of the first `counters` counters, by index. Free the array with
 * free().
 * @return NULL: out of memory */
static struct waiters *count_waiters_per_counter(const struct segment *segment, uint32_t counters) {
    struct waiters *all =
        calloc(counters + 1, sizeof *all); /* 1 more, because calloc(0) can be NULL */
    if (all == NULL) {
        return NULL;
    }

    for (uint32_t i = FIRST_OWNER; i < owner_count(segment); i++) {
        const uint32_t waiting = READ(segment->owners[i].waiting); /* a counter's index + 1 */
        if (waiting != NONE && waiting <= counters) {
            struct waiters *of_counter = &all[waiting - 1];
            const int64_t waited_ms = owner_wait_time_ms(&segment->owners[i]);
            of_counter->longest_ms = MAX(waited_ms, of_counter->longest_ms);
            of_counter->count++;
        }
    }
    return all;
}

/* ---- statistics ------------------------------------------------------------------------------ */

/* Copy at most size - 1 bytes and add a NUL, because a reload can overwrite the text meanwhile. */
static void copy_text(char *to, size_t size, const char *from) {
    *stpncpy(to, from, size - 1) = '\0';
}

/* Count the connections with slots. A connection with several counters has a slot record for each,
 * so subtract the records that are linked to another.
 * @param leader_state  count only those of this leader's process, or ALL_PROCESSES */
static uint32_t count_held_connections(const struct segment *segment, uint64_t leader_state) {
    int64_t held = 0; /* below 0 in a damaged segment */

    for (uint32_t chunk = 0; chunk < chunk_count(segment); chunk++) {
        uint64_t state = READ(segment->chunks[chunk]);
        if (state == 0 || (leader_state != ALL_PROCESSES && state != leader_state)) {
            continue;
        }

        for (uint32_t i = 0; i < SLOTS_PER_CHUNK; i++) {
            uint64_t word = READ(segment->slots[chunk * SLOTS_PER_CHUNK + i].word);
            if (slot_state(word) != SLOT_FREE) {
                held += 1 - (int64_t)slot_linked_count(word);
            }
        }
    }
    return held > 0 ? (uint32_t)held : 0;
}

static void fill_cluster_stat(const struct segment *segment, const struct ruleset *rules,
                              struct slotshare_segment_stat *out) {
    copy_text(out->node, sizeof out->node, ruleset_summary(rules).node);
    out->bridge_alive = readonly_bridge_is_running(segment);

    uint64_t session_end = READ(segment->header->session_end);
    out->session = !out->clustered || segment_in_session(segment);
    if (out->clustered && session_end != UINT64_MAX && session_end != 0) {
        out->session_left_ms = (int64_t)(session_end - clock_boot());
    }

    out->drained = caps_node_is_drained(segment);

    /* Without a coordinator, the index is -1, which is no member. */
    struct ruleset_member coordinator;
    if (ruleset_member_at(rules, (uint32_t)READ(segment->header->coordinator), &coordinator)) {
        copy_text(out->coordinator, sizeof out->coordinator, coordinator.name);
    }
}

int slotshare_stat_segment(slotshare *handle, struct slotshare_segment_stat *out) {
    if (handle == NULL || out == NULL) {
        return SLOTSHARE_EINVAL;
    }

    const struct segment *segment = &handle->segment;
    const struct header *header = segment->header;
    *out = (struct slotshare_segment_stat){
        .layout = LAYOUT_VERSION,
        .incarnation = header->incarnation,
        .age_ms = elapsed_ms(clock_boot(), header->created),
        .counters_used = readonly_counters_used(segment),
        .counters_room = counter_count(segment),
        .counters_max = segment->counter_max,
        .owners_used = readonly_owners_used(segment, FIRST_OWNER),
        .owners_max = segment->owner_max - FIRST_OWNER,
        .slots_used = count_held_connections(segment, ALL_PROCESSES),
        .slots_max = segment->chunk_max * SLOTS_PER_CHUNK,
        .reaps = READ(header->reaps),
        .slots_reaped = READ(header->slots_reaped),
        .clustered = segment_is_clustered(segment)};
    memcpy(out->name, segment->name, sizeof out->name);
    memcpy(out->path, segment->path, sizeof out->path);

    struct ruleset rules = segment_rules(segment, &out->rules);
    fill_cluster_stat(segment, &rules, out);

    return READ(header->closed) || !segment_file_is_current(segment) ? SLOTSHARE_EGONE
                                                                     : SLOTSHARE_OK;
}

int slotshare_file(slotshare *handle, char *path, size_t size) {
    if (handle == NULL || path == NULL || size == 0) {
        return SLOTSHARE_EINVAL;
    }

    const struct ruleset rules = segment_rules(&handle->segment, NULL);
    copy_text(path, size, ruleset_summary(&rules).file);
    return SLOTSHARE_OK;
}

/* Describe a counter and its limit, apart from its waiters. @return false: this entry has no
 * counter */
static bool fill_counter_stat(const struct readonly_view *view, uint32_t index,
                              struct slotshare_counter_stat *out, struct slotshare_detail *detail) {
    const struct segment *segment = &view->segment;
    const struct counter *counter = &segment->counters[index];
    *out = (struct slotshare_counter_stat){.index = index};
    char stored[SLOTSHARE_COUNTER_MAX + 1];
    if (!counter_is_live(counter) || counter_name(segment, index, stored) < 0) {
        return false;
    }

    struct counter_setup setup;
    struct ruleset_match match;
    const bool has_rule = caps_get_setup_and_rule(segment, stored, &match, &setup);
    if (!has_rule && strcmp(counter_as_stored(segment, stored).text, stored) != 0) {
        return false; /* it is left over, and a renamed quota has its name now */
    }

    memcpy(out->name, counter_as_written(segment, stored).text, sizeof out->name);
    uint64_t cap = readonly_counter_cap(view, counter, stored, &setup);
    out->scope = setup.scope;
    out->lowered = setup.reply[0] != '\0' || pacing_slows_counter(segment, out->name);
    readonly_get_limit_details(segment, &match, &setup, detail);
    describe_limit_source(detail, out->source, sizeof out->source);

    out->limit = caps_effective_limit(&setup);
    out->share = readonly_share(view, cap, &setup);
    out->reserve = cap_decode_limit(cap_reserve(cap));

    out->in_use = counter_in_use(segment, counter);
    out->earlier = (int)counter_carried_over_connections(counter);
    out->peak = counter_is_rate(segment, counter) ? 0 : (int)(READ(counter->peak) & PEAK_MASK);
    out->cluster_in_use = readonly_cluster_in_use(counter, out->in_use);
    out->contended = READ(counter->contended) != 0;
    out->takes = READ(counter->takes);
    out->refusals = READ(counter->refusals);
    out->observed = (cap & CAP_OBSERVE) != 0;
    out->would_refuse = READ(counter->would_refuse);
    out->seconds = (uint32_t)rate_packed_window_length(segment, index);

    /* The connections above the cap, and how long they may stay. */
    out->excess = (int)excess_count_above_cap(cap, readonly_ceiling(&setup),
                                              readonly_share_before_ceiling(view, cap),
                                              (uint32_t)out->in_use);
    uint64_t deadline = out->excess != 0 ? excess_release_deadline(segment, counter) : UINT64_MAX;
    out->excess_left_ms = deadline == UINT64_MAX ? 0 : (int64_t)(deadline - clock_boot());
    return true;
}

/* Return how many entries at the start of the counter table can be in use. Entries are claimed
 * at a cursor, so those beyond it are free until it has wrapped around. That is most of the
 * table on most hosts, and reading each of them would cost a cache miss. */
static uint32_t count_entries_to_scan(const struct segment *segment) {
    const uint32_t used = readonly_counters_used(segment);
    const uint32_t cursor = READ(segment->header->cursor);
    const uint32_t count = counter_count(segment);
    if (cursor >= count) {
        return count;
    }

    /* If entries in use are missing before the cursor, its number has overflowed. */
    uint32_t found = 0;
    for (uint32_t i = 0; i < cursor; i++) {
        found += entry_state_kind(READ(segment->counters[i].entry_state)) != ENTRY_FREE;
    }
    return found >= used ? cursor : count;
}

int slotshare_stat_details(slotshare *handle, slotshare_detail_visitor visit, void *arg) {
    if (handle == NULL || visit == NULL) {
        return SLOTSHARE_EINVAL;
    }

    const struct segment *segment = &handle->segment;
    const uint32_t count = count_entries_to_scan(segment);
    struct readonly_view view;
    struct waiters *waiters = count_waiters_per_counter(segment, count);
    if (waiters == NULL) {
        return SLOTSHARE_ESYSTEM;
    }

    readonly_open(handle, &view);
    for (uint32_t i = 0; i < count; i++) {
        struct slotshare_counter_stat counter;
        struct slotshare_detail detail;
        /* Check this first, because most entries of a large table are free. */
        if (entry_state_kind(READ(segment->counters[i].entry_state)) == ENTRY_FREE ||
            !fill_counter_stat(&view, i, &counter, &detail)) {
            continue;
        }

        counter.waiting = waiters[i].count;
        counter.longest_wait_ms = waiters[i].count > 0 ? waiters[i].longest_ms : -1;
        if (visit(&counter, &detail, arg)) {
            break;
        }
    }

    readonly_close(&view);
    free(waiters);
    return SLOTSHARE_OK;
}

/* The visitor of slotshare_stat_counters(), which takes no details. */
struct plain_visitor {
    slotshare_counter_visitor visit;
    void *arg;
};

static int call_visitor_without_limit_details(const struct slotshare_counter_stat *counter,
                                              const struct slotshare_detail *detail, void *arg) {
    const struct plain_visitor *plain = arg;
    (void)detail;
    return plain->visit(counter, plain->arg);
}

int slotshare_stat_counters(slotshare *handle, slotshare_counter_visitor visit, void *arg) {
    struct plain_visitor plain = {.visit = visit, .arg = arg};

    if (visit == NULL) {
        return SLOTSHARE_EINVAL;
    }
    return slotshare_stat_details(handle, call_visitor_without_limit_details, &plain);
}

/* Describe an owner record.
 * @param state    its state word, as the caller has read it
 * @param lock_fd  of the lock file, whose locks show which processes are alive */
static void fill_owner_stat(const struct segment *segment, uint32_t index, uint64_t state,
                            int lock_fd, struct slotshare_owner_stat *out) {
    const struct owner *owner = &segment->owners[index];
    uint32_t leader = owner_leader(state);
    *out = (struct slotshare_owner_stat){.index = index,
                                         .leader = leader,
                                         .pid = (int32_t)READ(owner->pid),
                                         .alive = liveness_is_alive(segment, lock_fd, leader),
                                         .bridge = owner_kind(state) == OWNER_BRIDGE,
                                         .age_ms = elapsed_ms(clock_boot(), READ(owner->attached))};
    out->held = leader == index ? count_held_connections(segment, state) : 0;

    uint32_t waiting = READ(owner->waiting); /* a counter's index + 1 */
    out->waiting = waiting != NONE;
    out->waiting_on = waiting != NONE ? waiting - 1 : 0;
    out->waiting_ms = waiting != NONE ? owner_wait_time_ms(owner) : -1;

    atomic_copy_load(out->command, owner->command, sizeof out->command);
    out->command[sizeof out->command - 1] = '\0';
}

int slotshare_stat_owners(slotshare *handle, slotshare_owner_visitor visit, void *arg) {
    if (handle == NULL || visit == NULL) {
        return SLOTSHARE_EINVAL;
    }

    const struct segment *segment = &handle->segment;
    int lock_fd = readonly_open_lock_file(segment);
    for (uint32_t i = FIRST_OWNER; i < owner_count(segment); i++) {
        uint64_t state = READ(segment->owners[i].state);
        if (owner_kind(state) == OWNER_FREE) {
            continue;
        }

        struct slotshare_owner_stat owner;
        fill_owner_stat(segment, i, state, lock_fd, &owner);
        if (visit(&owner, arg)) {
            break;
        }
    }

    close_keeping_errno(lock_fd);
    return SLOTSHARE_OK;
}

int slotshare_stat_slots(slotshare *handle, slotshare_slot_visitor visit, void *arg) {
    if (handle == NULL || visit == NULL) {
        return SLOTSHARE_EINVAL;
    }

    const struct segment *segment = &handle->segment;
    uint64_t now = clock_coarse();
    int result = SLOTSHARE_OK;

    for (uint32_t i = 0; i < slot_count(segment); i++) {
        const struct slot *slot = &segment->slots[i];
        uint64_t word = READ(slot->word);
        if (slot_state(word) == SLOT_FREE) {
            continue;
        }

        uint32_t owner = slot_owner(word);
        uint32_t counter = READ(slot->counter);

        /* An invalid owner is passed on as an invalid leader. The state is read once, so that the
         * value that is checked is the one that is used. */
        uint32_t leader =
            owner < owner_count(segment) ? owner_leader(READ(segment->owners[owner].state)) : owner;
        if (leader >= owner_count(segment) || counter >= counter_count(segment)) {
            result = SLOTSHARE_EDAMAGED;
            continue;
        }

        struct slotshare_slot_stat stat = {.counter = counter,
                                           .owner = leader,
                                           .pid = (int32_t)READ(segment->owners[leader].pid),
                                           .age_ms =
                                               elapsed_ms(now, clock_tick_ms(READ(slot->since)))};
        if (visit(&stat, arg)) {
            break;
        }
    }
    return result;
}

int slotshare_stat_members(slotshare *handle, slotshare_member_visitor visit, void *arg) {
    enum { CONNECTED_MS = 2000 }; /* a member counts as connected for so long after a contact */

    if (handle == NULL || visit == NULL) {
        return SLOTSHARE_EINVAL;
    }

    const struct segment *segment = &handle->segment;
    struct ruleset rules = segment_rules(segment, NULL);
    struct ruleset_member found;
    uint64_t now = clock_boot();

    for (uint32_t i = 0; ruleset_member_at(&rules, i, &found); i++) {
        struct slotshare_member_stat member = {.drained = found.drained};
        copy_text(member.name, sizeof member.name, found.name);
        copy_text(member.url, sizeof member.url, found.url);

        uint64_t last_contact = READ(segment->header->member_contact[i]);
        member.self = strcmp(member.name, ruleset_summary(&rules).node) == 0;
        member.coordinator = READ(segment->header->coordinator) == (int)i;
        member.silent_ms = last_contact != 0 ? (int64_t)elapsed_ms(now, last_contact) : -1;
        member.connected =
            member.self || (last_contact != 0 && elapsed_ms(now, last_contact) < CONNECTED_MS);
        if (visit(&member, arg)) {
            break;
        }
    }
    return SLOTSHARE_OK;
}

/* ---- problems of the segment ----------------------------------------------------------------- */

/* Return whether processes use a segment at the same path of another file system, which means that
 * the containers of this machine do not share theirs. The nodes of a cluster need not share one,
 * nor need containers that boot a system, which are hosts of their own. Only monitors check this.
 */
static bool is_split_across_containers(const struct segment *segment) {
    if (!segment->read_only || segment_is_clustered(segment)) {
        return false;
    }
    if (access("/run/systemd/container", F_OK) == 0) {
        return false;
    }
    return lock_has_in_use_marker(liveness_marker_location(segment), /* apart = */ true);
}

int slotshare_trouble(slotshare *handle, char *text, size_t size) {
    if (handle == NULL) {
        return SLOTSHARE_EINVAL;
    }

    const struct segment *segment = &handle->segment;
    const struct error_text out = {.text = text, .size = size};

    /* `trouble` is SLOTSHARE_EBUSY, which is negative, or an errno, or 0. */
    const int trouble = segment_awaits_replacement(segment) ? SLOTSHARE_EBUSY
                                                            : readonly_table_growth_errno(segment);

    error_set(&out, "%s", "");
    if (trouble == SLOTSHARE_EBUSY) {
        error_set(
            &out,
            "%s: another version of slotshare needs a new segment, and its mail waits until no "
            "process uses this one: restart the programs that use it",
            segment->path);
    } else if (trouble == ENOSPC) {
        error_set(&out,
                  "%s: its tables cannot grow, because the file system is full: free some space "
                  "there, or new connections are refused",
                  segment->path);
    } else if (trouble != 0) {
        error_set(&out,
                  "%s: its tables cannot grow (%s): free memory, or new connections are refused",
                  segment->path, strerror(trouble));
    } else if (is_split_across_containers(segment)) {
        const int directory_length = (int)(strrchr(segment->path, '/') - segment->path);
        error_set(&out,
                  "containers on this machine count their connections separately, because each has "
                  "its own %s, so limits can be exceeded. Start all of them with one volume: "
                  "-v slotshare:%.*s. If you want separate limits, give each container another "
                  "'segment' in [node] and in its mail server's settings, and restart it",
                  segment->path, directory_length, segment->path);
        return EXDEV;
    }
    return trouble;
}
