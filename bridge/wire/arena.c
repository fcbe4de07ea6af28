/* SPDX-License-Identifier: MIT */
#include "bridge/wire/arena.h"

#include <stdalign.h>
#include <stdlib.h>

enum { CHUNK_MIN = 16 * 1024 };

struct arena_chunk {
    struct arena_chunk *next;
    size_t size; /* the number of bytes in the chunk */
    alignas(max_align_t) unsigned char bytes[];
};

void *arena_alloc(struct arena *arena, size_t count, size_t size) {
    size_t align = alignof(max_align_t);
    if (size != 0 && count > arena->max / size) {
        return NULL;
    }
    size = (count * size + align - 1) / align * align;
    struct arena_chunk *chunk = arena->chunk;
    if (chunk == NULL || size > chunk->size - arena->used) {
        size_t room = size > CHUNK_MIN ? size : CHUNK_MIN;
        chunk = room <= arena->max - arena->total ? calloc(1, sizeof *chunk + room) : NULL;
        if (chunk == NULL) {
            return NULL;
        }
        chunk->next = arena->chunk;
        chunk->size = room;
        arena->chunk = chunk;
        arena->total += room;
        arena->used = 0;
    }
    void *taken = chunk->bytes + arena->used;
    arena->used += size;
    return taken;
}

void arena_free(struct arena *arena) {
    while (arena->chunk != NULL) {
        struct arena_chunk *next = arena->chunk->next;
        free(arena->chunk);
        arena->chunk = next;
    }
    arena->total = 0;
}
