/* SPDX-License-Identifier: MIT */
#include "tests/fuzz/wire_make.h"

#include <string.h>

#include "bridge/wire/wire.h"
#include "conf/cluster/base_share.h"
#include "wire.pb-c.h"

enum { LIST_MAX = 8, DEPTH_MAX = 4, MEMORY = 1 << 18 };

/* What the fields of one envelope point to. */
static struct {
    _Alignas(uint64_t) char bytes[MEMORY];
    size_t used;
} memory;

static void *take(size_t size) {
    void *taken = memory.bytes + memory.used;
    memory.used += (size + 7) / 8 * 8;
    must(memory.used <= MEMORY, "a message needs more memory than there is");
    return memset(taken, 0, size);
}

static char *name(struct input *input) {
    static char *const names[] = {"global",
                                  "host:a.example",
                                  "binding:bulk",
                                  "domain:b.example",
                                  "host:",
                                  "binding:x,host:a",
                                  "binding:x,domain:b",
                                  "domain:b,host:a",
                                  "host:Upper",
                                  "host:a,host:b",
                                  "binding:a\nb",
                                  "nothing:a",
                                  "domain:d,binding:b",
                                  "host:a ",
                                  "",
                                  "binding:b,domain:d,host:h"};
    return names[input_below(input, sizeof names / sizeof names[0])];
}

/* Make a number: mostly a small one, else a limit of a range, the hash of the receiver, or any. */
static uint64_t number(struct input *input) {
    const uint64_t edges[] = {CONF_LIMIT_MAX, CONF_LIMIT_MAX + 1, INT32_MAX, UINT32_MAX,
                              name_hash("mta2", 4)};
    const uint8_t choice = input_byte(input);
    return choice < 240   ? choice / 8 % LIST_MAX
           : choice < 250 ? edges[choice % 5]
                          : input_number(input, choice % 8 + 1);
}

static void fill(ProtobufCMessage *message, struct input *input, int depth);

static size_t size_of(const ProtobufCFieldDescriptor *field) {
    switch (field->type) {
    case PROTOBUF_C_TYPE_UINT64:
    case PROTOBUF_C_TYPE_FIXED64:
        return sizeof(uint64_t);
    case PROTOBUF_C_TYPE_STRING:
    case PROTOBUF_C_TYPE_MESSAGE:
        return sizeof(void *);
    case PROTOBUF_C_TYPE_BYTES:
        return sizeof(ProtobufCBinaryData);
    default:
        return sizeof(uint32_t); /* also of an enum and a bool */
    }
}

static void set(const ProtobufCFieldDescriptor *field, void *value, struct input *input,
                int depth) {
    ProtobufCBinaryData *data = value;
    switch (field->type) {
    case PROTOBUF_C_TYPE_STRING:
        *(char **)value = name(input);
        break;
    case PROTOBUF_C_TYPE_MESSAGE:
        *(ProtobufCMessage **)value =
            take(((const ProtobufCMessageDescriptor *)field->descriptor)->sizeof_message);
        protobuf_c_message_init(field->descriptor, *(void **)value);
        fill(*(ProtobufCMessage **)value, input, depth + 1);
        break;
    case PROTOBUF_C_TYPE_BYTES: /* of a fragment; they can be an envelope themselves */
        data->len = input_byte(input) + (size_t)1;
        data->data = take(data->len);
        for (size_t i = 0; i < data->len; i++) {
            data->data[i] = input_byte(input);
        }
        break;
    default:
        memcpy(value, &(uint64_t){number(input)}, size_of(field)); /* little-endian */
    }
}

/* Set all fields of a message, so that later ones are included. Of a oneof, set the chosen field.
 */
static void fill(ProtobufCMessage *message, struct input *input, int depth) {
    const ProtobufCMessageDescriptor *type = message->descriptor;
    const uint32_t chosen = 4 + input_below(input, 12);
    for (unsigned i = 0; i < type->n_fields && depth < DEPTH_MAX; i++) {
        const ProtobufCFieldDescriptor *field = &type->fields[i];
        char *value = (char *)message + field->offset;
        void *count = (char *)message + field->quantifier_offset;
        if (field->label == PROTOBUF_C_LABEL_REPEATED) {
            const size_t length = input_below(input, LIST_MAX + 1);
            char *list = take(length * size_of(field));
            for (size_t k = 0; k < length; k++) {
                set(field, list + k * size_of(field), input, depth);
            }
            *(size_t *)count = length;
            *(char **)(void *)value = list;
        } else if ((field->flags & PROTOBUF_C_FIELD_FLAG_ONEOF) == 0) {
            set(field, value, input, depth);
        } else if (field->id == chosen) {
            *(uint32_t *)count = field->id;
            set(field, value, input, depth);
        }
    }
}

size_t wire_make(struct input *input, const char *cluster, const char *from, uint8_t *out,
                 size_t room) {
    Wire__Envelope envelope;
    memory.used = 0;
    wire__envelope__init(&envelope);
    fill(&envelope.base, input, 0);
    envelope.cluster = (char *)cluster;
    envelope.from = (char *)from;
    if (input_byte(input) < 240) {
        envelope.version = WIRE_VERSION;
        envelope.oldest = 0;
    }
    must(wire__envelope__get_packed_size(&envelope) <= room, "more than there is room for");
    return wire__envelope__pack(&envelope, out);
}
