/* SPDX-License-Identifier: MIT */
/* crash-steps: kill processes at every instruction, and check that nothing is lost. */
#include <fcntl.h>
#include <getopt.h>
#include <inttypes.h>
#include <sched.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <time.h>
#include <unistd.h>

#include "tests/limiter/shm/steps/steps.h"

static const char usage[] =
    "usage: crash-steps [--full | --short] [--mode NAME] [--stride N] [--realtime]\n"
    "       crash-steps --mutants\n"
    "       crash-steps --list\n"
    "\n"
    "Stops real processes after each instruction of the library's calls, kills them there, lets\n"
    "the library recover, and compares the whole table with the slots that are really held.\n"
    "Also runs two processes in the orders of their accesses to the table that matter.\n"
    "\n"
    "  --full       test more places (minutes)\n"
    "  --short      test fewer places (default)\n"
    "  --mode NAME  only this mode; see --list\n"
    "  --op NAME    only this call, in the modes with one victim; CALL/CALL in the races\n"
    "  --stride N   every Nth place\n"
    "  --realtime   run on one processor with real-time priority: faster on a busy machine\n"
    "  --mutants    run copies of the library with known mistakes; all must be found\n"
    "\n"
    "Exit status: 0: no mistakes; 1: mistakes; 2: wrong usage, or not possible here; 3: stuck.\n";

const struct mode modes[] = {
    {"alone", "killed at every instruction of every call", mode_alone, 149, 1, CLUSTER},
    {"tag", "killed, and its tag is overwritten before recovery", mode_tag, 31, 1, CLUSTER},
    {"proof", "as tag, and the proof of its operation is overwritten, too", mode_proof, 5, 1,
     CLUSTER},
    {"live", "stopped while others work and reap, then continued or killed", mode_live, 197, 5,
     CLUSTER},
    {"share", "the share is lowered during a take", mode_share, 11, 1, CLUSTER},
    {"double", "two threads release the same slot", mode_double, 3, 1, CLUSTER},
    {"stale", "its counter is retired, and its entry gets another one", mode_stale, 11, 1, CLUSTER},
    {"pair", "victim stopped at i, helper at j; either or both die", mode_pair, 61, 7, CLUSTER},
    {"set", "several counters at once: killed at every instruction", mode_set, 61, 1, CLUSTER},
    {"set-tag", "as set, and its tag is overwritten before recovery", mode_set_tag, 97, 1, CLUSTER},
    {"set-live", "as set, but stopped while others work and reap", mode_set_live, 197, 5, CLUSTER},
    {"set-double", "two threads release the slots of the same connection", mode_set_double, 7, 1,
     CLUSTER},
    {"set-pair", "like pair, with several counters at once", mode_set_pair, 499, 17, CLUSTER},
    {"rate", "a process dies, or others begin connections, while a rate counts", mode_rate, 17, 1,
     CLUSTER},
    {"refund", "a process dies, or another refunds and counts, during a refund", mode_refund, 7, 1,
     CLUSTER},
    {"insert", "two processes insert or retire names; one or both die", mode_insert, 2999, 149,
     CLUSTER},
    {"race", "two processes switch several times, wherever they conflict", mode_race, 1, 1,
     CLUSTER},
    {"reaper", "the reaper is killed at every instruction, too", mode_reaper, 1601, 31, CLUSTER},
    {"reaper-twice", "two reapers are killed, and others work in between", mode_reaper_twice, 127,
     1, CLUSTER},
    {"paused", "a reaper is paused while others work", mode_paused, 4001, 97, CLUSTER},
    {"reuse", "an owner record is used again while a helper is stopped", mode_reuse, 97, 7,
     CLUSTER},
    {"bridge", "a bridge dies while it changes shares or limits", mode_bridge, 397, 11, CLUSTER},
    {"single", "as alone, on a single host", mode_alone, 397, 5, SINGLE},
    {"single-live", "as live, on a single host", mode_live, 797, 11, SINGLE},
    {"reload", "killed while it changes the limits, or others work meanwhile", mode_reload, 1997,
     211, SINGLE},
    {"reload-live", "the limits change during a call", mode_reload_live, 97, 2, SINGLE},
    {"reload-race", "as race, and one process changes the limits", mode_reload_race, 1, 1, SINGLE},
    {"earlier", "during a call, a new limit counts open connections", mode_earlier, 97, 2, SINGLE},
    {"grow", "killed while it makes the table larger", mode_grow, 31, 1, GROWING},
};
const unsigned mode_count = sizeof modes / sizeof modes[0];

