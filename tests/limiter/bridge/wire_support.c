/* SPDX-License-Identifier: MIT */
#include "tests/limiter/bridge/wire_support.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "conf/cluster/base_share.h"

uint64_t hash_of(const char *name) {
    return name_hash(name, strlen(name));
}

static bool key_of(void *context, const char *name, int32_t limit, uint32_t *key) {
    struct name_table *table = context;
    table->last_limit = limit;
    for (*key = 0; *key < table->count; (*key)++) {
        if (strcmp(table->name[*key], name) == 0) {
            return true;
        }
    }
    if (table->count == table->max) {
        return false;
    }
    *key = names_add(table, name);
    return true;
}

static const char *name_of(void *context, uint32_t key) {
    struct name_table *table = context;
    return key < table->count ? table->name[key] : NULL;
}

struct wire_names names_make(struct name_table *table, uint32_t max) {
    *table = (struct name_table){.max = max};
    table->name = calloc(max, sizeof *table->name);
    assert_non_null(table->name);
    return (struct wire_names){.context = table, .key = key_of, .name = name_of};
}

void names_free(struct name_table *table) {
    free(table->name);
    table->name = NULL;
}

uint32_t names_add(struct name_table *table, const char *name) {
    assert_true(table->count < table->max);
    assert_true(strlen(name) <= SLOTSHARE_COUNTER_MAX);
    memcpy(table->name[table->count], name, strlen(name) + 1);
    return table->count++;
}

int sent_add(void *context, const uint8_t *bytes, size_t size) {
    struct sent *sent = context;
    assert_true(sent->count < 64);
    uint8_t *copy = malloc(size);
    assert_non_null(copy);
    memcpy(copy, bytes, size);
    sent->bytes[sent->count] = copy;
    sent->size[sent->count++] = size;
    return 0;
}

void sent_free(struct sent *sent) {
    for (unsigned i = 0; i < sent->count; i++) {
        free(sent->bytes[i]);
    }
    sent->count = 0;
}

static void sample_heartbeat(struct name_table *table, struct core_heartbeat *to) {
    static struct core_record record[2];
    static const uint64_t vouched[2] = {0x1234, UINT64_MAX};
    record[0] =
        (struct core_record){names_add(table, "host:mx.example.com"), 3, 5, 4, 9, 12, 77, 0, 0};
    record[1] = (struct core_record){names_add(table, "binding:bulk,domain:example.com"),
                                     0,
                                     0,
                                     0,
                                     0,
                                     CONF_LIMIT_MAX,
                                     UINT64_MAX,
                                     0,
                                     0};
    *to = (struct core_heartbeat){
        .from = hash_of(PEER_NAME),
        .boot = 0xfedcba9876543210U,
        .generation = 3,
        .sequence = 1000,
        .term = {4, 0x1122334455667788U},
        .session = {{5, 6}, 7},
        .epoch = 8,
        .epoch_digest = 9,
        .proposed = 0xa123456789abcdefU,
        .ready = 10,
        .ready_digest = 11,
        .vouched = 2,
        .vouched_dead = vouched,
        .echo_term = {12, 13},
        .echo_time = 14,
        .age = UINT64_C(1) << 40,
        .join = CORE_JOIN_FRESH,
        .leaving = true,
        .gone = 15,
        .unheard = 16,
        .reach = 17,
        .records = 2,
        .record = record,
    };
}

static void sample_allocation(struct name_table *table, struct core_allocation *to) {
    static uint32_t contended[2];
    static struct core_grant grant[2];
    static struct core_part part[2];
    contended[0] = names_add(table, "global");
    contended[1] = names_add(table, "domain:example.com");
    grant[0] = (struct core_grant){contended[1], 17, 18};
    grant[1] = (struct core_grant){names_add(table, "host:mx.example.com"), 0, 19};
    part[0] = (struct core_part){.to = 1, .boot = 2, .ack = 3};
    part[1] = (struct core_part){.to = hash_of(SELF_NAME),
                                 .boot = 20,
                                 .ack = 21,
                                 .session = {{22, 23}, 24},
                                 .admission = true,
                                 .grant_floor = 25,
                                 .processed = UINT64_C(0x8000000000000005),
                                 .grants = 2,
                                 .grant = grant};
    *to = (struct core_allocation){.from = hash_of(PEER_NAME),
                                   .term = {26, 27},
                                   .time = 28,
                                   .since = 27,
                                   .starts_known = true,
                                   .gone = 32,
                                   .epoch = 29,
                                   .epoch_digest = 30,
                                   .agreed = 31,
                                   .agreed_digest = 0xb123456789abcdefU,
                                   .minority = true,
                                   .whole = true,
                                   .contended = 2,
                                   .contended_key = contended,
                                   .parts = 2,
                                   .part = part};
}

