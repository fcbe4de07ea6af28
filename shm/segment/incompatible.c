/* SPDX-License-Identifier: MIT */
/*
 * Handle a segment that this library cannot use, because it has another layout or is from an
 * earlier boot. Before a new segment replaces it, this file makes sure that no process uses it,
 * and reads its limits so that the new one can keep them.
 *
 * Only the owner records and the rule sets are valid in such a segment, and even those can be
 * missing: then owner_max is 0, or rules[0] is NULL. The table sizes in its header are used only
 * if they are plausible.
 */
#include "shm/segment/incompatible.h"

#include "shm/segment/liveness.h"
#include "shm/segment/lock.h"

enum {
    USERS_MAX = 1000,
    DEFAULT_GROWTH = 16, /* by default, the table of counters can grow to so many times its size */
};

/* Count the processes that use the segment, up to USERS_MAX.
 * @param lock_fd  a descriptor of the lock file */
static uint32_t count_attached_processes(const struct segment *old, int lock_fd) {
    /* If the owners are not known, any lock means that there may be one. */
    uint32_t users = old->owner_max == 0 &&
                     lock_range_is_held(lock_fd, LOCK_OWNERS, LOCK_FAMILIES - LOCK_OWNERS) != 0;

    /* A process counts once, by the record of its leader. */
    for (uint32_t i = 1; i < old->owner_max && users < USERS_MAX; i++) {
        const uint64_t state = atomic_load_explicit(&old->owners[i].state, memory_order_acquire);
        users += owner_kind(state) != OWNER_FREE && owner_leader(state) == i &&
                 liveness_is_alive(old, lock_fd, i);
    }
    return users;
}

uint32_t incompatible_segment_close_if_unused(const struct segment *old, int lock_fd) {
    const uint32_t users = count_attached_processes(old, lock_fd);
    if (users != 0 || old->owner_max == 0) {
        return users;
    }

    /* Close the segment and count again, because a process may have begun to use it just before.
     * The further acquires of such a process fail. */
    segment_mark_closed(old);
    return count_attached_processes(old, lock_fd);
}

/* Return whether the old header has table sizes that a configuration could have produced. */
static bool table_sizes_are_plausible(const struct segment_parts *parts) {
    if (parts->owners <= 1 + OWNERS_BRIDGE || parts->owners > OWNERS_MAX) {
        return false;
    }
    if (parts->slots == 0 || parts->slots > CONF_SLOTS_MAX + OWNERS_MAX * SLOTS_PER_CHUNK) {
        return false;
    }
    return parts->counters > 0 && parts->counters <= CONF_COUNTERS_MAX;
}

bool incompatible_segment_read_config(const struct segment *old, bool with_changes,
                                      struct conf **out) {
    *out = NULL;
    if (old->rules[0] == NULL) {
        return false;
    }

    const struct ruleset rules = segment_rules(old, NULL);
    if (ruleset_summary(&rules).clustered || ruleset_decompile(&rules, out) != 0) {
        return false;
    }

    /* Take over the sizes of the old tables, if they are plausible. */
    struct conf *conf = *out;
    const struct header *header = old->header;
    conf->counters_max = DEFAULT_GROWTH * conf->counters;
    if (table_sizes_are_plausible(&header->parts)) {
        conf->owners = header->parts.owners - 1 - OWNERS_BRIDGE;
        conf->slots = header->parts.slots;
        conf->counters_max = header->parts.counters;
    }
    if (conf->counters > conf->counters_max) {
        conf->counters = conf->counters_max;
    }

    if (!with_changes) {
        conf_changes_free(&conf->changes);
    } else if (conf_changes_apply(conf) != 0) {
        conf_free(conf);
        *out = NULL;
    }
    return *out != NULL;
}
