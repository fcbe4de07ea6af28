/* SPDX-License-Identifier: MIT */
#include "shm/table/streams.h"

enum { ROW_FORMAT = 1, TAG_BITS = 29, MINUTE_MS = 60000, KEEP_MINUTES = 11, TIME_BITS = 36 };
#define TAG_MASK ((UINT64_C(1) << TAG_BITS) - 1)
#define TIME_MASK ((UINT64_C(1) << TIME_BITS) - 1)

union key {
    uint64_t word;
    struct {
        uint64_t format : 3, tag : TAG_BITS;
        uint64_t pace : 8, until : 24; /* until: the minute in which the row is free */
    };
};

union state {
    uint64_t word;
    struct {
        uint64_t resumes : TIME_BITS; /* the last bits of the time when its pause ends */
        uint64_t owed : 8, strikes : 5, sent : 5, unrefused : 5, is_paused : 1, prepaid : 4;
    };
};
_Static_assert(sizeof(union key) == 8 && sizeof(union state) == 8, "each is one word");

/* relaxed, in this whole file unless it says otherwise: no word depends on another */
static union key load_key(const struct stream_row *row) {
    return (union key){atomic_load_explicit(&row->key, memory_order_relaxed)};
}

static bool replace(_Atomic uint64_t *word, uint64_t before, uint64_t after) {
    return atomic_compare_exchange_strong_explicit(word, &before, after, memory_order_relaxed,
                                                   memory_order_relaxed);
}

/* A row of another format counts as free. */
static bool is_in_use(union key key) {
    return key.format == ROW_FORMAT && key.until > clock_boot() / MINUTE_MS;
}

static union key kept_after(union key key, uint32_t pause_ms) {
    key.until = ((clock_boot() + pause_ms) / MINUTE_MS + KEEP_MINUTES) & 0xffffff;
    return key;
}

static void free_row(struct stream_row *row) {
    atomic_store_explicit(&row->state, 0, memory_order_relaxed);
    atomic_store_explicit(&row->key, 0, memory_order_relaxed);
}

static struct stream_row *set_of(const struct segment *segment, uint64_t hash) {
    return &segment->streams->row[hash % (STREAMS_MAX / STREAM_WAYS) * STREAM_WAYS];
}

struct stream_row *streams_find(const struct segment *segment, uint64_t hash, uint32_t pace) {
    struct stream_row *const set = set_of(segment, hash);
    for (struct stream_row *row = set; row < set + STREAM_WAYS; row++) {
        const union key key = load_key(row);
        if (key.tag == (hash >> 32 & TAG_MASK) && (pace == STREAM_ANY_PACE || key.pace == pace) &&
            is_in_use(key)) {
            return row;
        }
    }
    return NULL;
}

/* Two processes choose the same row for a new stream, so the one that loses finds it afterwards. */
struct stream_row *streams_find_or_add(const struct segment *segment, uint64_t hash,
                                       uint32_t pace) {
    struct stream_row *const known = streams_find(segment, hash, pace);
    if (known != NULL) {
        return known;
    }

    const union key own = {
        .format = ROW_FORMAT, .tag = hash >> 32 & TAG_MASK, .pace = (uint8_t)pace};
    struct stream_row *const set = set_of(segment, hash);
    for (struct stream_row *row = set; row < set + STREAM_WAYS; row++) {
        const union key key = load_key(row);
        if (is_in_use(key)) {
            continue;
        }
        if (!replace(&row->key, key.word, kept_after(own, 0).word)) {
            return streams_find(segment, hash, pace);
        }

        atomic_store_explicit(&row->state, 0, memory_order_relaxed);
        /* release: a thread that remembers this generation has seen the key */
        atomic_fetch_add_explicit(&segment->streams->generation, 1, memory_order_release);
        return row;
    }

    atomic_store_explicit(&segment->streams->full_at, clock_boot(), memory_order_relaxed);
    return NULL;
}

/* A time that no pause can reach has passed, or is damage. */
struct stream_state stream_read(const struct stream_row *row) {
    const union state state = {atomic_load_explicit(&row->state, memory_order_relaxed)};
    const uint64_t left_ms = ((uint64_t)state.resumes - clock_boot()) & TIME_MASK;
    return (struct stream_state){
        .policy = {.owed = state.owed,
                   .rounds = {state.strikes, state.sent, state.unrefused},
                   .is_paused = state.is_paused},
        .prepaid = state.prepaid,
        .pause_ms = state.is_paused && left_ms <= PACE_LONGEST_PAUSE_MS ? left_ms : 0,
        .word = state.word};
}

bool stream_write(struct stream_row *row, const struct stream_state *state) {
    const struct pace_stream *policy = &state->policy;
    const union state packed = {.resumes = (clock_boot() + state->pause_ms) & TIME_MASK,
                                .owed = policy->owed,
                                .strikes = policy->rounds.strikes & 31U,
                                .sent = policy->rounds.sent & 31U,
                                .unrefused = policy->rounds.unrefused & 31U,
                                .is_paused = policy->is_paused,
                                .prepaid = state->prepaid & 15U};
    if (!replace(&row->state, state->word, packed.word)) {
        return false;
    }

    if (!pace_holds_stream(policy)) {
        free_row(row);
    }
    return true;
}

static uint64_t last_minute(const struct segment *segment) {
    return atomic_load_explicit(&segment->streams->until, memory_order_relaxed);
}

void stream_keep(const struct segment *segment, struct stream_row *row, uint32_t pause_ms) {
    const union key key = load_key(row), kept = kept_after(key, pause_ms);
    if (is_in_use(key)) {
        (void)replace(&row->key, key.word, kept.word);
    }

    const uint64_t last = last_minute(segment);
    if (kept.until > last) {
        (void)replace(&segment->streams->until, last, kept.until);
    }
}

bool streams_may_exist(const struct segment *segment) {
    return last_minute(segment) > clock_boot() / MINUTE_MS;
}

uint32_t streams_count_of_pace(const struct segment *segment, uint32_t pace) {
    uint32_t count = 0;
    for (size_t i = 0; i < STREAMS_MAX; i++) {
        const union key key = load_key(&segment->streams->row[i]);
        count += key.pace == pace && is_in_use(key);
    }
    return count;
}

void streams_free_of_pace(const struct segment *segment, uint32_t pace) {
    for (size_t i = 0; i < STREAMS_MAX; i++) {
        const union key key = load_key(&segment->streams->row[i]);
        if (key.pace == pace && is_in_use(key)) {
            free_row(&segment->streams->row[i]);
        }
    }
}

bool streams_were_full(const struct segment *segment) {
    const uint64_t at = atomic_load_explicit(&segment->streams->full_at, memory_order_relaxed);
    return at != 0 && clock_boot() - at < MINUTE_MS;
}
