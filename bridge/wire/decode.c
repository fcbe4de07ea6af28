/* SPDX-License-Identifier: MIT */
/*
 * Decode the messages of one other bridge (wire_decode() in wire.h). A peer can send any bytes, so
 * every field is validated before other code sees it, and all memory comes from a bounded arena.
 *
 * Each message arrives in an *envelope* (wire.proto), whose cluster, version and sender are checked
 * here. convert.c checks and copies its body. The body can also be a *fragment*: a piece of the
 * bytes of an envelope that was too large for the network. The fragments of one message must arrive
 * in their order, and are collected until the last one is there.
 */
#include <stdlib.h>
#include <string.h>

#include "bridge/wire/convert.h"
#include "conf/cluster/base_share.h"

enum {
    /* A fragment has an envelope around it, and may have fields of later versions. */
    MESSAGE_MAX = WIRE_PART_MAX + 4096,
    FRAGMENTS_MIN = 2,  /* a message that fits into one is not split */
    FRAGMENTS_MAX = 64, /* the most fragments of one message */
};

struct wire_decoder {
    struct arena arena;
    ProtobufCAllocator allocator; /* allocates from the arena */
    char cluster[SLOTSHARE_NAME_MAX + 1];
    char from[SLOTSHARE_BINDING_MAX + 1]; /* the name of the member that sends */
    uint64_t from_hash, self_hash;        /* name_hash() of that member, and of this node */

    /* A large message of which fragments have arrived. */
    uint8_t *whole; /* its bytes so far; not in the arena, which is emptied for each fragment */
    size_t whole_size;
    uint64_t whole_number;   /* the sender's number for it, which each fragment repeats */
    uint32_t next_fragment;  /* the index that must follow; 0: no message is under way */
    uint32_t fragment_count; /* the number of its fragments */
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

    if (result >= WIRE_RESULTS || text[result] == NULL) {
        return "unknown";
    }
    return text[result];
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
    decoder->allocator = (ProtobufCAllocator){
        .alloc = allocate_from_arena, .free = arena_free_noop, .allocator_data = &decoder->arena};

    strncpy(decoder->cluster, cluster, sizeof decoder->cluster - 1);
    strncpy(decoder->from, from, sizeof decoder->from - 1);
    decoder->from_hash = name_hash_text(from);
    decoder->self_hash = self;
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

/* ---- envelopes, and messages in fragments ---- */

static bool fragment_is_well_formed(const Wire__Fragment *fragment) {
    if (fragment->count < FRAGMENTS_MIN || fragment->count > FRAGMENTS_MAX) {
        return false;
    }
    return fragment->index < fragment->count && fragment->data.len != 0;
}

/* Append a fragment to the large message that is under way. Fragments must arrive in their order.
 * @return WIRE_OK if the message is complete now, WIRE_MORE if it is not, or an error */
static enum wire_result store_message_fragment(struct wire_decoder *decoder,
                                               const Wire__Fragment *fragment) {
    /* Any error abandons the message. */
    const uint32_t expected = decoder->next_fragment;
    decoder->next_fragment = 0;

    if (!fragment_is_well_formed(fragment)) {
        return WIRE_ERANGE;
    }
    if (fragment->index == 0) {
        decoder->whole_size = 0;
    } else if (fragment->index != expected || fragment->number != decoder->whole_number ||
               fragment->count != decoder->fragment_count) {
        return WIRE_EPART;
    }
    if (fragment->data.len > WIRE_WHOLE_MAX - decoder->whole_size) {
        return WIRE_ESIZE;
    }

    uint8_t *larger = realloc(decoder->whole, decoder->whole_size + fragment->data.len);
    if (larger == NULL) {
        return WIRE_EMEMORY;
    }
    memcpy(larger + decoder->whole_size, fragment->data.data, fragment->data.len);
    decoder->whole = larger;
    decoder->whole_size += fragment->data.len;
    decoder->whole_number = fragment->number;
    decoder->fragment_count = fragment->count;

    if (fragment->index + 1 == fragment->count) {
        return WIRE_OK;
    }
    decoder->next_fragment = fragment->index + 1;
    return WIRE_MORE;
}

/* Return true if this version can read the message. Each side states the oldest version that it is
 * compatible with, and the other side must have at least that. */
static bool version_is_supported(const Wire__Envelope *envelope) {
    /* 0 stands for the sender's own version. */
    const uint32_t oldest = envelope->oldest != 0 ? envelope->oldest : envelope->version;

    return envelope->version >= WIRE_OLDEST && oldest <= WIRE_VERSION &&
           oldest <= envelope->version;
}

/* Unpack an envelope, and check cluster, version and sender. */
static enum wire_result unpack_and_check_envelope(struct wire_decoder *decoder,
                                                  const uint8_t *bytes, size_t size,
                                                  Wire__Envelope **out) {
    *out = wire__envelope__unpack(&decoder->allocator, size, bytes);
    if (*out == NULL) {
        /* protobuf-c does not say why it has failed, so judge by the memory that it has taken. */
        const bool ran_out_of_memory = size > 0 && decoder->arena.total >= decoder->arena.max / 2;
        return ran_out_of_memory ? WIRE_EMEMORY : WIRE_EMALFORMED;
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

/* Replace *envelope with the large message whose last fragment has just been stored. */
static enum wire_result unpack_reassembled_message(struct wire_decoder *decoder,
                                                   Wire__Envelope **envelope) {
    arena_free(&decoder->arena);

    const enum wire_result result =
        unpack_and_check_envelope(decoder, decoder->whole, decoder->whole_size, envelope);
    if (result == WIRE_OK && (*envelope)->body_case == WIRE__ENVELOPE__BODY_FRAGMENT) {
        return WIRE_EMALFORMED; /* a fragment within a fragment */
    }
    return result;
}

enum wire_result wire_decode(struct wire_decoder *decoder, const uint8_t *bytes, size_t size,
                             const struct wire_names *names, bool with_records,
                             struct wire_message *out) {
    Wire__Envelope *envelope = NULL;

    arena_free(&decoder->arena); /* the previous message */
    if (size > MESSAGE_MAX) {
        return WIRE_ESIZE;
    }

    enum wire_result result = unpack_and_check_envelope(decoder, bytes, size, &envelope);
    if (result == WIRE_OK && envelope->body_case == WIRE__ENVELOPE__BODY_FRAGMENT) {
        result = store_message_fragment(decoder, envelope->fragment);
        if (result != WIRE_OK) {
            return result; /* also WIRE_MORE */
        }
        result = unpack_reassembled_message(decoder, &envelope);
    }

    const struct body_reader reader = {.from = decoder->from_hash,
                                       .self = decoder->self_hash,
                                       .names = names,
                                       .with_records = with_records};
    if (result != WIRE_OK) {
        return result;
    }
    return wire_body_decode(&decoder->arena, envelope, &reader, out);
}
