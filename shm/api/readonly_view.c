/* SPDX-License-Identifier: MIT */
/*
 * Compute for monitors and explanations what a worker would find if it acquired a slot now.
 *
 * Workers update the segment lazily: they recompute a counter's *cap* (its share and reserve on
 * this host, packed into a word) and remove expired overrides only when they need to. A reader
 * may have no right to write, so it does the same computations on private copies, and stores
 * nothing. Only readonly_open() with a writable handle can change the segment, by removing expired
 * overrides.
 *
 * Other processes change the segment meanwhile. Each value is therefore read on its own, and two
 * of them need not fit together.
 */
#include "shm/api/readonly_view.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/statvfs.h>

#include "base/macros.h"
#include "shm/api/reload.h"
#include "shm/segment/lock.h"

void readonly_open(slotshare *handle, struct readonly_view *out) {
    size_t size;

    /* A writable handle removes expired overrides once, instead of a preview at each call. */
    if (!handle->segment.read_only && reload_has_expired_override(&handle->segment)) {
        (void)reload_remove_expired_overrides(handle);
    }

    out->segment = handle->segment;
    if (!reload_has_expired_override(&handle->segment)) {
        out->rules = NULL;
        return;
    }

    out->rules = reload_rules_without_old_overrides(handle, &size);
    if (out->rules != NULL) {
        /* The segment alternates between two rule sets. Let both be the private copy. */
        out->segment.rules[0] = out->segment.rules[1] = out->rules;
        out->segment.rules_bytes = (uint32_t)size;
    }
}

void readonly_close(struct readonly_view *view) {
    free(view->rules);
}

bool readonly_in_session(const struct readonly_view *view) {
    return view->rules != NULL || segment_in_session(&view->segment);
}

uint64_t readonly_counter_cap(const struct readonly_view *view, const struct counter *counter,
                              const char *name, const struct counter_setup *setup) {
    return view->rules != NULL
               ? caps_compute_base_cap(setup)
               : caps_compute_without_storing(&view->segment, setup, name, READ(counter->cap));
}

uint32_t readonly_ceiling(const struct counter_setup *setup) {
    /* The setup stores the ceiling plus 1, so that 0 can mean none. */
    return setup->ceiling != 0 ? setup->ceiling - 1 : (uint32_t)CAP_UNLIMITED;
}

uint32_t readonly_share_before_ceiling(const struct readonly_view *view, uint64_t cap) {
    if (readonly_in_session(view)) {
        return cap_share(cap);
    }
    return segment_share_without_session(&view->segment, cap, clock_boot());
}

int readonly_share(const struct readonly_view *view, uint64_t cap,
                   const struct counter_setup *setup) {
    return cap_decode_limit(
        cap_min(readonly_share_before_ceiling(view, cap), readonly_ceiling(setup)));
}

int readonly_cluster_in_use(const struct counter *counter, int here) {
    int cluster = READ(counter->cluster_in_use);
    return cluster > here ? cluster : here;
}

/* Count the members that the pending rule set marks as absent, and name the first of them. They
 * have not confirmed that rule set, as far as the segment knows. */
static void add_unconfirmed_members(const struct segment *segment, struct slotshare_detail *out) {
    const struct ruleset pending = caps_pending_rules(segment);
    struct ruleset_member member;

    out->flags |= SLOTSHARE_DETAIL_UNCONFIRMED;
    for (uint32_t i = 0; ruleset_member_at(&pending, i, &member); i++) {
        if (!member.absent) {
            continue;
        }

        const bool is_first = out->unconfirmed == 0;
        out->unconfirmed++;
        if (is_first) {
            /* The bridge can replace this set meanwhile, so limit the length. */
            *stpncpy(out->unconfirmed_by, member.name, sizeof out->unconfirmed_by - 1) = '\0';
        }
    }
}

void readonly_get_limit_details(const struct segment *segment, const struct ruleset_match *match,
                                const struct counter_setup *setup, struct slotshare_detail *out) {
    const struct ruleset rules = segment_rules_of_generation(segment, setup->rules);

    /* The setup also knows of throttles and of limits that are not committed yet, so its times
     * replace those of the rule. */
    struct ruleset_match effective = *match;
    effective.opens_at = setup->opens_at;
    effective.utc_offset_min = setup->utc_offset_min;
    effective.until = setup->until;
    effective.base = match->overridden ? match->base : match->limit;
    effective.overridden = setup->until != 0;

    ruleset_get_limit_details(&rules, &effective, out);
    out->limit = caps_effective_limit(setup);
    out->base_limit = effective.base;

    if (out->cause == SLOTSHARE_CAUSE_OVERRIDE && setup->reply[0] != '\0') {
        out->cause = SLOTSHARE_CAUSE_REPLY;
        memcpy(out->reply, setup->reply, sizeof setup->reply);
    }
    if (setup->lower_limit_is_pending) {
        add_unconfirmed_members(segment, out);
    } else if (setup->throttled_limit != CAPS_NO_LIMIT) {
        out->flags |= SLOTSHARE_DETAIL_OF_COUNTER;
    }
}

uint32_t readonly_counters_used(const struct segment *segment) {
    uint32_t used = READ(segment->header->counters_used);
    uint32_t count = counter_count(segment);

    /* `used` can be off by one, and so can have wrapped below 0. */
    if (used > INT32_MAX) {
        return 0;
    }
    return MIN(used, count);
}

uint32_t readonly_owners_used(const struct segment *segment, uint32_t first) {
    uint32_t used = 0;
    for (uint32_t i = first; i < owner_count(segment); i++) {
        used += owner_kind(READ(segment->owners[i].state)) != OWNER_FREE;
    }
    return used;
}

int readonly_table_growth_errno(const struct segment *segment) {
    struct statvfs disk;
    const int error = (int)READ(segment->header->grow_errno);

    const bool has_space_again =
        error == ENOSPC && statvfs(segment->path, &disk) == 0 && disk.f_bavail > 0;
    return has_space_again ? 0 : error;
}

int readonly_open_lock_file(const struct segment *segment) {
    return open(segment->lock_path, O_RDONLY | O_CLOEXEC);
}

bool readonly_bridge_is_running(const struct segment *segment) {
    const int fd = readonly_open_lock_file(segment);
    const bool runs = fd >= 0 && lock_range_is_held(fd, LOCK_BRIDGE, /* count = */ 1) == 1;
    close_keeping_errno(fd);
    return runs;
}
