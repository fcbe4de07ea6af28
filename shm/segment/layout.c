/* SPDX-License-Identifier: MIT */
/*
 * Compute the offset and size of each table in a segment's file, which layout.h draws.
 *
 * The offsets follow from the sizes of the tables alone. So the same computation creates a new
 * segment and validates an existing one: a header is accepted only if it has exactly the offsets
 * that its sizes yield. After that check, every table lies within the file, whatever another
 * process has written into the header.
 */
#include "shm/segment/layout.h"

#include <string.h>

#include "base/macros.h"

enum {
    BITMAP_WORD_BITS = 64,
    BITMAPS = 4, /* wanted, known, carried over, rated */
    RULE_SETS = 3,
};

/* Bounds for the sizes in a header that is not trusted. */
#define TABLE_ENTRIES_MAX (UINT32_C(1) << 27)
#define RULES_BYTES_MAX (UINT32_C(1) << 30)

static uint64_t round_up(uint64_t value, uint64_t unit) {
    return (value + unit - 1) / unit * unit;
}

/* When the table has its largest size, a chain has about four entries. At the start, with a
 * sixteenth of that size, it has a quarter of one. */
static uint32_t hash_bucket_count_for(uint32_t counters) {
    enum { BUCKETS_MIN = 64, CHAIN_LENGTH = 4 };
    uint32_t buckets = BUCKETS_MIN; /* it stays a power of two */
    while (buckets < counters / CHAIN_LENGTH) {
        buckets *= 2;
    }
    return buckets;
}

/* Compute the offsets from the sizes of the tables, both to create and to check a segment. An
 * offset that is rounded up to HEADER_BYTES begins a page of 4 KiB. */
static void compute_offsets(struct segment_parts *parts) {
    uint64_t offset = HEADER_BYTES + REPORTS * sizeof(struct report);
    parts->owners_offset = offset;
    offset += (uint64_t)parts->owners * sizeof(struct owner);

    parts->chunks_offset = offset;
    offset = round_up(offset + (uint64_t)parts->chunks * sizeof(uint64_t), CACHE_LINE);

    parts->slots_offset = offset;
    offset = round_up(offset + (uint64_t)parts->slots * sizeof(struct slot), HEADER_BYTES);

    parts->names_offset = offset;
    offset += (uint64_t)parts->slots * sizeof(struct slot_names);

    parts->buckets_offset = offset;
    offset += (uint64_t)parts->buckets * sizeof(uint64_t);

    /* The summary of the wanted bits has one bit for each of their words. */
    parts->wanted_offset = offset;
    const uint64_t bitmap_words = parts->counters / BITMAP_WORD_BITS;
    const uint64_t summary_words = round_up(bitmap_words, BITMAP_WORD_BITS) / BITMAP_WORD_BITS;
    const uint64_t all_words = BITMAPS * bitmap_words + summary_words;
    offset = round_up(offset + all_words * sizeof(uint64_t), CACHE_LINE);

    parts->rules_offset = offset;
    offset = round_up(offset + RULE_SETS * (uint64_t)parts->rules_bytes, HEADER_BYTES);

    parts->counters_offset = offset;
    offset = round_up(offset + (uint64_t)parts->counters * sizeof(struct counter), HEADER_BYTES);

    parts->rates_offset = offset;
    offset = round_up(offset + (uint64_t)parts->counters * sizeof(struct rate), HEADER_BYTES);

    parts->size = offset;
}

uint32_t layout_round_up_counters(uint32_t counters) {
    return (uint32_t)round_up(counters, BITMAP_WORD_BITS);
}

