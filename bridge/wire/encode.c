/* SPDX-License-Identifier: MIT */
/*
 * Encode messages with protobuf-c, and split those that are too large for the network into
 * fragments.
 */
#include "bridge/wire/convert.h"

static void envelope_init(struct wire_encoder *encoder, Wire__Envelope *envelope) {
    wire_body_init(&wire__envelope__descriptor, envelope);
    envelope->cluster = encoder->cluster;
    envelope->version = WIRE_VERSION;
    envelope->oldest = WIRE_OLDEST != WIRE_VERSION ? WIRE_OLDEST : 0; /* 0 costs no bytes */
    envelope->from = encoder->from;
}

/* Send a message that is too large for the network in parts. */
static int send_in_fragments(struct wire_encoder *encoder, struct arena *arena, uint8_t *whole,
                             size_t size, wire_send send, void *context) {
    enum { SLICE = WIRE_PART_MAX - 1024 }; /* leave room for names and numbers */
    Wire__Fragment fragment;
    Wire__Envelope envelope;
    uint8_t *part = arena_alloc(arena, 1, WIRE_PART_MAX);
    int result = part != NULL ? 0 : -1;

    wire__fragment__init(&fragment);
    envelope_init(encoder, &envelope);
    envelope.body_case = WIRE__ENVELOPE__BODY_FRAGMENT;
    envelope.fragment = &fragment;
    fragment.number = ++encoder->fragments;
    fragment.count = (uint32_t)((size + SLICE - 1) / SLICE);
    for (; result == 0 && fragment.index < fragment.count; fragment.index++) {
        size_t at = (size_t)fragment.index * SLICE;
        fragment.data.data = whole + at;
        fragment.data.len = size - at < SLICE ? size - at : SLICE;
        result = send(context, part, wire__envelope__pack(&envelope, part));
    }
    return result;
}

int wire_encode(struct wire_encoder *encoder, const struct wire_message *message,
                const struct wire_names *names, wire_send send, void *context) {
    struct arena arena = {.max = WIRE_MEMORY_MAX};
    Wire__Envelope envelope;
    int result = -1;
    envelope_init(encoder, &envelope);
    const size_t size = wire_body_encode(&arena, message, names, &envelope)
                            ? wire__envelope__get_packed_size(&envelope)
                            : SIZE_MAX;
    uint8_t *bytes = size <= WIRE_WHOLE_MAX ? arena_alloc(&arena, 1, size) : NULL;
    if (bytes != NULL) {
        wire__envelope__pack(&envelope, bytes);
        result = size <= WIRE_PART_MAX
                     ? send(context, bytes, size)
                     : send_in_fragments(encoder, &arena, bytes, size, send, context);
    }
    arena_free(&arena);
    return result;
}
