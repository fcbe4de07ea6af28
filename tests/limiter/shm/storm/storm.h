/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Many processes take and release slots, and are stopped, killed, fork and lose threads at random.
 * An observer that only reads compares the slots that they report with the limits, all the time.
 *
 * Each thread of each process has a lane on a shared page. It writes there after it got a slot, and
 * before it releases it. So at every moment, the reported slots are really held. A process is
 * marked before it is killed. Its lanes no longer count.
 */
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

#include <slotshare/slotshare.h>
#include <slotshare/stat.h>

enum {
    PROCESSES = 64,
    LANES = 5,
    LIMITED = 3,      /* counters with a small limit */
    OTHERS = LIMITED, /* held[OTHERS]: of other names, which change */
    KINDS = LIMITED + 1,
    SHARED = 3, /* counters that count the connections to several of the first hosts */
    TIMES = 4096,
};
extern const int storm_limit[LIMITED];

/** A counter for connections to several hosts, in addition to the counters of these hosts. */
struct shared {
    const char *name;
    const char *hosts;
    int limit;
    unsigned kinds; /* bits */
};
extern const struct shared storm_shared[SHARED];

/** The slots of one thread. Only that thread writes it, and version is odd meanwhile. */
struct lane {
    _Atomic uint32_t version;
    _Atomic uint32_t held[KINDS];
};

struct process {
    _Atomic pid_t pid;        /* 0: the place is free */
    _Atomic uint32_t parent;  /* place of the process that forked it, + 1; 0: the supervisor */
    _Atomic uint32_t dying;   /* will be killed, or ends by itself, while it holds slots */
    _Atomic uint32_t threads; /* that run */
    _Atomic uint32_t resting; /* threads of these that wait for a comparison */
    _Atomic uint32_t files,
        heap; /* of a process that lives as long as the storm: descriptors, KiB */
    _Atomic uint32_t left[KINDS]; /* slots that threads have left to others of the process */
    bool elder;                   /* it is never killed */
    bool steady;                  /* it is never stopped, because it measures */
    bool reaper;                  /* it only reaps */
    bool stopped;                 /* for the supervisor */
    struct lane lane[LANES];
};

struct page {
    _Atomic uint32_t rest; /* tells all threads to pause, and to keep their slots */
    _Atomic uint32_t end;
    _Atomic uint32_t alone; /* reapers pause: workers must notice dead processes by themselves, and
                               the probe measures how long that takes */
    _Atomic uint64_t takes, refusals, samples, snapshots, full_tables, forks, threads;
    _Atomic uint32_t over;      /* how often the observer found more slots than the limit */
    _Atomic int32_t unexpected; /* an invalid result of a call */
    _Atomic uint32_t times;
    _Atomic uint32_t time_us[TIMES]; /* from SIGKILL until the waiter has the slot */
    struct process process[PROCESSES];
};

struct storm {
    struct page *page;
    const char *directory;
    slotshare *handle; /* the supervisor's; a forked worker can use it */
    uint32_t random;
    unsigned workers, seconds;
    unsigned kills, stops, quiet, reapers; /* reapers: how many of the kills were of reapers */
    bool failed;
};

/** A small pseudo-random generator for each thread. */
static inline uint32_t storm_random(uint32_t *state) {
    *state ^= *state << 13;
    *state ^= *state >> 17;
    *state ^= *state << 5;
    return *state;
}

void storm_nap(unsigned us);
uint64_t storm_now_us(void);
slotshare *storm_open(const struct storm *storm, bool read_only);

/** Write a change of the slots in a lane. */
void lane_tell(struct lane *lane, unsigned kind, int change);
void lane_clear(struct lane *lane);
/** @return a free place for a process, whose pid the caller sets; NULL: none */
struct process *process_place(struct page *page, uint32_t parent);
/** Report an invalid result of a call. */
void unexpected(struct page *page, int result);

/** Return the open descriptors of this process, and KiB on its heap. */
struct size {
    uint32_t files, heap;
};
struct size size_now(void);

_Noreturn void worker_main(struct storm *storm, struct process *me);
_Noreturn void reaper_main(struct storm *storm, struct process *me);
_Noreturn void observer_main(struct storm *storm, struct process *me);
_Noreturn void probe_main(struct storm *storm, struct process *me);

/** Cause trouble for a while, then let all threads pause, and compare everything. */
void supervise(struct storm *storm);
void storm_fail(struct storm *storm, const char *format, ...) __attribute__((format(printf, 2, 3)));
