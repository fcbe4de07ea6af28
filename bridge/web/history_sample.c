/* SPDX-License-Identifier: MIT */
/*
 * Take one sample of the segment's counters for the history of limits (history.c), under its lock.
 *
 * Mail can wait for a limit on other nodes, too. So a sample begins with a list of the cluster's
 * longest waits. Each counter of the segment takes its wait from that list, and what remains at the
 * end belongs to limits that have no counter here.
 */
#include <stdbool.h>
#include <string.h>
#include <time.h>

#include "bridge/web/history_state.h"

enum { STORE_SAMPLES = 60 /* the history is stored after so many samples */ };

void history_lock_and_begin_sample(struct history *history, const struct problem_list *cluster) {
    (void)pthread_mutex_lock(&history->lock);
    history_begin_sample(history, (uint64_t)time(NULL));

    history->waits = 0;
    for (const struct problem *row = cluster->row; row < cluster->row + cluster->count; row++) {
        if (strcmp(row->kind, PROBLEM_WAITS) == 0) {
            struct cluster_wait *wait = &history->wait[history->waits++];
            memcpy(wait->counter, row->about, sizeof wait->counter);
            wait->longest_ms = row->wait_ms;
        }
    }
}

void history_sample_counter(struct history *history, const struct slotshare_counter_stat *stat) {
    for (struct cluster_wait *wait = history->wait; wait < history->wait + history->waits; wait++) {
        if (strcmp(wait->counter, stat->name) == 0) {
            /* Mail waits for this limit on some node. Add that to the sample, and remove the wait
             * from the list. */
            struct slotshare_counter_stat with_wait = *stat;
            with_wait.waiting = 1;
            with_wait.longest_wait_ms = wait->longest_ms;
            history->waits--;
            *wait = history->wait[history->waits];
            history_add(history, &with_wait);
            return;
        }
    }
    history_add(history, stat);
}

/* Add the waits that are still in the list, whose counters only other nodes have.
 * @param found  space for the limit of one counter */
static void add_remaining_waits(struct history *history, slotshare *segment,
                                struct slotshare_explanation *found) {
    for (size_t i = 0; i < history->waits; i++) {
        const struct cluster_wait *wait = &history->wait[i];
        if (slotshare_explain_counter(segment, wait->counter, found) == SLOTSHARE_OK) {
            history_add_wait(history, found->counter[0].counter, found->counter[0].limit,
                             wait->longest_ms);
        }
    }
}

/* A sender can have an override, so a total shows the limit of a sender that has none. */
static void read_limits_of_totals(struct history *history, slotshare *segment,
                                  struct slotshare_explanation *found) {
    for (size_t i = 0; i < history->series_count; i++) {
        struct series *series = history->series[i];
        if (series->is_total && series->used_hour == present_hour(history) &&
            slotshare_explain_counter(segment, series->name, found) == SLOTSHARE_OK &&
            found->counter[0].limit >= 0) {
            series->limit = found->counter[0].limit;
        }
    }
}

void history_end_sample_and_unlock(struct history *history, slotshare *segment) {
    struct slotshare_explanation found;

    if (segment != NULL) {
        add_remaining_waits(history, segment, &found);
        read_limits_of_totals(history, segment, &found);
    }

    const bool must_store = history->samples % STORE_SAMPLES == 0;
    (void)pthread_mutex_unlock(&history->lock);
    if (must_store) {
        history_store(history);
    }
}
