/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Count the recipients of a message in each domain. Exim does not say how many get the message in
 * one connection. But before it routes an address, it asks whether the domain is held, also for
 * each address of an alias. So the number of these questions is at least that of the recipients.
 */
#include <stdint.h>
#include <sys/types.h>

enum { RECIPIENT_COUNTS_MAX = 4096 };

/** The latest counts. All 0: there are none. */
struct recipient_counts {
    uint32_t next; /**< row to replace */
    struct recipient_count {
        uint64_t key;
        pid_t process;
        unsigned count;
    } row[RECIPIENT_COUNTS_MAX];
};

/** Count one recipient. Another process means another delivery, which counts from 0 again.
 * @param message, domain NULL: "" */
void recipient_count_add(struct recipient_counts *tally, const char *message, const char *domain,
                         pid_t process);

/** Return the recipients of a message in a domain; 0: unknown. @return 0: not known */
unsigned recipient_count_get(struct recipient_counts *tally, const char *message,
                             const char *domain);
