/* SPDX-License-Identifier: MIT */
/*
 * Turn a message into bytes, and send them (wire_encode() in wire.h). Each message travels in an
 * *envelope*, which names the cluster, the sender and its version of the protocol (wire.proto).
 *
 * A packed envelope of more than WIRE_PART_MAX bytes is too large for the network. Its bytes are
 * cut into *fragments*, and each of them is sent in an envelope of its own. decode.c joins them.
 */
#include "base/macros.h"
#include "bridge/wire/convert.h"

enum {
    ENVELOPE_BYTES = 1024, /* room for the names and numbers around a fragment */
    FRAGMENT_BYTES = WIRE_PART_MAX - ENVELOPE_BYTES, /* of the whole message in each fragment */
};

static void envelope_init(struct wire_encoder *encoder, Wire__Envelope *envelope) {
    wire_body_init(&wire__envelope__descriptor, envelope);
    envelope->cluster = encoder->cluster;
    envelope->version = WIRE_VERSION;
    /* 0 stands for the sender's own version, and costs no bytes. */
    envelope->oldest = WIRE_OLDEST != WIRE_VERSION ? WIRE_OLDEST : 0;
    envelope->from = encoder->from;
}

/* Send the packed envelope `whole` in fragments, and stop at the first that cannot be sent.
 * @return as wire_encode() */
static int send_in_fragments(struct wire_encoder *encoder, struct arena *arena, uint8_t *whole,
                             size_t size, wire_send send, void *context) {
    Wire__Fragment fragment;
    Wire__Envelope envelope;
    uint8_t *packed = arena_alloc(arena, 1, WIRE_PART_MAX);

    wire__fragment__init(&fragment);
    envelope_init(encoder, &envelope);
    envelope.body_case = WIRE__ENVELOPE__BODY_FRAGMENT;
    envelope.fragment = &fragment;
    encoder->split_messages++;
    fragment.number = encoder->split_messages;
    fragment.count = (uint32_t)((size + FRAGMENT_BYTES - 1) / FRAGMENT_BYTES);

    if (packed == NULL) {
        return -1;
    }

    while (fragment.index < fragment.count) {
        const size_t offset = (size_t)fragment.index * FRAGMENT_BYTES;
        fragment.data.data = whole + offset;
        fragment.data.len = MIN(size - offset, FRAGMENT_BYTES);

        const size_t packed_size = wire__envelope__pack(&envelope, packed);
        const int result = send(context, packed, packed_size);
        fragment.index++;
        if (result != 0) {
            return result;
        }
    }
    return 0;
}

/* Turn a complete envelope into bytes, and send them whole or in fragments.
 * @return as wire_encode() */
static int pack_and_send(struct wire_encoder *encoder, struct arena *arena,
                         const Wire__Envelope *envelope, wire_send send, void *context) {
    const size_t size = wire__envelope__get_packed_size(envelope);
    if (size > WIRE_WHOLE_MAX) {
        return -1;
    }

    uint8_t *bytes = arena_alloc(arena, 1, size);
    if (bytes == NULL) {
        return -1;
    }

    wire__envelope__pack(envelope, bytes);
    if (size <= WIRE_PART_MAX) {
        return send(context, bytes, size);
    }
    return send_in_fragments(encoder, arena, bytes, size, send, context);
}

int wire_encode(struct wire_encoder *encoder, const struct wire_message *message,
                const struct wire_names *names, wire_send send, void *context) {
    struct arena arena = {.max = WIRE_MEMORY_MAX};
    Wire__Envelope envelope;
    int result = -1;

    envelope_init(encoder, &envelope);
    if (wire_body_encode(&arena, message, names, &envelope)) {
        result = pack_and_send(encoder, &arena, &envelope, send, context);
    }

    arena_free(&arena);
    return result;
}