void sample(enum wire_kind kind, struct name_table *table, struct wire_message *out) {
    static const uint64_t some[2] = {0x4321, UINT64_MAX};
    static const struct wire_total total[2] = {
        {"host:mx.example.com", 3, 0, 7, 65000, .drain_ms = 30001},
        {"binding:Bulk", CONF_LIMIT_MAX, CONF_LIMIT_MAX, CONF_LIMIT_MAX, UINT64_MAX,
         .drain_ms = UINT64_MAX}};
    out->kind = kind;
    switch (kind) {
    case WIRE_HEARTBEAT:
        sample_heartbeat(table, &out->heartbeat);
        break;
    case WIRE_DEAL:
        sample_allocation(table, &out->allocation);
        break;
    case WIRE_VOTE_REQUEST:
        out->vote_request =
            (struct core_vote_request){hash_of(PEER_NAME), 1, 2, {3, 4}, UINT64_MAX, true};
        break;
    case WIRE_VOTE:
        out->vote =
            (struct core_vote){hash_of(PEER_NAME), hash_of(SELF_NAME), 5, 6, 7, true, {8, 9}};
        break;
    case WIRE_TOTALS:
        out->totals = (struct wire_totals){.sweep = 4,
                                           .connections = 18,
                                           .time = 19,
                                           .release = 20,
                                           .number = 5,
                                           .last = true,
                                           .no_session = true,
                                           .count = 2,
                                           .total = total,
                                           .lost = 2,
                                           .lost_of = some};
        break;
    case WIRE_CHANGES:
        out->changes = (struct wire_changes){
            "[changes]\nversion = 1\n", UINT64_MAX - 1, "", "", {"", "", "", "", .version = 0}};
        break;
    case WIRE_FILE:
        out->file = (struct wire_file){
            .wanted = 2, .wanted_of = some, .digest = 7, .text = "[node]\nname = mta1\n"};
        break;
    case WIRE_REPORT:
        out->report = (struct back_off_report){"host:a", CONF_LIMIT_MAX, UINT64_MAX, 7, "421 \x01"};
        break;
    case WIRE_HAND_OVER:
        out->hand_over = (struct wire_hand_over){1, 2, 3, 4, "5 host:a,messages\n", true, true};
        break;
    case WIRE_STATEMENT:
        out->statement =
            (struct statement_message){"host:a,messages", 1, 2, 3, 4, 2, some, true, 5, true};
        break;
    }
}

void expect_same(struct pair *pair, struct wire_message *message, const struct wire_message *back) {
    static const uint64_t nobody = 0;
    const bool has_sender = message->kind <= WIRE_VOTE;
    const unsigned first = pair->sent.count;
    const uint64_t *from = has_sender ? &back->heartbeat.from : &nobody; /* the first of them all */
    assert_int_equal(back->kind, message->kind);
    assert_int_equal(*from, has_sender ? hash_of(PEER_NAME) : 0);
    if (message->kind == WIRE_DEAL && message->allocation.parts > 0) {
        message->allocation.part += message->allocation.parts - 1;
        message->allocation.parts = 1;
    }
    assert_int_equal(wire_encode(&pair->encoder, message, &pair->our_names, sent_add, &pair->sent),
                     0);
    assert_int_equal(wire_encode(&pair->encoder, back, &pair->their_names, sent_add, &pair->sent),
                     0);
    assert_int_equal(pair->sent.size[first], pair->sent.size[first + 1]);
    assert_memory_equal(pair->sent.bytes[first], pair->sent.bytes[first + 1],
                        pair->sent.size[first]);
}

struct pair *pair_make(uint32_t max_names) {
    struct pair *pair = calloc(1, sizeof *pair);
    assert_non_null(pair);
    pair->our_names = names_make(&pair->ours, max_names);
    pair->their_names = names_make(&pair->theirs, max_names);
    pair->encoder = (struct wire_encoder){CLUSTER_NAME, PEER_NAME, 0};
    pair->decoder = wire_decoder_create(CLUSTER_NAME, PEER_NAME, hash_of(SELF_NAME));
    assert_non_null(pair->decoder);
    return pair;
}

void pair_free(struct pair *pair) {
    sent_free(&pair->sent);
    wire_decoder_destroy(pair->decoder);
    names_free(&pair->ours);
    names_free(&pair->theirs);
    free(pair);
}