void layout_compute(struct segment_parts *parts, uint32_t owners, uint32_t slots, uint32_t counters,
                    size_t rules_bytes) {
    *parts = (struct segment_parts){0};
    parts->owners = 1 + OWNERS_BRIDGE + owners; /* record 0 means no owner */

    /* Each process has at least one chunk to itself. */
    const uint32_t min_slots = owners * SLOTS_PER_CHUNK;
    parts->slots = (uint32_t)round_up(MAX(slots, min_slots), SLOTS_PER_CHUNK);
    parts->chunks = parts->slots / SLOTS_PER_CHUNK;

    parts->counters = layout_round_up_counters(counters);
    parts->buckets = hash_bucket_count_for(parts->counters);

    /* A rule set's buffer has twice the present size, so that a larger set can be loaded later. It
     * also has space for overrides and raises with names of up to 64 characters, and for the table
     * at its end. */
    enum {
        OVERRIDE_BYTES = 448,
        MARGIN_BYTES = 65536,
        SPARE_BYTES = MARGIN_BYTES + CONF_OVERRIDES_CAPACITY * OVERRIDE_BYTES + THROTTLES_BYTES,
    };
    parts->rules_bytes = (uint32_t)round_up(2 * (uint64_t)rules_bytes + SPARE_BYTES, CACHE_LINE);

    compute_offsets(parts);
}

/* Return whether a size is from 1 to TABLE_ENTRIES_MAX, and a multiple of `unit`. */
static bool is_valid_table_size(uint32_t size, uint32_t unit) {
    return size > 0 && size <= TABLE_ENTRIES_MAX && size % unit == 0;
}

static bool table_sizes_are_valid(const struct segment_parts *parts) {
    if (parts->owners <= 1 + OWNERS_BRIDGE || parts->owners > OWNERS_MAX) {
        return false;
    }
    if (!is_valid_table_size(parts->slots, SLOTS_PER_CHUNK) ||
        parts->chunks != parts->slots / SLOTS_PER_CHUNK) {
        return false;
    }
    if (!is_valid_table_size(parts->counters, BITMAP_WORD_BITS) ||
        parts->buckets != hash_bucket_count_for(parts->counters)) {
        return false;
    }
    return parts->rules_bytes > THROTTLES_BYTES && parts->rules_bytes <= RULES_BYTES_MAX &&
           parts->rules_bytes % CACHE_LINE == 0;
}

static bool present_sizes_are_valid(const struct segment_parts *parts, uint32_t counters,
                                    uint32_t owners, uint32_t chunks) {
    if (counters == 0 || counters > parts->counters || counters % BITMAP_WORD_BITS != 0) {
        return false;
    }
    if (owners <= 1 + OWNERS_BRIDGE || owners > parts->owners) {
        return false;
    }
    return chunks != 0 && chunks <= parts->chunks;
}

int layout_check(const struct header *header, size_t size, struct segment_parts *out,
                 const char **problem) {
    if (header->magic != LAYOUT_MAGIC) {
        *problem = "not a slotshare segment";
        return SLOTSHARE_ELAYOUT;
    }
    if (header->layout != LAYOUT_VERSION || header->header_bytes != HEADER_BYTES ||
        header->shape != LAYOUT_SHAPE) {
        *problem = "a segment of another layout";
        return SLOTSHARE_ELAYOUT;
    }

    /* Copy the sizes before checking them, because a hostile process can change them meanwhile. */
    const struct segment_parts stored = header->parts;
    *out = stored;
    if (!table_sizes_are_valid(out)) {
        *problem = "damaged: the sizes in its header make no sense";
        return SLOTSHARE_EDAMAGED;
    }

    compute_offsets(out);
    if (memcmp(out, &stored, sizeof stored) != 0) {
        *problem = "damaged: the offsets in its header do not follow from its sizes";
        return SLOTSHARE_EDAMAGED;
    }
    if (out->size != size) {
        *problem = "damaged: the file is not as long as its header says";
        return SLOTSHARE_EDAMAGED;
    }

    /* The tables that grow have present sizes, too, which must be within the largest ones. */
    const uint32_t counters = atomic_load_explicit(&header->counters_now, memory_order_relaxed);
    const uint32_t owners = atomic_load_explicit(&header->owners_now, memory_order_relaxed);
    const uint32_t chunks = atomic_load_explicit(&header->chunks_now, memory_order_relaxed);
    if (!present_sizes_are_valid(out, counters, owners, chunks)) {
        *problem = "damaged: the sizes of its tables make no sense";
        return SLOTSHARE_EDAMAGED;
    }
    return SLOTSHARE_OK;
}
