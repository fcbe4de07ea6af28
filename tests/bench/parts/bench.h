/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * slot-bench: measure what a slot costs, compared with other ways to count connections. Both sides
 * of a comparison run in the same processes, in turns, so that a busy machine affects both. Nothing
 * here is thread-safe.
 */
#include <limits.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <sys/types.h>

enum {
    BENCH_PROCESSES_MAX = 32,
    BENCH_ERROR_MAX = 512,
    BENCH_ROUNDS_MAX = 64,
    BENCH_PATH_MAX = 400,
};

/** Shared by all cases of a run. */
struct bench {
    char directory[BENCH_PATH_MAX]; /**< of the run's segments; removed at the end */
    int64_t milliseconds;           /**< approximate time for each comparison */
    uint32_t counters;              /**< in the large table */
    char error[BENCH_ERROR_MAX];    /**< of the last failure */
};

/** Put a printf-like text into bench->error. @return -1 */
int bench_fail(struct bench *bench, const char *format, ...) __attribute__((format(printf, 2, 3)));

/** CLOCK_MONOTONIC in nanoseconds. */
uint64_t bench_now(void);
/** Return the CPU time of this thread in nanoseconds. It does not include other programs. */
uint64_t bench_charged(void);

/**
 * One side of a comparison. start(), run() and stop() are called one after the other, in a worker
 * process.
 */
struct subject {
    const char *name; /**< in the report */
    /** @param worker  from 0; @return the state for run(), or NULL after bench_fail() */
    void *(*start)(struct bench *bench, const struct subject *subject, unsigned worker);
    /** Run the operation this many times. @return 0, or an error of the library */
    int (*run)(void *state, uint32_t times);
    void (*stop)(void *state);
    bool waits;     /**< it waits for others: measure wall-clock time, not CPU time */
    uint32_t batch; /**< operations per call: some microseconds, so that the clock costs nothing */
    const char *segment; /**< for subjects with slots */
    const char *host;    /**< of the connection */
    void *shared;        /**< for other subjects: memory that the processes share */
    uint32_t number;     /**< of counters; or a value for start() */
};

/** The median of several rounds, and the range of the middle half. */
struct spread {
    double middle, low, high;
};

struct measurement {
    struct spread value[2]; /**< nanoseconds per operation, for each side */
    struct spread ratio;    /**< first to second, for each round */
    unsigned rounds;
};

/**
 * Compare two subjects in `processes` processes. b can be NULL.
 * @return 0; -1 after bench_fail().
 */
int measure(struct bench *bench, const struct subject *a, const struct subject *b,
            unsigned processes, struct measurement *out);

/** Sorts the values. */
struct spread spread_of(double *values, unsigned count);

/** Return zeroed memory that processes share, until the program ends.
 * @return NULL after bench_fail(). */
void *shared_memory(struct bench *bench, size_t size);

/* ---- segments -------------------------------------------------------------------------------- */

struct slotshare;

/** Create the segment `name` of a single host, or of a cluster's member with a session of an hour.
 * limits: the rest of the configuration.
 * @return 0; -1 after bench_fail(). */
int segment_host(struct bench *bench, const char *name, uint32_t counters, const char *limits);
int segment_cluster(struct bench *bench, const char *name, const char *limits);

/** Run the program slot-bench-NAME, for cases that need more than the public API, because this
 * program uses only the shipped library.
 * @return 0; -1 after bench_fail(). */
int helper_path(struct bench *bench, const char *name, char out[PATH_MAX + 16]);

/** Open it. @return NULL after bench_fail(). */
struct slotshare *segment_open(struct bench *bench, const char *name);

/** Return the size of its file on the disk in bytes; 0 after bench_fail(). */
uint64_t segment_bytes(struct bench *bench, const char *name);

/** Write the name of counter i of a large table. */
enum { BENCH_NAME_MAX = 32 };
void segment_host_name(char out[BENCH_NAME_MAX], uint32_t i);

/* ---- the report ------------------------------------------------------------------------------ */

/** One line. Without a peer, ratio.middle is 0. Without a target, both wanted_ numbers are 0. */
struct result {
    const char *name, *what, *unit, *peer;
    unsigned processes;
    struct measurement measured;
    double wanted_ratio; /**< highest ratio of first to second */
    double wanted_value; /**< highest value */
    char skipped[160];   /**< why it was not measured; empty: it was measured */
};

struct report;
struct report *report_new(FILE *out, bool json);
void report_add(struct report *report, const struct result *result);
/** Print the rest of the report. @return 0; -1: out of memory. */
int report_end(struct report *report, const struct bench *bench);

/* ---- cases ----------------------------------------------------------------------------------- */

struct bench_case {
    const char *name, *what;
    /** @return 0; -1 after bench_fail(). */
    int (*run)(struct bench *bench, struct report *report, const struct bench_case *self);
};

int case_pairs(struct bench *bench, struct report *report, const struct bench_case *self);
int case_cluster(struct bench *bench, struct report *report, const struct bench_case *self);
int case_several(struct bench *bench, struct report *report, const struct bench_case *self);
int case_beside_pace(struct bench *bench, struct report *report, const struct bench_case *self);
int case_name(struct bench *bench, struct report *report, const struct bench_case *self);
int case_delivery(struct bench *bench, struct report *report, const struct bench_case *self);
int case_refusal(struct bench *bench, struct report *report, const struct bench_case *self);
int case_contended(struct bench *bench, struct report *report, const struct bench_case *self);
int case_processes(struct bench *bench, struct report *report, const struct bench_case *self);
int case_counters(struct bench *bench, struct report *report, const struct bench_case *self);
int case_insertion(struct bench *bench, struct report *report, const struct bench_case *self);
int case_scraping(struct bench *bench, struct report *report, const struct bench_case *self);
int case_handover(struct bench *bench, struct report *report, const struct bench_case *self);
int case_fairness(struct bench *bench, struct report *report, const struct bench_case *self);
int case_excess(struct bench *bench, struct report *report, const struct bench_case *self);
int case_reaping(struct bench *bench, struct report *report, const struct bench_case *self);
int case_reload(struct bench *bench, struct report *report, const struct bench_case *self);
int case_rates(struct bench *bench, struct report *report, const struct bench_case *self);
int case_queue(struct bench *bench, struct report *report, const struct bench_case *self);
int case_redis(struct bench *bench, struct report *report, const struct bench_case *self);

/** Subjects. Set segment, host or shared, as the comment says. */
extern const struct subject subject_handle;   /* segment, host */
extern const struct subject subject_name;     /* segment, host */
extern const struct subject subject_delivery; /* segment, host */
extern const struct subject subject_refusal;  /* segment, host: of limit 1 */
extern const struct subject subject_bare;     /* shared */
extern const struct subject subject_least;    /* shared; at most two processes */
extern const struct subject subject_semaphore, subject_mutex, subject_sysv; /* shared */

/** Prepare their shared memory. @return NULL after bench_fail(). */
void *shared_counter(struct bench *bench);
void *shared_least(struct bench *bench);
void *shared_semaphore(struct bench *bench);
void *shared_mutex(struct bench *bench);
/** sysv_remove() removes the semaphore set. */
void *shared_sysv(struct bench *bench);
void sysv_remove(void *shared);

/** Report the result of run() on a host with 4,000 owners, for a limit of 1 to single.example.
 * @param ns  of `rounds` measurements, set by run(), which must return `expected`
 * @return 0; -1 after bench_fail(). */
int measure_crowded(struct bench *bench, struct report *report, const struct bench_case *self,
                    int (*run)(struct slotshare *handle, double *ns), int expected, double *ns,
                    unsigned rounds);
