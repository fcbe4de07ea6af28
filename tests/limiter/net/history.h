/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The slots that workers of all nodes held, and when. All map the same file, because the nodes are
 * namespaces of one machine and CLOCK_MONOTONIC is the same everywhere.
 *
 * Every slot is an interval [taken, given]. `taken` is read after the library returned the slot,
 * `given` before it is released. A process that will be killed is marked with the time before that.
 * So each interval lies within the time in which the slot was really held. If the sum of the
 * intervals ever exceeds the limit, the cluster did. There are no samples: check.c merges all
 * intervals afterwards, and checks every moment.
 *
 * history.py has the same layout.
 */
#include <stdatomic.h>
#include <stdint.h>

enum {
    HISTORY_MAGIC = 0x74656e31,
    NODES = 8,
    COUNTERS = 8,
    PLACES = 1024,   /* worker processes that a history can have */
    LANES = 8192,    /* threads of these */
    RECORDS = 16384, /* slots that one thread takes */
};

/** One slot, in nanoseconds of CLOCK_MONOTONIC. */
struct slot_time {
    _Atomic uint64_t asked; /**< after the first refusal; 0: none */
    _Atomic uint64_t taken;
    _Atomic uint64_t given; /**< 0: it was held until the end of the history or the process */
};

/** One thread. Only this thread writes it, and raises count after writing the record. */
struct lane {
    _Atomic uint32_t count;
    uint32_t place, counter;
    struct slot_time slot[RECORDS];
};

/** One process, written by the process that starts it. */
struct segment_location {
    uint32_t node;
    uint32_t spare;
    _Atomic uint64_t died; /**< 0: it was not killed */
};

struct history {
    uint32_t magic, nodes, counters, instances;
    uint32_t threads[COUNTERS]; /**< of each process, for each counter */
    _Atomic uint32_t stop;      /**< tells workers to release their slots and end */
    _Atomic uint32_t broken;    /**< a worker had an invalid result */
    _Atomic uint32_t lanes;     /**< in use */
    uint32_t spare;
    _Atomic uint32_t hold_us[COUNTERS]; /**< hold slots half to one and a half of this time; 0:
                                           while they are wanted */
    _Atomic uint32_t demand[NODES][COUNTERS]; /**< connections that each node wants to have */
    struct segment_location place[PLACES];
    struct lane lane[LANES];
};

/** @return CLOCK_MONOTONIC in nanoseconds. */
uint64_t history_now(void);
/** Map the file. On an error, print it and exit. */
struct history *history_map(const char *path);
