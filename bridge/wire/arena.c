/* SPDX-License-Identifier: MIT */
/*
 * An arena allocator for the memory of one message (arena.h). It takes zeroed chunks from calloc(),
 * and hands out consecutive pieces of the newest one. Nothing is freed before the whole arena is.
 * The sizes of all chunks together never exceed arena.max, whatever a message asks for.
 */
#include "bridge/wire/arena.h"

#include <stdalign.h>
#include <stdlib.h>

enum { CHUNK_MIN = 16 * 1024 }; /* bytes; a larger allocation gets a chunk of its own size */

struct arena_chunk {
    struct arena_chunk *next;
    size_t size; /* the number of bytes in the chunk */
    alignas(max_align_t) unsigned char bytes[];
};

/* Begin a new chunk with at least `size` bytes. The rest of the previous chunk stays unused.
 * @return NULL: out of memory, or above the limit */
static struct arena_chunk *add_chunk(struct arena *arena, size_t size) {
    const size_t chunk_size = size > CHUNK_MIN ? size : CHUNK_MIN;

    if (chunk_size > arena->max - arena->total) {
        return NULL;
    }

    struct arena_chunk *chunk = calloc(1, sizeof *chunk + chunk_size);
    if (chunk == NULL) {
        return NULL;
    }

    chunk->next = arena->chunk;
    chunk->size = chunk_size;
    arena->chunk = chunk;
    arena->total += chunk_size;
    arena->used = 0;
    return chunk;
}

void *arena_alloc(struct arena *arena, size_t count, size_t size) {
    const size_t align = alignof(max_align_t);

    /* Divide, because the product could overflow. */
    if (size != 0 && count > arena->max / size) {
        return NULL;
    }

    const size_t aligned_size = (count * size + align - 1) / align * align;
    struct arena_chunk *chunk = arena->chunk;
    if (chunk == NULL || aligned_size > chunk->size - arena->used) {
        chunk = add_chunk(arena, aligned_size);
        if (chunk == NULL) {
            return NULL;
        }
    }

    void *memory = chunk->bytes + arena->used;
    arena->used += aligned_size;
    return memory;
}

void arena_free(struct arena *arena) {
    while (arena->chunk != NULL) {
        struct arena_chunk *next = arena->chunk->next;
        free(arena->chunk);
        arena->chunk = next;
    }
    arena->total = 0;
}
