/* SPDX-License-Identifier: MIT */
#include "tests/limiter/shm/refunds/exact_list.h"

#include "tests/kit/c/run.h"

struct list_entry *list_add(struct exact_list *list, int64_t at, uint32_t events) {
    assert_true(list->end < LIST_MAX);
    list->entry[list->end] = (struct list_entry){at, events};
    return &list->entry[list->end++];
}

void list_forget_before(struct exact_list *list, int64_t time) {
    for (size_t i = list->begin; i < list->end; i++) {
        if (list->entry[i].at < time) {
            list->entry[i].events = 0;
        }
    }
    while (list->begin < list->end && list->entry[list->begin].events == 0) {
        list->begin++;
    }
}

uint32_t list_count_since(const struct exact_list *list, int64_t time) {
    uint32_t events = 0;
    for (size_t i = list->begin; i < list->end; i++) {
        if (list->entry[i].at >= time) {
            events += list->entry[i].events;
        }
    }
    return events;
}

bool list_fits_counter(const struct exact_list *list, const struct segment *segment,
                       uint32_t index) {
    int64_t checked = 0;
    for (size_t i = list->begin; i < list->end; i++) {
        if (list->entry[i].events == 0 || list->entry[i].at == checked) {
            continue;
        }

        uint32_t in_use;
        checked = list->entry[i].at;
        (void)rate_peek_wait_ms(segment, index, 1, (uint64_t)(checked + list->window_ms), &in_use);
        if (in_use < list_count_since(list, checked)) {
            return false;
        }
    }
    return true;
}

bool list_fits_usage(const struct exact_list *list, const struct control_usage *usage, int64_t at) {
    for (uint32_t i = 0; i < usage->ages; i++) {
        const int64_t later = at - (int64_t)usage->age[i].ms + CONF_RATE_DELAY_MS + 1;
        if (usage->count < usage->age[i].count + list_count_since(list, later)) {
            return false;
        }
    }
    return usage->count >= list_count_since(list, 0);
}
