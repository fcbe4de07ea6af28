/* SPDX-License-Identifier: MIT */
#pragma once
/** Names, keys, and messages of every kind for the tests of the wire format. */
#include "bridge/wire/wire.h"

/** Keys are assigned in the order of requests, up to max. */
struct name_table {
    char (*name)[SLOTSHARE_COUNTER_MAX + 1];
    uint32_t count, max;
    int32_t last_limit;
};
struct wire_names names_make(struct name_table *table, uint32_t max);
void names_free(struct name_table *table);
uint32_t names_add(struct name_table *table, const char *name);

/** The sent parts, each in memory of its exact size. */
struct sent {
    uint8_t *bytes[64];
    size_t size[64];
    unsigned count;
};
int sent_add(void *sent, const uint8_t *bytes, size_t size);
void sent_free(struct sent *sent);

/** Return a message of each kind, with different values in all fields. The names are from the
 * table. */
void sample(enum wire_kind kind, struct name_table *table, struct wire_message *out);
/** A sender, the receiver of its messages, and the names that each of them knows. */
struct pair {
    struct name_table ours, theirs;
    struct wire_names our_names, their_names;
    struct wire_encoder encoder;
    struct wire_decoder *decoder;
    struct sent sent;
};
struct pair *pair_make(uint32_t max_names);
void pair_free(struct pair *pair);
/** Check that a decoded message encodes to the same bytes as the original. The receiver of an
 * allocation message has only the last part. */
void expect_same(struct pair *pair, struct wire_message *message, const struct wire_message *back);

#define SELF_NAME "mta2"
#define PEER_NAME "mta1"
#define CLUSTER_NAME "west"
uint64_t hash_of(const char *name);
