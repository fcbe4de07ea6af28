/* SPDX-License-Identifier: MIT */
#include "shm/table/paces.h"

#include <stdio.h>
#include <time.h>

#include "base/macros.h"
#include "conf/backoff/policy.h"
#include "conf/base/hash.h"
#include "shm/segment/atomic_copy.h"

enum {
    KEEP_MS = 15 * 60 * 1000, /* after its pause. Steady mail ends even the widest gap sooner */
    WAIT_MAX_MS = PACE_LONGEST_PAUSE_MS + 2 * PACE_PROBE_MS,
    YIELD_MS = 50, /* for which connections leave a turn to a message that waits */
    PREPAID_MAX = 15,
};

/* relaxed, in all three: no word of a row depends on another */
static uint64_t load(const _Atomic uint64_t *word) {
    return atomic_load_explicit(word, memory_order_relaxed);
}

static void store(_Atomic uint64_t *word, uint64_t value) {
    atomic_store_explicit(word, value, memory_order_relaxed);
}

static bool replace(_Atomic uint64_t *word, uint64_t before, uint64_t after) {
    return atomic_compare_exchange_strong_explicit(word, &before, after, memory_order_relaxed,
                                                   memory_order_relaxed);
}

/* Raise a word to at least `least`, and then add to it. */
static void advance(_Atomic uint64_t *word, uint64_t least, uint64_t more) {
    uint64_t before;
    do {
        before = load(word);
    } while (!replace(word, before, MAX(before, least) + more));
}

union state {
    uint64_t word;
    struct pace pace;
};
_Static_assert(sizeof(struct pace) == sizeof(uint64_t), "the state is one word");

/* A time that no pause can reach is damage, and stops no mail. */
static uint64_t time_left(uint64_t until) {
    const uint64_t now = clock_boot();
    return until > now && until - now <= WAIT_MAX_MS ? until - now : 0;
}

/* ---- rows ---- */

/* A rule set of the first release can fill its whole room. relaxed: it was written long before */
static bool table_is_usable(const struct segment *segment) {
    const struct header *header = segment->header;
    return atomic_load_explicit(&header->rules_used[1], memory_order_relaxed) <=
           header->parts.rules_bytes - THROTTLES_BYTES;
}

static uint64_t hash_text(const char *text) {
    return hash_name(text, strlen(text));
}

struct pace_row *paces_find(const struct segment *segment, const struct pace_names *names) {
    const uint64_t now = clock_boot();
    const uint64_t key = hash_text(names->name), counter = hash_text(names->counter);
    struct pace_row *of_counter = NULL;
    if (!paces_may_exist(segment, now) || !table_is_usable(segment)) {
        return NULL;
    }

    for (struct pace_row *row = segment->paces; row < segment->paces + PACES_MAX; row++) {
        if (load(&row->until) <= now) {
            continue;
        }
        if (load(&row->key) == key) {
            return row;
        }
        if (load(&row->counter) == counter) {
            of_counter = row;
        }
    }
    return of_counter;
}

/* Two processes choose the same row for a new pace, so the one that loses finds it afterwards.
 * @return NULL: there is no table */
static struct pace_row *find_or_add(const struct segment *segment, const struct pace_names *names) {
    struct pace_row *row = paces_find(segment, names);
    if (row != NULL || !table_is_usable(segment)) {
        return row;
    }

    uint64_t oldest = UINT64_MAX;
    row = segment->paces;
    for (struct pace_row *other = row; other < segment->paces + PACES_MAX; other++) {
        const uint64_t until = load(&other->until);
        if (until < oldest) {
            oldest = until;
            row = other;
        }
    }
    const uint64_t until = clock_boot() + KEEP_MS;
    advance(&segment->header->paces_until, until, 0);
    if (!replace(&row->until, oldest, until)) {
        return paces_find(segment, names);
    }

    _Atomic uint64_t *const words[] = {&row->state,   &row->turn,    &row->paused,   &row->prepaid,
                                       &row->yield,   &row->refused, &row->messages, &row->refusals,
                                       &row->version, &row->peers};
    for (size_t i = 0; i < ARRAY_SIZE(words); i++) {
        store(words[i], 0);
    }
    store(&row->key, hash_text(names->name));
    store(&row->counter, hash_text(names->counter));
    atomic_copy_store(row->names, names, sizeof *names);
    advance(&row->id, 0, 1);
    return row;
}

static void make_printable(char *text, size_t size) {
    text[size - 1] = '\0';
    text_sanitize_ascii(text);
}

bool paces_read(const struct segment *segment, uint32_t index, struct pace_entry *out) {
    const struct pace_row *row = &segment->paces[index];
    struct pace_names *names = &out->names;
    if (!paces_may_exist(segment, 0) || !table_is_usable(segment) || load(&row->until) == 0 ||
        load(&row->until) <= clock_boot()) {
        return false;
    }

    *out = (struct pace_entry){.pace = (union state){load(&row->state)}.pace,
                               .index = index,
                               .id = load(&row->id),
                               .version = load(&row->version),
                               .wait_ms = paces_wait_ms(row, PACE_CONNECTION),
                               .pause_ms = time_left(load(&row->paused)),
                               .messages = (uint32_t)load(&row->messages),
                               .refusals = (uint32_t)load(&row->refusals)};
    atomic_copy_load(names, row->names, sizeof *names);
    make_printable(names->name, sizeof names->name);
    make_printable(names->counter, sizeof names->counter);
    make_printable(names->host, sizeof names->host);
    make_printable(names->reply, sizeof names->reply);
    return true;
}

