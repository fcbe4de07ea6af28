/* SPDX-License-Identifier: MIT */
#pragma once
/** The requests and groups of a queue, and the orders of the trees that hold them. Private to
 * queue.c. */
#include <urcu/list.h>

#include "shm/api/slots/all_or_nothing.h"
#include "shm/api/slots/queue.h"

#define NO_DEADLINE UINT64_MAX

/* A wish for a slot, or for notice that a slot is in excess. Times are in ms of CLOCK_BOOTTIME. */
struct request {
    struct cds_list_head link; /* in queue.waiting, queue.watched or queue.ready */
    struct group *group;       /* where it waits; NULL: it does not */
    uint64_t number;           /* its number in the order of arrival */
    uint64_t since;            /* when it came */
    uint64_t deadline;         /* when it fails */
    uint32_t turn; /* its binding's place in the round-robin: waiter_round_robin_hash() */
    /* The recipients of its message, as find_counters_of_connection() takes them. */
    uint32_t recipients;
    uint32_t priority; /* the counters at which it has priority, from find_priority_counters() */
    struct slotshare_ready ready;
    struct counted counted; /* the receipts that came with its slot */
    queue_notify *notify;   /* NULL: the result is announced by the eventfd */
    /* The names of the connection, to find its counters again after a reload. */
    char binding[SLOTSHARE_BINDING_MAX + 1];
    char domain[SLOTSHARE_DOMAIN_MAX + 1];
    char host[SLOTSHARE_DOMAIN_MAX + 1];
};

/* The two classes of requests at a counter. Each has a round-robin of its own. */
enum { WITHOUT_PRIORITY = false, WITH_PRIORITY = true, CLASSES };

/* Requests that need the same amount of the same counters, so that one try answers for all of them.
 * Their bindings take turns, as in fairness.h. */
struct group {
    struct cds_list_head link;   /* in queue.groups */
    slotshare_counters counters; /* with the names of the last request that was tried for */
    uint32_t cost;               /* what each request counts in rate limits of recipients */
    uintptr_t stream; /* the row of a paced stream, which must hold up no other; 0: none */
    void *requests;   /* its requests, as a tree ordered by queue_compare_turns() */
    struct rate_claim rate_claim; /* the capacity of a rate limit that `waiter` has claimed */
    uint64_t due;                 /* the time of the next try, unless a counter changes */
    struct waiter waiter;         /* the waiting state of the first request */
    uint32_t first_round; /* wait_current_round() when that request began to wait at its counter */
    uint32_t next_slot_futex_value; /* from wait_register(), when the group last set WAIT_NEXT */
    uint32_t last_turn[CLASSES];    /* the turn of the request that was served last in each class */
};

/** A comparison for tsearch(3). */
typedef int (*queue_comparison)(const void *, const void *);

/** Order requests by their cookies, and then by arrival. */
int queue_compare_cookies(const void *left, const void *right);

/** Order requests by their deadlines, and then by arrival. */
int queue_compare_deadlines(const void *left, const void *right);

/** Order by the set of counters with priority, then by the binding's turn, and then by arrival. */
int queue_compare_turns(const void *left, const void *right);

/** Order groups by all that their requests have in common. */
int queue_compare_groups(const void *left, const void *right);

/** Return the first request of a tree that is not before this key; NULL: there is none. */
struct request *queue_lower_bound(void *const *tree, const struct request *key,
                                  queue_comparison compare);
