/* SPDX-License-Identifier: MIT */
#pragma once
/** What a quota must count: each message with its own time. Times are those of clock_boot(). */
#include "shm/control/control.h"

enum { LIST_MAX = 1 << 14 };

struct list_entry {
    int64_t at;
    uint32_t events; /**< 0: they count no more */
};

struct exact_list {
    int64_t window_ms;
    size_t begin, end; /**< no entry outside them has events */
    struct list_entry entry[LIST_MAX];
};

/** @return the new entry, which never moves */
struct list_entry *list_add(struct exact_list *list, int64_t at, uint32_t events);

void list_forget_before(struct exact_list *list, int64_t time);
uint32_t list_count_since(const struct exact_list *list, int64_t time);

/** Return whether a counter will count each event until the end of its window. */
bool list_fits_counter(const struct exact_list *list, const struct segment *segment,
                       uint32_t index);

/** Return the same of usage that the bridge has read by the time `at`. */
bool list_fits_usage(const struct exact_list *list, const struct control_usage *usage, int64_t at);
