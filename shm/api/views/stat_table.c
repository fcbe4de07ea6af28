/* SPDX-License-Identifier: MIT */
/*
 * Measure how full the tables of a segment are, for the warning that one is nearly full. This
 * counts table entries, which is not always what slotshare_stat_segment() reports: a connection
 * under three limits is one connection there, but needs three slot records.
 */
#include <slotshare/stat.h>

#include <time.h>

#include "base/macros.h"
#include "conf/ruleset/format.h"
#include "shm/api/handle.h"
#include "shm/api/readonly_view.h"
#include "shm/api/report_reply.h"
#include "shm/limits/caps.h"
#include "shm/table/capacity.h"

/* Count all slot records of the chunks that processes have taken. A process keeps its chunks
 * until it exits, so their free records are of no use to others. */
static uint32_t count_allocated_slot_records(const struct segment *segment) {
    uint32_t chunks = 0;

    for (uint32_t i = 0; i < chunk_count(segment); i++) {
        chunks += READ(segment->chunks[i]) != 0;
    }
    return chunks * SLOTS_PER_CHUNK;
}

/* Count the rules whose override has not ended. A raise has a rule of its own. */
static uint32_t count_overrides_in_rule_set(const struct ruleset rules) {
    const uint64_t now = (uint64_t)time(NULL);
    struct compiled compiled;
    uint32_t used = 0;
    if (!compiled_rule_set_open(&rules, &compiled)) {
        return 0;
    }

    for (uint32_t i = 0; i < compiled.rules; i++) {
        used += load64(&compiled.rule[i].until) > now;
    }
    return used;
}

/* While a member is down, new overrides are only in the pending rule set. */
static uint32_t count_overrides(const struct segment *segment) {
    const uint32_t active = count_overrides_in_rule_set(segment_rules(segment, NULL));
    const uint32_t pending = count_overrides_in_rule_set(caps_pending_rules(segment));
    return MAX(active, pending);
}

/* Count the throttles in force. One that was ended early stays in the table as a tombstone, but
 * is left out here, because a new throttle replaces it. */
static uint32_t count_throttles(const struct segment *segment) {
    struct throttle_entry found;
    uint32_t used = 0;

    for (uint32_t row = 0; throttle_next(segment, &row, &found);) {
        if (!found.override.over) {
            used++;
        }
    }
    return used;
}

/* Return how many counters there can be before some mail waits. New senders get none from the last
 * part of the table. */
static uint32_t usable_counters(const struct segment *segment, uint32_t used) {
    const struct ruleset rules = segment_rules(segment, NULL);
    if (!ruleset_summary(&rules).has_senders) {
        return segment->counter_max;
    }
    return MAX(used, capacity_counters_with_senders(segment));
}

static int set_used_and_max(uint32_t *used, uint32_t *max, uint32_t in_use, uint32_t bound) {
    *used = in_use;
    *max = bound;
    return SLOTSHARE_OK;
}

int slotshare_stat_table(slotshare *handle, enum slotshare_table table, uint32_t *used,
                         uint32_t *max) {
    if (handle == NULL || used == NULL || max == NULL) {
        return SLOTSHARE_EINVAL;
    }

    const struct segment *segment = &handle->segment;
    switch (table) {
    case SLOTSHARE_TABLE_COUNTERS: {
        const uint32_t counters = readonly_counters_used(segment);
        return set_used_and_max(used, max, counters, usable_counters(segment, counters));
    }
    case SLOTSHARE_TABLE_SLOTS:
        return set_used_and_max(used, max, count_allocated_slot_records(segment),
                                segment->chunk_max * SLOTS_PER_CHUNK);
    case SLOTSHARE_TABLE_OWNERS:
        /* Workers cannot have record 0, which means none, nor those that are kept for bridges. */
        return set_used_and_max(used, max, readonly_owners_used(segment, 1 + OWNERS_BRIDGE),
                                segment->owner_max - 1 - OWNERS_BRIDGE);
    case SLOTSHARE_TABLE_OVERRIDES:
        return set_used_and_max(used, max, count_overrides(segment), CONF_OVERRIDES_MAX);
    case SLOTSHARE_TABLE_THROTTLES:
        return set_used_and_max(used, max, count_throttles(segment), THROTTLES_MAX);
    case SLOTSHARE_TABLE_REPLIES:
        return set_used_and_max(used, max, back_off_count_unexpired_replies(segment), REPORTS);
    }
    return SLOTSHARE_EINVAL;
}
