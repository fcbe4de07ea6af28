/* SPDX-License-Identifier: MIT */
/*
 * The orders of the trees in which a queue (queue.c) keeps its requests and groups, so that no
 * operation walks all requests.
 *
 * The trees are those of tsearch(3), which allows no equal keys. So each order of requests ends
 * with the number of arrival. Numbers begin at 1, and a key with the number 0 therefore comes just
 * before all requests that are otherwise equal to it. queue_lower_bound() finds the first of them.
 */
#include "shm/api/slots/queue_trees.h"

#include <search.h>
#include <string.h>

static int compare_numbers(uint64_t a, uint64_t b) {
    return (a > b) - (a < b);
}

static int compare_by_key_then_arrival(uint64_t key_a, uint64_t key_b, const struct request *a,
                                       const struct request *b) {
    if (key_a != key_b) {
        return compare_numbers(key_a, key_b);
    }
    return compare_numbers(a->number, b->number);
}

int queue_compare_cookies(const void *left, const void *right) {
    const struct request *a = left;
    const struct request *b = right;
    return compare_by_key_then_arrival((uintptr_t)a->ready.cookie, (uintptr_t)b->ready.cookie, a,
                                       b);
}

int queue_compare_deadlines(const void *left, const void *right) {
    const struct request *a = left;
    const struct request *b = right;
    return compare_by_key_then_arrival(a->deadline, b->deadline, a, b);
}

int queue_compare_turns(const void *left, const void *right) {
    const struct request *a = left;
    const struct request *b = right;
    return compare_by_key_then_arrival((uint64_t)a->priority << 32 | a->turn,
                                       (uint64_t)b->priority << 32 | b->turn, a, b);
}

int queue_compare_groups(const void *left, const void *right) {
    const struct group *a = left;
    const struct group *b = right;
    const uint32_t count = a->counters.count;

    if (a->stream != b->stream) {
        return compare_numbers(a->stream, b->stream);
    }
    if (a->counters.rules != b->counters.rules) {
        return compare_numbers(a->counters.rules, b->counters.rules);
    }
    if (a->cost != b->cost) {
        return compare_numbers(a->cost, b->cost);
    }
    if (count != b->counters.count) {
        return compare_numbers(count, b->counters.count);
    }
    return memcmp(a->counters.counter, b->counters.counter, count * sizeof a->counters.counter[0]);
}

/* The state of queue_lower_bound(). */
struct bound {
    const struct request *key;
    queue_comparison compare;
    const void **found;
};

/* tsearch(3) has no search for a lower bound. So this comparison never reports a match, and notes
 * where the search turns left. The last such place is the lower bound. */
static int compare_and_track_successor(const void *arg, const void *request) {
    const struct bound *bound = arg;
    if (bound->compare(bound->key, request) > 0) {
        return 1;
    }

    *bound->found = request;
    return -1;
}

struct request *queue_lower_bound(void *const *tree, const struct request *key,
                                  queue_comparison compare) {
    const void *found = NULL;
    (void)tfind(&(struct bound){.key = key, .compare = compare, .found = &found}, tree,
                compare_and_track_successor);
    return (struct request *)found;
}
