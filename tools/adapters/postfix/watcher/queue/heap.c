/* SPDX-License-Identifier: MIT */
#include "tools/adapters/postfix/watcher/queue/heap.h"

#include <stdbool.h>
#include <stddef.h>

static bool is_older(struct age one, struct age other) {
    return one.arrival != other.arrival ? one.arrival < other.arrival : one.serial < other.serial;
}

static void attach(struct heap_node **link, struct heap_node *node) {
    *link = node;
    if (node != NULL) {
        node->link = link;
    }
}

/* Merge the right paths of two heaps. Swapping the children on the way keeps those paths short. */
static void merge(struct heap_node **link, struct heap_node *one, struct heap_node *other) {
    while (one != NULL && other != NULL) {
        struct heap_node *older = one;
        if (is_older(other->age, one->age)) {
            older = other;
            other = one;
        }

        attach(link, older);
        one = older->right;
        attach(&older->right, older->left);
        link = &older->left;
    }
    attach(link, one != NULL ? one : other);
}

void heap_insert(struct heap_node **heap, struct heap_node *node) {
    node->left = node->right = NULL;
    merge(heap, *heap, node);
}

void heap_remove(struct heap_node *node) {
    merge(node->link, node->left, node->right);
}
