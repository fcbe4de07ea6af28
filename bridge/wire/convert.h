/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Convert the body of a message between struct wire_message and the structures that protobuf-c
 * generates from wire.proto.
 */
#include "bridge/wire/arena.h"
#include "bridge/wire/wire.h"
#include "wire.pb-c.h"

/** Initialize a generated structure. */
void wire_body_init(const ProtobufCMessageDescriptor *type, void *message);

/** Fill the body of an envelope. It points to memory of the arena and of `from`. @return false: out
 * of memory, or a key without a name. */
bool wire_body_encode(struct arena *arena, const struct wire_message *from,
                      const struct wire_names *names, Wire__Envelope *to);

/** What a receiver needs of a message. */
struct body_reader {
    uint64_t from, self;            /**< name_hash() of the sender and of this node */
    const struct wire_names *names; /**< converts between this node's keys and names */
    bool with_records;              /**< take the records of a heartbeat, too */
};

/** Check the body of an envelope, and copy it. The copy points to memory of the arena and of the
 * body. */
enum wire_result wire_body_decode(struct arena *arena, const Wire__Envelope *from,
                                  const struct body_reader *reader, struct wire_message *to);