bool paces_next(const struct segment *segment, uint32_t *next, struct pace_entry *out) {
    while (*next < PACES_MAX) {
        if (paces_read(segment, (*next)++, out)) {
            return true;
        }
    }
    return false;
}

/* ---- turns ---- */

uint64_t paces_wait_ms(const struct pace_row *row, enum pace_use use) {
    const union state state = {load(&row->state)};
    if (!pace_delays_mail(&state.pace) || (use == PACE_MESSAGE && load(&row->prepaid) > 0)) {
        return 0;
    }
    return time_left(load(&row->turn) + (use == PACE_MESSAGE ? 0 : load(&row->yield)));
}

void paces_note_waiting_message(struct pace_row *row) {
    store(&row->yield, YIELD_MS);
}

void paces_take_turn(struct pace_row *row, enum pace_use use) {
    const uint64_t prepaid = load(&row->prepaid);
    store(&row->refused, 0);
    if (use == PACE_MESSAGE && prepaid > 0 && replace(&row->prepaid, prepaid, prepaid - 1)) {
        return;
    }
    if (use == PACE_CONNECTION && prepaid < PREPAID_MAX) {
        advance(&row->prepaid, 0, 1);
    }

    union state before, after;
    uint32_t wait_ms;
    do {
        after.word = before.word = load(&row->state);
        wait_ms = pace_note_message(&after.pace);
    } while (!replace(&row->state, before.word, after.word));
    advance(&row->turn, clock_boot(), wait_ms);
    advance(&row->messages, 0, 1);
    store(&row->yield, 0);
}

/* ---- refusals ---- */

/* Pause after a refusal. A pace keeps its names, and gets the new reply.
 * @param wait_ms  until the next turn */
static void begin_pause(const struct segment *segment, struct pace_row *row, const char *reply,
                        uint32_t pause_ms, uint32_t wait_ms) {
    const uint64_t now = clock_boot();
    advance(&row->paused, now + pause_ms, 0);
    advance(&row->turn, now + wait_ms, 0);
    advance(&row->until, now + wait_ms + KEEP_MS, 0);
    advance(&segment->header->paces_until, now + wait_ms + KEEP_MS, 0);
    if (pause_ms > PACE_MOST_US / 1000) {
        store(&row->prepaid, 0);
    }
    atomic_copy_store(row->names + offsetof(struct pace_names, reply) / 8, reply,
                      CONF_REPLY_MAX + 1);
}

/* With the time, it is also later than a version that only other hosts know. */
static void raise_version(struct pace_row *row) {
    struct timespec now = {0};
    (void)timespec_get(&now, TIME_UTC);
    advance(&row->version, (uint64_t)now.tv_sec * 1000 + (uint64_t)now.tv_nsec / 1000000, 1);
}

unsigned paces_note_refusal(const struct segment *segment, const struct pace_names *names,
                            uint64_t connection) {
    struct pace_row *row = find_or_add(segment, names);
    if (row == NULL || (connection != 0 && load(&row->refused) == connection)) {
        return 0;
    }

    union state before, after;
    uint32_t pause_ms;
    do {
        after.word = before.word = load(&row->state);
        pause_ms = pace_note_refusal(&after.pace, names->reply[0] == '5');
    } while (!replace(&row->state, before.word, after.word));

    begin_pause(segment, row, names->reply, pause_ms, pause_ms);
    store(&row->refused, connection);
    advance(&row->refusals, 0, 1);
    raise_version(row);
    return pace_strikes_in_a_row(&after.pace);
}

static void end_row(struct pace_row *row) {
    store(&row->state, 0);
    store(&row->turn, 0);
    store(&row->paused, 0);
    store(&row->prepaid, 0);
    store(&row->refused, 0);
}

void paces_end(const struct segment *segment, uint32_t index) {
    end_row(&segment->paces[index]);
    raise_version(&segment->paces[index]);
}

/* ---- other hosts ---- */

void paces_merge(const struct segment *segment, const struct pace_news *news, uint32_t member) {
    struct pace_names names = {0};
    (void)snprintf(names.name, sizeof names.name, "%s", news->name);
    (void)snprintf(names.counter, sizeof names.counter, "%s", news->counter);
    (void)snprintf(names.host, sizeof names.host, "%s", news->host);
    back_off_sanitize_reply(names.reply, news->reply);
    /* A mere repetition adds no row, or hosts would remind each other of a pace for ever. */
    const bool is_current = news->refusals > 0 || news->pause_ms > 0;
    struct pace_row *row = is_current ? find_or_add(segment, &names) : paces_find(segment, &names);
    if (row == NULL) {
        return;
    }

    const bool is_newer = news->version > load(&row->version);
    advance(&row->version, news->version, 0);
    if (is_newer && news->gap_us == 0) {
        end_row(row);
        return;
    }
    if (news->messages > 0) { /* only the bridge writes this word */
        store(&row->peers, load(&row->peers) | UINT64_C(1) << member % 64);
    }

    union state before, after;
    uint32_t wait_ms = 0;
    bool follows;
    do {
        after.word = before.word = load(&row->state);
        /* Refusals cross on their way, but none from before an operator's end counts. */
        follows = is_newer || (news->refusals > 0 && before.pace.gap_us > 0);
        pace_note_peer_messages(&after.pace, news->messages);
        after.pace.peers = (uint8_t)__builtin_popcountll(load(&row->peers));
        if (follows) {
            wait_ms = pace_follow_peer(&after.pace, news);
        }
    } while (!replace(&row->state, before.word, after.word));
    if (follows) {
        begin_pause(segment, row, names.reply, MIN(news->pause_ms, wait_ms), wait_ms);
    }
}
