/* SPDX-License-Identifier: MIT */
/* A skew heap, in which both insertion and removal are a merge of two heaps.
 *
 * No child is older than its parent. Each node also knows the pointer that leads to it, so that
 * any node can be removed without a search. attach() keeps the two in step. */
#include "tools/adapters/postfix/watcher/queue/heap.h"

#include <stdbool.h>
#include <stddef.h>

static bool is_older(struct age one, struct age other) {
    if (one.arrival != other.arrival) {
        return one.arrival < other.arrival;
    }
    return one.serial < other.serial;
}

static void attach(struct heap_node **link, struct heap_node *node) {
    *link = node;
    if (node != NULL) {
        node->link = link;
    }
}

/* Merge two heaps along their right paths, and store the result in `link`. Swapping the children on
 * the way keeps those paths short. */
static void merge(struct heap_node **link, struct heap_node *one, struct heap_node *other) {
    while (one != NULL && other != NULL) {
        struct heap_node *older = one;
        if (is_older(other->age, one->age)) {
            older = other;
            other = one;
        }

        /* The older root comes next. Its right child is merged with `other`, into its left one. */
        attach(link, older);
        one = older->right;
        attach(&older->right, older->left);
        link = &older->left;
    }
    attach(link, one != NULL ? one : other);
}

void heap_insert(struct heap_node **heap, struct heap_node *node) {
    node->right = NULL;
    node->left = NULL;
    merge(heap, *heap, node);
}

void heap_remove(struct heap_node *node) {
    merge(node->link, node->left, node->right);
}
