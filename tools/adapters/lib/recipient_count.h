/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Estimate how many recipients a message has in each domain, for limits on recipients. Exim does
 * not pass that number to the adapter. But it asks the adapter whether a domain is held once for
 * each address that it routes, including the expansions of aliases. So the number of these calls is
 * an upper bound.
 */
#include <stdint.h>
#include <sys/types.h>

enum { RECIPIENT_COUNTS_MAX = 4096 };

/** The latest counts. All 0: there are none. */
struct recipient_counts {
    uint32_t next; /**< the number of rows ever started, and so the position of the next */
    struct recipient_count {
        uint64_t key;
        pid_t process; /**< the process that has counted these recipients */
        unsigned count;
    } row[RECIPIENT_COUNTS_MAX];
};

/** Count one recipient. Another process means another delivery, which counts from 0 again.
 * @param message, domain  can be NULL, which is another key than "" */
void recipient_count_add(struct recipient_counts *counts, const char *message, const char *domain,
                         pid_t process);

/** Return the recipients of a message in a domain; 0: unknown. */
unsigned recipient_count_get(struct recipient_counts *counts, const char *message,
                             const char *domain);
