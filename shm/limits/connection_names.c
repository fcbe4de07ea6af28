/* SPDX-License-Identifier: MIT */
/*
 * Pack the names of a connection, store them with its slot, and read them back.
 *
 * The packed text is the host, the domain and the binding, each followed by a NUL, as in
 * "mx.example.com\0example.com\0customer1\0". Its hash is the key. Other processes read a slot's
 * names without a lock, while the record can get another connection. So a reader copies the text,
 * and accepts the copy only if its hash equals the stored key.
 */
#include "shm/limits/connection_names.h"

#include <string.h>

#include "base/macros.h"
#include "conf/base/hash.h"
#include "shm/segment/atomic_copy.h"
#include "shm/table/slot.h"

enum { NAME_COUNT = 3 }; /* host, domain and binding */
_Static_assert(UNPACKED_NAMES_SIZE == SLOTSHARE_NAMES_MAX + NAME_COUNT,
               "a spare NUL for each name");

/* The text is host, domain and binding, each with a NUL. A name that does not fit is omitted, as if
 * the caller had not set it. */
bool connection_names_pack(const struct slotshare_connection *connection,
                           slotshare_counters *counters) {
    const char *const names[] = {connection->host, connection->domain, connection->binding};
    bool all_fit = true;
    size_t used = 0;

    for (size_t i = 0; i < ARRAY_SIZE(names); i++) {
        const size_t later_nuls = NAME_COUNT - 1 - i;
        const size_t space = sizeof counters->names - used - later_nuls;
        const size_t length = names[i] == NULL ? 0 : strnlen(names[i], space);
        if (length < space) {
            const char *name = names[i] == NULL ? "" : names[i];
            memcpy(counters->names + used, name, length);
            used += length;
        } else {
            all_fit = false;
        }
        counters->names[used++] = '\0';
    }

    counters->length = (uint16_t)used;
    counters->key = XXH3_64bits(counters->names, used);
    return all_fit;
}

/* Find the names in a packed text. One NUL is appended for each, so that damage cannot make a name
 * run past the end.
 * @param text  SLOTSHARE_NAMES_MAX bytes of any value, and space for NAME_COUNT more */
static struct slotshare_connection split_names(char *text) {
    memset(text + SLOTSHARE_NAMES_MAX, 0, NAME_COUNT);

    const char *domain = text + strlen(text) + 1;
    const char *binding = domain + strlen(domain) + 1;
    return (struct slotshare_connection){.binding = binding, .domain = domain, .host = text};
}

struct slotshare_connection connection_names_unpack(const slotshare_counters *counters,
                                                    char *text) {
    memcpy(text, counters->names, SLOTSHARE_NAMES_MAX);
    return split_names(text);
}

const char *connection_names_binding(const slotshare_counters *counters) {
    const size_t length = counters->length;
    if (length == 0 || length > sizeof counters->names || counters->names[length - 1] != '\0') {
        return "";
    }

    /* The binding is the last name. */
    const char *previous_nul = memrchr(counters->names, '\0', length - 1);
    return previous_nul != NULL ? previous_nul + 1 : "";
}

void connection_names_write(struct slot_names *names, const slotshare_counters *counters) {
    const size_t max_length = sizeof counters->names;
    const size_t length = counters->length < max_length ? counters->length : max_length;

    /* If the process dies in here, there is no key, and the next user of the record writes the
     * text. */
    atomic_store_explicit(&names->key, 0, memory_order_relaxed);
    atomic_thread_fence(memory_order_release);

    for (size_t offset = 0; offset < length; offset += sizeof(uint64_t)) {
        uint64_t word = 0;
        memcpy(&word, counters->names + offset,
               length - offset < sizeof word ? length - offset : sizeof word);
        atomic_store_explicit(&names->text[offset / sizeof word], word, memory_order_relaxed);
    }

    atomic_store_explicit(&names->key, counters->key, memory_order_release);
}

bool connection_names_copy(const struct segment *segment, uint32_t slot, char *text,
                           struct slotshare_connection *connection) {
    const struct slot_names *names = &segment->names[slot];
    const uint64_t key = atomic_load_explicit(&names->key, memory_order_acquire);
    atomic_copy_load(text, names->text, SLOTSHARE_NAMES_MAX);
    *connection = split_names(text);

    const char *end = connection->binding + strlen(connection->binding) + 1;
    return end <= text + SLOTSHARE_NAMES_MAX && XXH3_64bits(text, (size_t)(end - text)) == key;
}

bool connection_names_read(const struct segment *segment, slotshare_slot slot, char *text,
                           struct slotshare_connection *connection) {
    return slot_is_held(segment, slot) &&
           connection_names_copy(segment, (uint32_t)slot.record, text, connection) &&
           slot_is_held(segment, slot);
}
