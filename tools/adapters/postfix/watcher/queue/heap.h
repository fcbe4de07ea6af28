/* SPDX-License-Identifier: MIT */
#pragma once
/** An intrusive skew heap, with the oldest mail at its root. A heap is a pointer to that root. Each
 * operation takes amortized logarithmic time, and none allocates memory. */
#include <stdint.h>

struct age {
    int64_t arrival; /**< when the message came, in seconds since 1970 */
    uint64_t serial; /**< orders the messages of one second */
};

struct heap_node {
    struct age age;
    struct heap_node *left, *right;
    struct heap_node **link; /**< the pointer that leads to this node */
};

/** Add a node whose age is set. The caller owns its memory. */
void heap_insert(struct heap_node **heap, struct heap_node *node);

/** Remove any node from the heap that has it. Its pointers are not cleared, and must not be used.
 */
void heap_remove(struct heap_node *node);
