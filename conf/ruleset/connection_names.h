/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The names of a connection in the form in which a lookup needs them: split, normalized and hashed.
 * Only resolve.c and match.c use this header.
 */
#include <stdbool.h>
#include <stdint.h>

#include "conf/base/parser.h"

/* Indexes of names.part. The first four are those of section_listed, and the first three are also
 * in the order of their bits in enum conf_part. NONE is an empty name, for scopes that have only
 * one name or none. */
enum {
    BINDING = PART_BINDING,
    DOMAIN = PART_DOMAIN,
    HOST = PART_HOST,
    SENDER = PART_SENDER,
    NONE = PART_COUNT,
};

/* The parts that the header of a scope can name. */
enum { HEADER_PARTS = CONF_PART_BINDING | CONF_PART_DOMAIN | CONF_PART_HOST };

struct name {
    uint64_t hash; /* the hash of the name; 0: unknown */
    uint32_t length;
    char text[SLOTSHARE_DOMAIN_MAX + 1];
};

/* The normalized names of a connection. */
struct connection_names {
    struct name part[PART_COUNT + 1];
    struct name also_listed; /* the other form of a local user (local_user.h); length 0: none */
    struct name listed_here; /* the form in which only a pause lists it; length 0: none */
    unsigned known;          /* enum conf_part bits: the names that the connection has */
    const char *address;     /* in the identity, behind the NUL of the binding; "": none */
};

/* The names that each scope needs. */
static const struct {
    uint8_t binding, name; /* indices in struct connection_names */
} scope_names[] = {
    [0] = {NONE, NONE}, /* only a damaged rule has this scope */
    [SLOTSHARE_SCOPE_BINDING_HOST] = {BINDING, HOST},
    [SLOTSHARE_SCOPE_HOST] = {NONE, HOST},
    [SLOTSHARE_SCOPE_BINDING_DOMAIN] = {BINDING, DOMAIN},
    [SLOTSHARE_SCOPE_BINDING] = {BINDING, NONE},
    [SLOTSHARE_SCOPE_DOMAIN] = {NONE, DOMAIN},
    [SLOTSHARE_SCOPE_GLOBAL] = {NONE, NONE},
    [SLOTSHARE_SCOPE_NONE] = {NONE, NONE},
    [SLOTSHARE_SCOPE_LIMIT] = {NONE, NONE},
};

/** Split the identity (sender.h) of a connection, and normalize and hash all its names.
 * @return false: a name is invalid */
bool connection_names_normalize(struct connection_names *names,
                                const struct slotshare_connection *connection);
