/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * A *shape* is a table with the offsets of the fields that one of our structures and a generated
 * one both have, so that convert.c can copy them for all kinds of messages. To send another number,
 * flag or string, add it to both structures and to their shape. shapes.c has the shapes of the
 * bodies, and convert.c those of the structures inside them.
 */
#include <stddef.h>

#include "bridge/wire/wire.h"
#include "wire.pb-c.h"

/* A field that both structures have. Its size in our structure shows its kind (kind_of_field() in
 * convert.c), and CHECKED_SIZE refuses to compile a field for which that would be wrong. */
struct field {
    uint16_t our_offset, generated_offset;
    uint16_t size;
};

enum { FIELDS_MAX = 32 };

/* How one of our structures corresponds to a generated one. */
struct shape {
    const ProtobufCMessageDescriptor *type;
    size_t size;                    /* the size of our structure */
    struct field field[FIELDS_MAX]; /* unused ones have the size 0 */
    Wire__Envelope__BodyCase body;  /* its case in an envelope, if it can be the body of one */
};

/* True if the two expressions are fields that one of the kinds can copy. */
/* NOLINTBEGIN(bugprone-sizeof-expression): some of the fields are pointers */
/* clang-format off */
#define CAN_BE_COPIED(ours, generated)                                                             \
    _Generic(&(ours),                                                                              \
        bool *: sizeof(generated) == sizeof(protobuf_c_boolean),                                   \
        struct core_term *: _Generic(&(generated), Wire__Term **: true, default: false),           \
        struct core_session *: _Generic(&(generated), Wire__Session **: true, default: false),     \
        default: sizeof(ours) == sizeof(generated) && sizeof(ours) > sizeof(bool) &&               \
                 sizeof(ours) <= sizeof(uint64_t))

/* The size of our field. The structure only serves to put an assertion into an expression. */
#define CHECKED_SIZE(ours, generated)                                                              \
    sizeof(struct {                                                                                \
        _Static_assert(CAN_BE_COPIED(ours, generated), "the two fields do not match");             \
        char bytes[sizeof(ours)];                                                                  \
    })
/* clang-format on */
/* NOLINTEND(bugprone-sizeof-expression) */

/* PAIR describes a field whose names differ in the two structures, and FIELD one with the same
 * name. */
#define PAIR(ours, member, generated, name)                                                        \
    {                                                                                              \
        .our_offset = offsetof(struct ours, member),                                               \
        .generated_offset = offsetof(Wire__##generated, name),                                     \
        .size = CHECKED_SIZE(((struct ours *)0)->member, ((Wire__##generated *)0)->name)           \
    }
#define FIELD(ours, generated, member) PAIR(ours, member, generated, member)

/** The bodies that an envelope can have, each with the fields of its message in wire.proto. */
extern const struct shape wire_body_shapes[WIRE_KINDS];