static void list(void) {
    for (unsigned i = 0; i < mode_count; i++) {
        (void)printf("%-14s %s\n", modes[i].name, modes[i].text);
    }
}

static double seconds(void) {
    struct timespec now;
    (void)clock_gettime(CLOCK_MONOTONIC, &now);
    return (double)now.tv_sec + (double)now.tv_nsec / 1e9;
}

/* Return the CPU time of this process and all actors, which says more than the clock on a
 * busy machine. */
static double cpu_seconds(void) {
    double sum = 0;
    for (int child = 0; child < 2; child++) {
        struct rusage used;
        (void)getrusage(child ? RUSAGE_CHILDREN : RUSAGE_SELF, &used);
        sum += (double)(used.ru_utime.tv_sec + used.ru_stime.tv_sec) +
               (double)(used.ru_utime.tv_usec + used.ru_stime.tv_usec) / 1e6;
    }
    return sum;
}

/* Update a status line, if the output is a terminal. */
static void progress(const struct world *world, bool end) {
    static double last;
    double now = seconds();
    if (!isatty(STDOUT_FILENO) || (!end && now < last + 0.2)) {
        return;
    }
    last = now;
    if (end) {
        (void)printf("\r\033[K");
    } else {
        (void)printf("\r\033[K%-14s %7" PRIu64 " points, %" PRIu64 " in all: %s", world->mode,
                     world->points, world->before + world->points, world->what);
    }
    (void)fflush(stdout);
}

static char now_at[256]; /* for on_alarm() */

static void on_alarm(int number) {
    static const char text[] = "crash-steps: stuck: an operation does not end: ";
    (void)number;
    (void)!write(STDOUT_FILENO, text, sizeof text - 1);
    (void)!write(STDOUT_FILENO, now_at, strlen(now_at));
    _exit(3); /* the actors die with this process */
}

void point_begin(struct world *world, unsigned i, unsigned j, int ending, const char *what, ...) {
    va_list args;
    va_start(args, what);
    /* NOLINTNEXTLINE(clang-analyzer-valist.Uninitialized): just above */
    (void)vsnprintf(world->what, sizeof world->what, what, args);
    va_end(args);
    world->i = i;
    world->j = j;
    world->ending = ending;
    world->points++;
    memcpy(world->mine, world->start, sizeof world->mine);
    world->limits = limits_start;
    (void)snprintf(now_at, sizeof now_at, "%s %s i=%d j=%d ending %d\n", world->mode, world->what,
                   (int)i, (int)j, ending);
    alarm(600); /* a step takes microseconds, but this process may hardly get to run */
    progress(world, false);
}

void point_end(struct world *world) {
    for (unsigned role = 0; role < ROLES; role++) {
        actor_kill(world, role);
    }
    world_reap(world);
    (void)world_check(world, "at the end");
    world_reset(world);
}

bool fed_up(const struct world *world) {
    return world->mistakes > (world->until_first ? 0 : 20);
}

static void run_mode(struct world *world, const struct mode *mode, unsigned stride,
                     uint64_t total[3]) {
    double start = seconds(), cpu = cpu_seconds();
    world->mode = mode->name;
    world->before = total[0];
    world->points = world->mistakes = world->late = 0;
    world->died = false;
    world->stride = stride ? stride : world->full_form ? mode->full_stride : mode->short_stride;
    mode->run(world);
    if (world->died) {
        /* A thread that is not traced can run into a breakpoint, which kills its process. That is
         * rare, and a real mistake would happen again. */
        (void)printf("%-14s again: an actor died unexpectedly\n", mode->name);
        world->points = world->mistakes = world->late = 0;
        mode->run(world);
    }
    progress(world, true);
    (void)printf("%-14s %7" PRIu64 " points (%" PRIu64 " beyond the end) %3" PRIu64
                 " mistakes %6.1f s, %6.1f s of CPU\n",
                 mode->name, world->points, world->late, world->mistakes, seconds() - start,
                 cpu_seconds() - cpu);
    (void)fflush(stdout);
    total[0] += world->points;
    total[1] += world->mistakes;
    total[2] += world->late;
}

