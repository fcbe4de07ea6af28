/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The crash harness. It stops real processes after each instruction of the library's calls, kills
 * them there, lets the library reclaim their slots, and then compares the whole table with the
 * slots that are really held.
 *
 * One process, the controller, has the segment open as the bridge and as a worker, and holds some
 * slots. It forks actors. Each prepares itself, and then runs one operation under ptrace.
 */
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

#include <slotshare/slotshare.h>

#include "shm/api/handle.h"
#include "shm/control/control.h"

enum { ROLES = 3, COUNTERS = 128, TRACK_MAX = 1 << 17 };

/** The kind of table. */
enum setting {
    CLUSTER, /* a bridge, shares, a session */
    SINGLE,  /* one host; the shares are the limits */
    GROWING, /* one host; full of counters in use, and can grow */
};

enum phase { PHASE_NEW, PHASE_READY, PHASE_RUNNING, PHASE_DONE, PHASE_FAILED };

/** The reports of an actor, on a page that it shares with the controller. */
struct actor_report {
    _Atomic uint32_t phase; /* enum phase */
    _Atomic pid_t tid;      /* the thread that is traced */
    _Atomic uint32_t leader;
    _Atomic uint32_t counter, held; /* slots of this counter that it holds after the operation */
    _Atomic uint32_t also[2],
        also_held; /* connections that also have a slot of these counters; COUNTERS: none */
    _Atomic int32_t result;        /* of the operation */
    _Atomic uint32_t go;           /* tells its second thread to start */
    _Atomic uint32_t went;         /* the second thread has finished, */
    _Atomic int32_t result_second; /* with this result */
};

/** The way of one operation, instruction by instruction. */
struct track {
    unsigned count;    /* instructions */
    uint64_t *address; /* the address after that many instructions */
    uint32_t *visits;  /* how often it has been at this address */
    bool *differs;     /* the table, or what the kernel holds for the actor, has changed; only such
                          places are different places to die */
};

/** The limits of the single host's counters, in its configuration file and for world_check(). */
struct limits {
    int32_t hot, full, other;
    int32_t all; /* of a [limit] for every connection; 0: none */
};

struct actor {
    pid_t pid; /* 0: none */
    pid_t tid;
    uint64_t until; /* the end of its way is this address; 0: it reports the end */
    bool ended;     /* it is at the end */
    bool queue;     /* it is the thread of a queue */
    bool shared;    /* as in its operation */
    bool timeless;  /* the same */
    uint64_t clock; /* what clock_boot() has returned last in a single step */
    struct actor_report *report;
};

struct world {
    char directory[64];
    enum setting setting;
    struct control *control; /* NULL on a single host */
    uint32_t bridge;         /* the bridge's owner record */
    slotshare *handle;
    struct segment *segment;
    uint32_t me; /* the controller's owner record */
    slotshare_counters hot, full, heal, idle, idle_long;
    slotshare_counters rated;     /* has a rate, too */
    slotshare_counters under_all; /* of `hot`, under the latest limits */
    slotshare_slot base;
    uint32_t mine[COUNTERS];  /* slots that the controller holds of each counter */
    uint32_t start[COUNTERS]; /* the same, between two points */
    struct limits limits;     /* expected in the table now */
    struct limits next;       /* after a reload */
    struct conf *next_conf;   /* the same for the bridge */
    uint64_t rules;           /* generation of the first rule set */
    char *clean;              /* the table between two points */
    char *seen;               /* the table at the last world_changed() */
    int file;                 /* the segment */
    struct actor actor[ROLES];
    int probe; /* of the lock file */
    /* The current test, for messages. */
    const char *mode;
    char what[96];
    unsigned i, j;
    int ending;
    /* Results. */
    uint64_t points, mistakes; /* in this mode */
    uint64_t before;           /* points of the modes before it */
    uint64_t late; /* points at which the actor's way was shorter than the recorded one */
    unsigned stride;
    const char *only_op; /* in the modes with one victim; NULL: all */
    bool died;           /* an actor died unexpectedly in this mode */
    bool full_form, until_first;
    struct track victim_track, helper_track, third_track;
};

/** An operation: prepare() runs freely in the actor, run() is stepped. */
struct op {
    const char *name;
    void (*prepare)(struct world *world, struct actor_report *report);
    void (*run)(struct world *world, struct actor_report *report);
    bool threaded; /* run() is in a thread that is not the first one of the process */
    bool (*second)(struct world *world,
                   struct actor_report *report); /* for the first thread, on report.go */
    void (*begin)(
        void);   /* start stepping where this function is first called; NULL: at the start */
    bool queue;  /* step the thread of the queue, while the first thread is in run() */
    bool shared; /* another thread runs the same code and would die of a trap, so the whole way must
                    be single-stepped, and fewer places are tested */
    bool timeless; /* freeze its clock during single steps, because a late start is retried */
    int result;    /* of run(), if it is not disturbed */
};
const struct op *op_find(const char *name); /* must be there */

/* world.c */

/** Create the segment and everything in it. @return false: *why is set. */
bool world_open(struct world *world, enum setting setting, const char **why);
void world_close(struct world *world);
/** Restore the initial state. No actor may be alive. */
void world_reset(struct world *world);
/** Has the table changed since the last call? */
bool world_changed(struct world *world);
/** Write a configuration file of the single host with these limits. @return its path. */
const char *world_config(const struct world *world, struct limits limits);
/** Load such a file. Free the result with conf_free(). NULL: an error, which was printed. */
struct conf *world_conf(const struct world *world, struct limits limits);
extern const struct limits limits_start;
const char *world_name(void);
/** Return one of two domains whose counters are in the same chain as the idle one. */
const char *world_neighbour(unsigned which);

