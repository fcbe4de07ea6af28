/* SPDX-License-Identifier: MIT */
/*
 * Compute the offset and size of each table in a segment's file (layout.h). The same computation
 * creates a new segment and validates the header of an existing one.
 */
#include "shm/segment/layout.h"

#include <string.h>

static uint64_t round_up(uint64_t value, uint64_t to) {
    return (value + to - 1) / to * to;
}

/* When the table has its largest size, a chain has about four entries. At the start, with a
 * sixteenth of that size, it has a quarter of one. */
static uint32_t hash_bucket_count_for(uint32_t counters) {
    uint32_t buckets = 64; /* a power of two */
    while (buckets < counters / 4) {
        buckets *= 2;
    }
    return buckets;
}

/* Compute the offsets from the numbers, both to create and to check a segment. */
static void compute_offsets(struct segment_parts *parts) {
    uint64_t at = HEADER_BYTES + REPORTS * sizeof(struct report);
    parts->owners_offset = at;
    at += (uint64_t)parts->owners * sizeof(struct owner);
    parts->chunks_offset = at;
    at = round_up(at + (uint64_t)parts->chunks * sizeof(uint64_t), CACHE_LINE);
    parts->slots_offset = at;
    at = round_up(at + (uint64_t)parts->slots * sizeof(struct slot), HEADER_BYTES);
    parts->names_offset = at;
    at += (uint64_t)parts->slots * sizeof(struct slot_names);
    parts->buckets_offset = at;
    at += (uint64_t)parts->buckets * sizeof(uint64_t);
    parts->wanted_offset = at;
    uint64_t words = parts->counters / 64;
    at = round_up(at + (4 * words + round_up(words, 64) / 64) * sizeof(uint64_t), CACHE_LINE);
    parts->rules_offset = at;
    parts->counters_offset = round_up(at + 3 * (uint64_t)parts->rules_bytes, HEADER_BYTES);
    parts->rates_offset = round_up(
        parts->counters_offset + (uint64_t)parts->counters * sizeof(struct counter), HEADER_BYTES);
    parts->size = round_up(parts->rates_offset + (uint64_t)parts->counters * sizeof(struct rate),
                           HEADER_BYTES);
}

uint32_t layout_round_up_counters(uint32_t counters) {
    return (uint32_t)round_up(counters, 64);
}

void layout_compute(struct segment_parts *parts, uint32_t owners, uint32_t slots, uint32_t counters,
                    size_t rules_bytes) {
    *parts = (struct segment_parts){0};
    parts->owners = 1 + OWNERS_BRIDGE + owners; /* record 0 means no owner */
    /* Each process has at least one chunk to itself. */
    uint32_t least = owners * SLOTS_PER_CHUNK;
    parts->slots = (uint32_t)round_up(slots > least ? slots : least, SLOTS_PER_CHUNK);
    parts->chunks = parts->slots / SLOTS_PER_CHUNK;
    parts->counters = layout_round_up_counters(counters);
    parts->buckets = hash_bucket_count_for(parts->counters);
    /* Twice the present size, so that a larger rule set can be loaded later. Also room for
     * overrides with names of up to 64 characters. */
    enum { SPARE = 65536 + CONF_OVERRIDES_MAX * 336 + THROTTLES_BYTES };
    parts->rules_bytes = (uint32_t)round_up(2 * (uint64_t)rules_bytes + SPARE, CACHE_LINE);
    compute_offsets(parts);
}

static int table_sizes_are_valid(const struct segment_parts *parts) {
    return parts->owners > 1 + OWNERS_BRIDGE && parts->owners <= OWNERS_MAX && parts->slots > 0 &&
           parts->slots <= UINT32_C(1) << 27 && parts->slots % SLOTS_PER_CHUNK == 0 &&
           parts->chunks == parts->slots / SLOTS_PER_CHUNK && parts->counters > 0 &&
           parts->counters <= UINT32_C(1) << 27 && parts->counters % 64 == 0 &&
           parts->buckets == hash_bucket_count_for(parts->counters) &&
           parts->rules_bytes > THROTTLES_BYTES && parts->rules_bytes <= UINT32_C(1) << 30 &&
           parts->rules_bytes % CACHE_LINE == 0;
}

int layout_check(const struct header *header, size_t size, struct segment_parts *out,
                 const char **wrong) {
    if (header->magic != LAYOUT_MAGIC) {
        *wrong = "not a slotshare segment";
        return SLOTSHARE_ELAYOUT;
    }
    if (header->layout != LAYOUT_VERSION || header->header_bytes != HEADER_BYTES ||
        header->shape != LAYOUT_SHAPE) {
        *wrong = "a segment of another layout";
        return SLOTSHARE_ELAYOUT;
    }
    /* Copy before checking, because a hostile process can change them meanwhile. */
    const struct segment_parts stored = header->parts;
    *out = stored;
    if (!table_sizes_are_valid(out)) {
        *wrong = "damaged: the sizes in its header make no sense";
        return SLOTSHARE_EDAMAGED;
    }
    compute_offsets(out);
    if (memcmp(out, &stored, sizeof stored) != 0) {
        *wrong = "damaged: the offsets in its header do not follow from its sizes";
        return SLOTSHARE_EDAMAGED;
    }
    if (out->size != size) {
        *wrong = "damaged: the file is not as long as its header says";
        return SLOTSHARE_EDAMAGED;
    }
    const uint32_t counters = atomic_load_explicit(&header->counters_now, memory_order_relaxed);
    const uint32_t owners = atomic_load_explicit(&header->owners_now, memory_order_relaxed);
    const uint32_t chunks = atomic_load_explicit(&header->chunks_now, memory_order_relaxed);
    if (counters == 0 || counters > out->counters || counters % 64 != 0 ||
        owners <= 1 + OWNERS_BRIDGE || owners > out->owners || chunks == 0 ||
        chunks > out->chunks) {
        *wrong = "damaged: the sizes of its tables make no sense";
        return SLOTSHARE_EDAMAGED;
    }
    return SLOTSHARE_OK;
}