static int run(struct world *world, const char *only, unsigned stride) {
    const char *why;
    uint64_t total[3] = {0};
    double start = seconds();
    bool found = false, open = false;
    for (unsigned i = 0; i < mode_count && !(world->until_first && total[1]); i++) {
        if (only != NULL && strcmp(only, modes[i].name) != 0) {
            continue;
        }
        found = true;
        if (open && world->setting != modes[i].setting) {
            world_close(world);
            open = false;
        }
        if (!open && !world_open(world, modes[i].setting, &why)) {
            (void)fprintf(stderr, "crash-steps: cannot prepare %s\n", why);
            world_close(world);
            return 2;
        }
        open = true;
        run_mode(world, &modes[i], stride, total);
    }
    if (open) {
        world_close(world);
    }
    if (!found) {
        (void)fprintf(stderr, "crash-steps: no mode %s; see --list\n", only);
        return 2;
    }
    (void)printf("%" PRIu64 " points (%" PRIu64 " beyond the end), %" PRIu64
                 " mistakes, %.1f s, %.1f s of CPU\n",
                 total[0], total[2], total[1], seconds() - start, cpu_seconds());
    return total[1] > 0;
}

static bool stay_here(void) {
    cpu_set_t one;
    CPU_ZERO(&one);
    CPU_SET((size_t)sched_getcpu(), &one);
    return sched_setaffinity(0, sizeof one, &one) == 0;
}

static bool go_first(void) {
    const struct sched_param parameter = {.sched_priority = 1};
    return stay_here() && sched_setscheduler(0, SCHED_FIFO, &parameter) == 0;
}

int main(int argc, char **argv) {
    static const struct option options[] = {{"full", no_argument, NULL, 'f'},
                                            {"short", no_argument, NULL, 's'},
                                            {"mode", required_argument, NULL, 'm'},
                                            {"stride", required_argument, NULL, 'n'},
                                            {"op", required_argument, NULL, 'o'},
                                            {"realtime", no_argument, NULL, 'r'},
                                            {"mutants", no_argument, NULL, 'M'},
                                            {"mutant", required_argument, NULL, 'x'},
                                            {"list", no_argument, NULL, 'l'},
                                            {"help", no_argument, NULL, 'h'},
                                            {NULL, 0, NULL, 0}};
    struct world world = {.probe = -1};
    const char *only = NULL;
    unsigned stride = 0;
    int option;
    while ((option = getopt_long(argc, argv, "h", options, NULL)) != -1) {
        switch (option) {
        case 'f':
        case 's':
            world.full_form = option == 'f';
            if (option == 'f') {
                (void)stay_here(); /* only one of the two processes runs at a time */
            }
            break;
        case 'm':
            only = optarg;
            break;
        case 'n':
            stride = (unsigned)strtoul(optarg, NULL, 10);
            break;
        case 'M':
            return mutants_run_all() == 0 ? 0 : 1;
        case 'x':
            world.until_first = true;
            if (mutants_choose(optarg)) {
                break;
            }
            (void)fprintf(stderr, "crash-steps: no mutant %s\n", optarg);
            return 2;
        case 'o':
            world.only_op = optarg;
            break;
        case 'r':
            if (!go_first()) {
                perror("crash-steps: --realtime");
                return 2;
            }
            break;
        case 'l':
            list();
            return 0;
        default:
            (void)fputs(usage, option == 'h' ? stdout : stderr);
            return option == 'h' ? 0 : 2;
        }
    }
    if (optind != argc) {
        (void)fputs(usage, stderr);
        return 2;
    }
    (void)signal(SIGALRM, on_alarm);
    return run(&world, only, stride);
}
