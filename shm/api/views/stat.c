/* SPDX-License-Identifier: MIT */
/* The functions of <slotshare/stat.h>, which read the statistics of a segment. They write nothing,
 * and check each index that they read from the segment. */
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
#include "shm/segment/atomic_copy.h"
#include "shm/segment/liveness.h"
#include "shm/segment/lock.h"
#include "shm/table/counter.h"
#include "shm/table/rate_window.h"

enum { PEAK_MASK = 0xfffff }; /* a count has 20 bits */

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

/* @return an array for all counters; free it with free(). NULL: out of memory */
static struct waiters *count_waiters_per_counter(const struct segment *segment, uint32_t counters) {
    struct waiters *all = calloc(counters + 1, sizeof *all);

    for (uint32_t i = 1; all != NULL && i < owner_count(segment); i++) {
        const uint32_t waiting = READ(segment->owners[i].waiting);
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

/* Copy at most `size` bytes, because a reload can overwrite the text meanwhile. */
static void copy_text(char *to, size_t size, const char *from) {
    *stpncpy(to, from, size - 1) = '\0';
}

/* Count the connections with slots. A connection with several counters has a slot record for each,
 * so subtract the records that are linked to another.
 * @param leader_state  count only those of this leader's process; 0: of all processes */
static uint32_t count_held_connections(const struct segment *segment, uint64_t leader_state) {
    int64_t held = 0; /* below 0 in a damaged segment */

    for (uint32_t chunk = 0; chunk < chunk_count(segment); chunk++) {
        uint64_t state = READ(segment->chunks[chunk]);
        if (state == 0 || (leader_state && state != leader_state)) {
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

    uint64_t end = READ(segment->header->session_end);
    out->session = !out->clustered || segment_in_session(segment);
    if (out->clustered && end != UINT64_MAX && end != 0) {
        out->session_left_ms = (int64_t)(end - clock_boot());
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
    *out = (struct slotshare_segment_stat){.layout = LAYOUT_VERSION,
                                           .incarnation = header->incarnation,
                                           .age_ms = elapsed_ms(clock_boot(), header->created),
                                           .counters_used = readonly_counters_used(segment),
                                           .counters_room = counter_count(segment),
                                           .counters_max = segment->counter_max,
                                           .owners_used = readonly_owners_used(segment, 1),
                                           .owners_max = segment->owner_max - 1,
                                           .slots_used = count_held_connections(segment, 0),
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

static bool fill_counter_stat(const struct readonly_view *view, uint32_t index,
                              struct slotshare_counter_stat *out, struct slotshare_detail *detail) {
    const struct segment *segment = &view->segment;
    const struct counter *counter = &segment->counters[index];
    *out = (struct slotshare_counter_stat){.index = index};
    if (!counter_is_live(counter) || counter_name(segment, index, out->name) < 0) {
        return false;
    }

    struct counter_setup setup;
    struct ruleset_match match;
    (void)caps_get_setup_and_rule(segment, out->name, &match, &setup);
    uint64_t cap = readonly_counter_cap(view, counter, out->name, &setup);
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

    out->excess = (int)excess_count_above_cap(cap, readonly_ceiling(&setup),
                                              readonly_share_before_ceiling(view, cap),
                                              (uint32_t)out->in_use);
    uint64_t deadline = out->excess ? excess_release_deadline(segment, counter) : UINT64_MAX;
    out->excess_left_ms = deadline == UINT64_MAX ? 0 : (int64_t)(deadline - clock_boot());
    return true;
}

/* Entries are claimed at a cursor, so those ahead of it are free until it has wrapped around. That
 * is most of the table on most hosts, and each of them would cost a cache miss. */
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
        found += entry_state_kind(READ(segment->counters[i].use)) != ENTRY_FREE;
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
        if (entry_state_kind(READ(segment->counters[i].use)) == ENTRY_FREE ||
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
    struct plain_visitor plain = {visit, arg};

    if (visit == NULL) {
        return SLOTSHARE_EINVAL;
    }
    return slotshare_stat_details(handle, call_visitor_without_limit_details, &plain);
}

static void fill_owner_stat(const struct segment *segment, uint32_t index, uint64_t state, int fd,
                            struct slotshare_owner_stat *out) {
    const struct owner *owner = &segment->owners[index];
    uint32_t leader = owner_leader(state);
    *out = (struct slotshare_owner_stat){.index = index,
                                         .leader = leader,
                                         .pid = (int32_t)READ(owner->pid),
                                         .alive = liveness_is_alive(segment, fd, leader),
                                         .bridge = owner_kind(state) == OWNER_BRIDGE,
                                         .age_ms = elapsed_ms(clock_boot(), READ(owner->attached))};
    out->held = leader == index ? count_held_connections(segment, state) : 0;

    uint32_t waiting = READ(owner->waiting);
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
    int fd = readonly_open_lock_file(segment);
    for (uint32_t i = 1; i < owner_count(segment); i++) {
        uint64_t state = READ(segment->owners[i].state);
        if (owner_kind(state) == OWNER_FREE) {
            continue;
        }

        struct slotshare_owner_stat owner;
        fill_owner_stat(segment, i, state, fd, &owner);
        if (visit(&owner, arg)) {
            break;
        }
    }

    close_keeping_errno(fd);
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
        /* Read once, so that the checked value is the used one. */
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
    enum { CONNECTED_MS = 2000 };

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
        member.silent_ms = last_contact ? (int64_t)elapsed_ms(now, last_contact) : -1;
        member.connected =
            member.self || (last_contact && elapsed_ms(now, last_contact) < CONNECTED_MS);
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
    return lock_has_in_use_marker(liveness_marker_location(segment), true);
}

int slotshare_trouble(slotshare *handle, char *text, size_t size) {
    if (handle == NULL) {
        return SLOTSHARE_EINVAL;
    }

    const struct segment *segment = &handle->segment;
    const struct error_text out = {.text = text, .size = size};
    const int why = segment_awaits_replacement(segment) ? SLOTSHARE_EBUSY
                                                        : readonly_table_growth_errno(segment);

    error_set(&out, "%s", "");
    if (why == SLOTSHARE_EBUSY) {
        error_set(
            &out,
            "%s: another version of slotshare needs a new segment, and its mail waits until no "
            "process uses this one: restart the programs that use it",
            segment->path);
    } else if (why == ENOSPC) {
        error_set(&out,
                  "%s: its tables cannot grow, because the file system is full: free some space "
                  "there, or new connections are refused",
                  segment->path);
    } else if (why != 0) {
        error_set(&out,
                  "%s: its tables cannot grow (%s): free memory, or new connections are refused",
                  segment->path, strerror(why));
    } else if (is_split_across_containers(segment)) {
        const int directory_length = (int)(strrchr(segment->path, '/') - segment->path);
        error_set(&out,
                  "containers on this machine count their connections separately, because each has "
                  "its own %s, so limits can be exceeded. Start all of them with one volume: "
                  "-v slotshare:%.*s. If you want separate limits, give each container another "
                  "'segment' in [node]",
                  segment->path, directory_length, segment->path);
        return EXDEV;
    }
    return why;
}
