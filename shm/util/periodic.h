/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Run a task periodically on a thread of its own, until the process exits. After each call it
 * pauses for 100 times the CPU time of that call, up to 10 s, and at least for `pause_ms`. So a
 * task that needs less than 100 ms stays below 1% of a CPU.
 */
#include <stdbool.h>
#include <stdint.h>

struct periodic_task {
    void (*task)(void *arg);
    void *arg;
    int64_t pause_ms;
};

/** Start the thread. The first call of the task is at once.
 * @param periodic  is filled in, and must last as long as the process
 * @param pause_ms  shortest pause between two calls
 * @return false: no thread */
bool periodic_start(struct periodic_task *periodic, void (*task)(void *arg), void *arg,
                    int64_t pause_ms);
