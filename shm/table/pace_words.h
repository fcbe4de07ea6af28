/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The stored forms of a pace, each one word of struct pace_row. Only paces.c uses them.
 *
 * Programs of the previous release share these rows. They never touch `known`, not even when they
 * give the row to another pace, so that word has a format and the pace's id. They only add to the
 * lower halves of `messages` and `refusals`, and clear those words for a new pace.
 */
#include "base/macros.h"
#include "conf/backoff/pace.h"

/** pace_row.state */
union gap_word {
    uint64_t word;
    struct {
        uint32_t gap_us;
        struct pace_rounds rounds;
        uint8_t peers;
    };
};

enum { KNOWN_FORMAT = 1, KNOWN_ID_MASK = 15, FLOOR_UNIT_US = 500, SPENT_UNIT_MS = 2 };

/** pace_row.known. A word of another format, or of another pace, counts as no knowledge. */
union known_word {
    uint64_t word;
    struct {
        uint64_t format : 2;
        uint64_t id : 4; /* the last bits of pace_row.id */
        uint64_t floor : 14;
        uint64_t spent : 17;
        uint64_t accepted : 12;
        uint64_t hold : 11;
        uint64_t proofs : 4;
    };
};

enum { USED_AT_MASK = 0x7fffffff };

/** pace_row.messages */
union use_word {
    uint64_t word;
    struct {
        uint64_t messages : 32; /* of this host */
        uint64_t used_at : 31; /* the last bits of the time of any host's last message or refusal */
        uint64_t is_busy : 1;  /* that message had to wait for its turn, or was refused */
    };
};

/** pace_row.refusals */
union rate_word {
    uint64_t word;
    struct {
        uint64_t refusals : 32; /* of this host */
        uint64_t sent : 12;     /* recent messages of all hosts at the floor */
        uint64_t sent_ms : 20;  /* the time that they took */
    };
};

_Static_assert(sizeof(union gap_word) == 8 && sizeof(union known_word) == 8 &&
                   sizeof(union use_word) == 8 && sizeof(union rate_word) == 8,
               "each is one word");

static inline union known_word known_word_pack(const struct pace_knowledge *known, uint64_t id) {
    return (union known_word){.format = KNOWN_FORMAT,
                              .id = id & KNOWN_ID_MASK,
                              .floor = MIN(known->floor_us / FLOOR_UNIT_US, 0x3fffU) & 0x3fffU,
                              .spent = known->spent_ms / SPENT_UNIT_MS & 0x1ffffU,
                              .accepted = known->accepted & 0xfffU,
                              .hold = known->hold & 0x7ffU,
                              .proofs = known->proofs & 0xfU};
}

static inline struct pace_knowledge known_word_unpack(union known_word known, uint64_t id) {
    if (known.format != KNOWN_FORMAT || known.id != (id & KNOWN_ID_MASK)) {
        return (struct pace_knowledge){0};
    }
    return (struct pace_knowledge){.floor_us = (uint32_t)known.floor * FLOOR_UNIT_US,
                                   .spent_ms = (uint32_t)known.spent * SPENT_UNIT_MS,
                                   .accepted = known.accepted,
                                   .hold = known.hold,
                                   .proofs = known.proofs};
}