/* check.c */

/** Compare the table with the slots that are really held. Prints and counts differences. */
bool world_check(struct world *world, const char *when);
/** Check that the disk has allocated all memory that can be used. Otherwise a full disk would kill
 * a process that uses it. Call it before reading new parts of the table, because reading allocates,
 * too. */
void world_check_room(struct world *world);
/** Return the cap of a counter as the next process finds it, without its limits generation. */
uint64_t world_cap(const struct world *world, uint32_t index);
/** Count a mistake, and print it if it is one of the first. */
void mistake(struct world *world, const char *format, ...) __attribute__((format(printf, 2, 3)));
/** Wait until the kernel has released the locks of all dead processes, then let `handle` reap. */
void world_settle(const struct world *world);
void world_reap(struct world *world);

/* actor.c */

/** Start an actor and stop it before the first instruction of its operation. */
bool actor_start(struct world *world, unsigned role, const struct op *op);
/** Continue from the start of the operation to a place in the track; < 0: to the end, and record
 * the way there. */
void actor_walk(struct world *world, unsigned role, struct track *track, int place);
/** Continue to the end of the operation. */
void actor_finish(struct world *world, unsigned role);
void actor_kill(struct world *world, unsigned role);
bool track_new(struct track *track);
void track_free(struct track *track);

/* race.c */

/** Start with the first order of two actors. @return false: not possible on this machine */
bool race_begin(void);
/** Start actors 0 and 1, and run both to their ends in the present order.
 * @return false: a mistake, which was counted */
bool race_run(struct world *world, const struct op *const op[2]);
/** Choose the next order, which reverses at most `most` conflicts. @return false: none is left */
bool race_next(unsigned most);
/** Print the order of the last run. */
void race_print(void);

/* ops.c */
/** Take and release once, so that the process is attached and has free slot records. */
bool warm(struct world *world);
bool traffic(struct world *world); /* the controller takes and releases on the hot counter */
bool controller_take(struct world *world, slotshare_counters counter, slotshare_slot *slot);
/** The same by the name of a connection: see connection_of(). */
bool controller_take_name(struct world *world, const char *which, slotshare_slot *slot);
/** Return how many slots of the hot counter are in use. */
uint32_t hot_count(const struct world *world);
void controller_give(struct world *world, slotshare_slot slot);
/** Note that the controller has taken this connection's slots (1), or will release them (-1). */
void controller_has(struct world *world, slotshare_slot slot, int change);
struct slotshare_connection connection_of(const char *which);
/** Take a slot of this counter, and report it. */
void actor_take(struct world *world, struct actor_report *report, slotshare_counters counter);
void prepare_warm(struct world *world, struct actor_report *report);
void failed(struct actor_report *report); /* report that the operation could not be prepared */

/* ops_more.c */
extern const struct op more_ops[];
extern const unsigned more_op_count;

/* ops_set.c */
extern const struct op set_ops[];
extern const unsigned set_op_count;

/* modes_rate.c */
extern const struct op rate_ops[];
extern const unsigned rate_op_count;
bool rates_prepare(struct world *world);

/* mutants.c */
/** Select the mistake of this process, and the reaper (see mutants.h). These functions do nothing
 * in the harness for the real library. */
bool mutants_choose(const char *name);
void mutants_reaper(uint32_t owner);
/** Run the harness with each mutant.
 * @return the number of mutants that were not caught; < 0: error. */
int mutants_run_all(void);

/* modes*.c */
struct mode {
    const char *name, *text;
    void (*run)(struct world *world);
    unsigned short_stride, full_stride;
    enum setting setting;
};
extern const struct mode modes[];
extern const unsigned mode_count;

typedef void (*trial)(struct world *world, const struct op *op, int place, int ending);
/** Test each place of an operation. The trial gets the endings as numbers. */
void every_place(struct world *world, const char *name, int endings, trial point);
/** The same for several operations. name: ends with NULL */
void every_place_of(struct world *world, const char *const *name, int endings, trial point);
/** Test every ending at each place where something has changed. At every Nth other place, test only
 * the last ending, in which no process dies. */
void every_change(struct world *world, const char *name, int endings, trial point);
/** Leave a dead process that holds a slot, if the operation needs one. */
void leave_corpse(struct world *world, const struct op *op);
/** Start the victim and go to this place; < 0: to the end, and record its way. */
void walk(struct world *world, const struct op *op, int place);

void mode_alone(struct world *world);

void mode_tag(struct world *world);
void mode_proof(struct world *world);
void mode_live(struct world *world);
void mode_share(struct world *world);
void mode_double(struct world *world);
void mode_pair(struct world *world);
void mode_race(struct world *world);
void mode_set(struct world *world);
void mode_set_tag(struct world *world);
void mode_set_live(struct world *world);
void mode_set_double(struct world *world);
void mode_set_pair(struct world *world);
void mode_insert(struct world *world);
void mode_reaper(struct world *world);
void mode_reaper_twice(struct world *world);
void mode_paused(struct world *world);
void mode_reuse(struct world *world);
void mode_stale(struct world *world);
void mode_grow(struct world *world);
void mode_reload(struct world *world);
void mode_reload_live(struct world *world);
void mode_reload_race(struct world *world);
void mode_earlier(struct world *world);
void mode_bridge(struct world *world);
void mode_rate(struct world *world);
void mode_refund(struct world *world);

/** Begin or end a point. The end kills all actors, reaps, compares, and restores the table. */
void point_begin(struct world *world, unsigned i, unsigned j, int ending, const char *what, ...)
    __attribute__((format(printf, 5, 6)));
void point_end(struct world *world);
/** Are there so many mistakes that the next mode should start? */
bool fed_up(const struct world *world);
