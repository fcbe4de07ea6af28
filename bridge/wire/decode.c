/* SPDX-License-Identifier: MIT */
/*
 * Decode the messages of other bridges, and reassemble those that were sent in fragments. A peer
 * can send any bytes, so every field is validated here before other code sees it.
 */
#include <stdlib.h>
#include <string.h>

#include "bridge/wire/convert.h"
#include "conf/cluster/base_share.h"

enum {
    /* A part has an envelope around it, and may have fields of later versions. */
    MESSAGE_MAX = WIRE_PART_MAX + 4096,
    FRAGMENTS_MAX = 64,
};

struct wire_decoder {
    struct arena arena;
    ProtobufCAllocator allocator; /* allocates from the arena */
    char cluster[SLOTSHARE_NAME_MAX + 1];
    char from[SLOTSHARE_BINDING_MAX + 1];
    uint64_t from_hash, self;

    /* A large message of which parts have arrived. */
    uint8_t *whole;
    size_t whole_size;
    uint64_t whole_number;
    uint32_t whole_next, whole_count; /* next 0: there is none */
};

const char *wire_strerror(enum wire_result result) {
    static const char *const text[WIRE_RESULTS] = {
        [WIRE_OK] = "no error",
        [WIRE_MORE] = "more parts will follow",
        [WIRE_EMALFORMED] = "not a message of a slotshare bridge, or damaged",
        [WIRE_ECLUSTER] = "of another cluster: check the URLs, and name in [cluster]",
        [WIRE_EVERSION] = "of another version of the protocol: upgrade that bridge or this one",
        [WIRE_EFROM] = "from another name than the member at that URL: check the URLs",
        [WIRE_EKIND] = "of a kind that this version does not know",
        [WIRE_ESIZE] = "too large",
        [WIRE_ENAME] = "contains a counter's name that no configuration makes",
        [WIRE_ERANGE] = "contains a number out of range",
        [WIRE_EPART] = "part of a large message whose other parts were lost",
        [WIRE_EMEMORY] = "needs more memory than one message may",
    };
    return result < WIRE_RESULTS && text[result] != NULL ? text[result] : "unknown";
}

/* ---- create and destroy ---- */

static void *allocate_from_arena(void *arena, size_t size) {
    return arena_alloc(arena, 1, size);
}

/* Do nothing: the arena is released at the next message. */
static void arena_free_noop(void *arena, void *pointer) {
    (void)arena;
    (void)pointer;
}

struct wire_decoder *wire_decoder_create(const char *cluster, const char *from, uint64_t self) {
    struct wire_decoder *decoder = calloc(1, sizeof *decoder);
    if (decoder == NULL) {
        return NULL;
    }
    decoder->arena.max = WIRE_MEMORY_MAX;
    decoder->allocator =
        (ProtobufCAllocator){allocate_from_arena, arena_free_noop, &decoder->arena};
    strncpy(decoder->cluster, cluster, sizeof decoder->cluster - 1);
    strncpy(decoder->from, from, sizeof decoder->from - 1);
    decoder->from_hash = name_hash_text(from);
    decoder->self = self;
    return decoder;
}

void wire_decoder_destroy(struct wire_decoder *decoder) {
    if (decoder == NULL) {
        return;
    }
    arena_free(&decoder->arena);
    free(decoder->whole);
    free(decoder);
}

/* ---- envelopes, and messages in parts ---- */

/* Store a part. @return WIRE_OK: the message is complete. */
static enum wire_result store_message_fragment(struct wire_decoder *decoder,
                                               const Wire__Fragment *part) {
    uint32_t expected = decoder->whole_next;
    decoder->whole_next = 0;
    if (part->count < 2 || part->count > FRAGMENTS_MAX || part->index >= part->count ||
        part->data.len == 0) {
        return WIRE_ERANGE;
    }
    if (part->index == 0) {
        decoder->whole_size = 0;
    } else if (part->index != expected || part->number != decoder->whole_number ||
               part->count != decoder->whole_count) {
        return WIRE_EPART;
    }
    if (part->data.len > WIRE_WHOLE_MAX - decoder->whole_size) {
        return WIRE_ESIZE;
    }
    uint8_t *larger = realloc(decoder->whole, decoder->whole_size + part->data.len);
    if (larger == NULL) {
        return WIRE_EMEMORY;
    }
    memcpy(larger + decoder->whole_size, part->data.data, part->data.len);
    decoder->whole = larger;
    decoder->whole_size += part->data.len;
    decoder->whole_number = part->number;
    decoder->whole_count = part->count;
    if (part->index + 1 == part->count) {
        return WIRE_OK;
    }
    decoder->whole_next = part->index + 1;
    return WIRE_MORE;
}

/* @return true: this version can read the message. A newer sender states which versions can; for an
 * older one this version knows. */
static bool version_is_supported(const Wire__Envelope *envelope) {
    uint32_t oldest = envelope->oldest != 0 ? envelope->oldest : envelope->version;
    return envelope->version >= WIRE_OLDEST && oldest <= WIRE_VERSION &&
           oldest <= envelope->version;
}

/* Unpack an envelope, and check cluster, version and sender. */
static enum wire_result unpack_and_check_envelope(struct wire_decoder *decoder,
                                                  const uint8_t *bytes, size_t size,
                                                  Wire__Envelope **out) {
    *out = wire__envelope__unpack(&decoder->allocator, size, bytes);
    if (*out == NULL) {
        return size > 0 && decoder->arena.total >= decoder->arena.max / 2 ? WIRE_EMEMORY
                                                                          : WIRE_EMALFORMED;
    }
    if ((*out)->version == 0 || (*out)->cluster[0] == '\0') {
        return WIRE_EMALFORMED;
    }
    if (!version_is_supported(*out)) {
        return WIRE_EVERSION;
    }
    if (strcmp((*out)->cluster, decoder->cluster) != 0) {
        return WIRE_ECLUSTER;
    }
    return strcmp((*out)->from, decoder->from) == 0 ? WIRE_OK : WIRE_EFROM;
}

enum wire_result wire_decode(struct wire_decoder *decoder, const uint8_t *bytes, size_t size,
                             const struct wire_names *names, bool records,
                             struct wire_message *out) {
    Wire__Envelope *envelope = NULL;
    arena_free(&decoder->arena);
    if (size > MESSAGE_MAX) {
        return WIRE_ESIZE;
    }
    enum wire_result result = unpack_and_check_envelope(decoder, bytes, size, &envelope);
    if (result == WIRE_OK && envelope->body_case == WIRE__ENVELOPE__BODY_FRAGMENT) {
        result = store_message_fragment(decoder, envelope->fragment);
        if (result != WIRE_OK) {
            return result;
        }
        arena_free(&decoder->arena);
        result = unpack_and_check_envelope(decoder, decoder->whole, decoder->whole_size, &envelope);
        if (result == WIRE_OK && envelope->body_case == WIRE__ENVELOPE__BODY_FRAGMENT) {
            result = WIRE_EMALFORMED; /* a part within a part */
        }
    }
    const struct body_reader reader = {decoder->from_hash, decoder->self, names, records};
    return result == WIRE_OK ? wire_body_decode(&decoder->arena, envelope, &reader, out) : result;
}
