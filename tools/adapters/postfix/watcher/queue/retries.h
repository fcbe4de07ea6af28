/* SPDX-License-Identifier: MIT */
#pragma once
/** The retries that are on their way: messages that the watcher has given back to Postfix, and
 * that have not used their limits yet. */
#include "tools/adapters/postfix/watcher/queue/backlog.h"

enum {
    ARRIVAL_MS = 5000, /* a retry that has not reached smtp(8) by then is no longer expected */
    RETRIES_MAX = 128, /* on their way at a time */
};

/* The parts of a service's processes that retries may take, as divisors. */
enum {
    ALL_RETRIES_DIVISOR = 2, /* all retries together get half */
    ANY_LINE_DIVISOR = 4,    /* any line may use the first quarter */
    SMALL_LINE_DIVISOR = 8   /* beyond that, only a line whose retries take under an eighth */
};

/* The retries that are on their way to one line. */
struct ahead {
    int weight; /* how much of the limit they will use */
    int count;
    int unreserved; /* the weight of those whose delivery has not begun */
};

size_t retries_count(void);

bool retries_contain(const struct deferred *message);

/** Ask Postfix to retry a message, and free its record. The caller has checked that fewer
 * than RETRIES_MAX are on their way. */
void retries_start(struct deferred *message, const struct route *route);

/** Forget the retries that have not reached smtp(8) in time. */
void retries_forget_lost(void);

struct ahead retries_count_in_line(uint64_t line_key, const struct bound *bound);

unsigned retries_count_of_service(const char *service);

/** Retries may wait even if their service is crowded, so they get at most half of its processes. */
bool retries_service_has_room(const char *service);
