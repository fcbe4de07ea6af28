/* SPDX-License-Identifier: MIT */
/* Does a waiter starve? Each process takes a slot, holds it, releases it, and wants another one at
 * once. It is awake when its slot is free, but the waiters are not. */
#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <slotshare/slotshare.h>

#include "tests/bench/parts/bench.h"

enum { PLAYERS_MAX = 512 };

/* Processes that play against each other. */
struct plan {
    const char *host;
    unsigned waiters;
    unsigned others;   /* processes that never wait, but try again ... */
    unsigned pause_us; /* ... after this time; 0: they are event loops with a queue */
    unsigned hold_us;
    unsigned times; /* length of the game, as a multiple of bench->milliseconds */
};

struct outcome {
    uint64_t turns, longest; /* its longest wait, in turns of all processes */
};

struct game {
    const struct plan *plan;
    _Atomic unsigned ready;
    int gate[2]; /* a pipe, closed when the game begins */
    _Atomic uint64_t end;
    _Atomic uint64_t turns; /* of all */
    struct outcome outcome[PLAYERS_MAX];
};

struct player {
    slotshare *handle;
    slotshare_counters counters;
    struct slotshare_connection connection;
    unsigned pause_us;
    bool waits;
    slotshare_queue *queue; /* NULL: it has none */
};

/* Act as an event loop without other work. */
static int take_from_queue(const struct player *player, slotshare_slot *slot) {
    struct pollfd ready = {.fd = slotshare_queue_fd(player->queue), .events = POLLIN};
    struct slotshare_ready request = {.result = SLOTSHARE_FULL};
    int result = slotshare_queue_add(player->queue, &player->connection, NULL, 1000);
    while (result == SLOTSHARE_OK &&
           slotshare_queue_next(player->queue, &request) != SLOTSHARE_OK) {
        (void)poll(&ready, 1, -1);
    }
    *slot = request.slot;
    return result == SLOTSHARE_OK ? request.result : result;
}

static int take(const struct player *player, uint64_t end, slotshare_slot *slot) {
    int result;
    do {
        result = player->queue != NULL
                     ? take_from_queue(player, slot)
                     : slotshare_counters_acquire(player->handle, &player->counters, slot,
                                                  player->waits ? -1 : 0);
        if (result == SLOTSHARE_FULL && player->pause_us > 0) {
            (void)usleep(player->pause_us);
        }
    } while (result == SLOTSHARE_FULL && bench_now() < end);
    return result;
}

static int play(const struct player *player, struct game *game, struct outcome *out) {
    uint64_t end = atomic_load_explicit(&game->end, memory_order_acquire);
    while (bench_now() < end) {
        /* relaxed, here and below: only counted */
        uint64_t before = atomic_load_explicit(&game->turns, memory_order_relaxed);
        slotshare_slot slot;
        int result = take(player, end, &slot);
        uint64_t waited = atomic_fetch_add_explicit(&game->turns, 1, memory_order_relaxed) - before;
        out->longest = waited > out->longest ? waited : out->longest;
        if (result == SLOTSHARE_OK) {
            out->turns++;
            if (game->plan->hold_us > 0) {
                (void)usleep(game->plan->hold_us);
            }
            result = slotshare_release(player->handle, slot);
        }
        if (result < 0) {
            return result;
        }
    }
    return SLOTSHARE_OK;
}

static int join(struct bench *bench, struct game *game, unsigned me) {
    struct player player = {.handle = segment_open(bench, "fairness"),
                            .connection = {.host = game->plan->host},
                            .waits = me < game->plan->waiters};
    player.pause_us = player.waits ? 0 : game->plan->pause_us;
    int result = player.handle != NULL
                     ? slotshare_counters_find(player.handle, &player.connection, &player.counters)
                     : SLOTSHARE_ENOSEGMENT;
    if (result == SLOTSHARE_OK && !player.waits && player.pause_us == 0) {
        result = slotshare_queue_open(player.handle, &player.queue);
    }
    atomic_fetch_add_explicit(&game->ready, 1, memory_order_release);
    char none;
    (void)close(game->gate[1]);
    (void)!read(game->gate[0], &none, 1);
    if (result == SLOTSHARE_OK) {
        result = play(&player, game, &game->outcome[me]);
    }
    slotshare_queue_close(player.queue);
    slotshare_close(player.handle);
    return result;
}

static int play_all(struct bench *bench, struct game *game) {
    static pid_t pid[PLAYERS_MAX];
    unsigned players = game->plan->waiters + game->plan->others;
    unsigned started = 0;
    int wrong = pipe(game->gate) == 0 ? 0 : errno;
    (void)fflush(NULL);
    while (wrong == 0 && started < players) {
        pid[started] = fork();
        if (pid[started] == 0) {
            (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
            _exit(join(bench, game, started) != 0);
        }
        wrong = pid[started] < 0 ? errno : 0;
        started += wrong == 0;
    }
    while (atomic_load_explicit(&game->ready, memory_order_acquire) < started) {
        (void)usleep(1000);
    }
    uint64_t length = (uint64_t)bench->milliseconds * 1000000 * game->plan->times;
    atomic_store_explicit(&game->end, bench_now() + length, memory_order_release);
    (void)close(game->gate[0]);
    (void)close(game->gate[1]);
    for (unsigned i = 0; i < started; i++) {
        int status = 0;
        if (waitpid(pid[i], &status, 0) != pid[i] || status != 0) {
            wrong = EIO;
        }
    }
    return wrong == 0 ? 0 : bench_fail(bench, "fairness: %s", strerror(wrong));
}

/* The results of a game. */
struct score {
    double uneven;  /* most turns of a waiter, for each of the one with the fewest */
    double longest; /* wait, in turns of all, for each waiter */
    double other;   /* turns of a waiter, for each of one of the others */
};

static double per(uint64_t turns) {
    return turns > 0 ? (double)turns : 0.5;
}

static int score(struct bench *bench, const struct plan *plan, struct score *out) {
    struct game *game = shared_memory(bench, sizeof *game);
    if (game == NULL) {
        return -1;
    }
    game->plan = plan;
    int result = play_all(bench, game);
    uint64_t longest = 0, fewest = UINT64_MAX, most = 1, sum = 0, others = 0;
    for (unsigned i = 0; i < plan->waiters + plan->others; i++) {
        const struct outcome *outcome = &game->outcome[i];
        if (i < plan->waiters) {
            longest = outcome->longest > longest ? outcome->longest : longest;
            fewest = outcome->turns < fewest ? outcome->turns : fewest;
            most = outcome->turns > most ? outcome->turns : most;
            sum += outcome->turns;
        } else {
            others += outcome->turns;
        }
    }
    out->uneven = (double)most / per(fewest);
    out->longest = (double)longest / plan->waiters;
    out->other = per(sum) / plan->waiters * plan->others / per(others);
    (void)munmap(game, sizeof *game);
    return result;
}

static void add(struct report *report, const char *name, const char *what, unsigned processes,
                double value, double wanted) {
    struct result line = {
        .name = name, .what = what, .unit = "", .processes = processes, .wanted_value = wanted};
    line.measured.value[0] = (struct spread){value, value, value};
    line.measured.rounds = 1;
    report_add(report, &line);
}

/* Each row is the worst of several games, with these numbers of waiters. */
static int turns(struct bench *bench, struct report *report) {
    static const struct {
        const char *name, *what;
        unsigned hold_us, times;
        unsigned waiters[5];
    } row[] = {
        {"fairness-0.5ms", "most turns of a waiter to fewest, held 0.5 ms", 500, 1, {2, 3, 5, 16}},
        {"fairness-5ms", "the same, held 5 ms", 5000, 3, {2, 3, 5, 16}},
        {"fairness-100ms", "the same, held 100 ms", 100000, 8, {5}},
    };
    for (size_t i = 0; i < sizeof row / sizeof row[0]; i++) {
        double worst = 0;
        unsigned processes = 0;
        for (const unsigned *waiters = row[i].waiters; *waiters > 0; waiters++) {
            const struct plan plan = {.host = "one.example",
                                      .waiters = *waiters,
                                      .hold_us = row[i].hold_us,
                                      .times = row[i].times};
            struct score now;
            if (score(bench, &plan, &now) != 0) {
                return -1;
            }
            if (now.uneven > worst) {
                worst = now.uneven;
                processes = *waiters;
            }
        }
        add(report, row[i].name, row[i].what, processes, worst, 1.25);
    }
    return 0;
}

/* Waiters together with processes that do not wait. */
static int beside(struct bench *bench, struct report *report) {
    static const struct {
        const char *name, *what;
        unsigned pause_us, others;
    } row[] = {
        {"fairness-try", "turns of a waiter to those of one that tries every 0.1 ms", 100, 1},
        {"fairness-seldom", "the same, every 10 ms", 10000, 1},
        {"fairness-queue", "turns of a waiter to those of an event loop", 0, 1},
        {"fairness-queues", "the same, three event loops", 0, 3},
    };
    for (size_t i = 0; i < sizeof row / sizeof row[0]; i++) {
        const struct plan plan = {.host = "one.example",
                                  .waiters = 3,
                                  .others = row[i].others,
                                  .pause_us = row[i].pause_us,
                                  .hold_us = 5000,
                                  .times = 2};
        struct score now;
        if (score(bench, &plan, &now) != 0) {
            return -1;
        }
        add(report, row[i].name, row[i].what, plan.waiters + plan.others, now.other, 2);
    }
    return 0;
}

int case_fairness(struct bench *bench, struct report *report, const struct bench_case *self) {
    static const struct plan crowd = {
        .host = "two.example", .waiters = 300, .hold_us = 1000, .times = 2};
    struct score now;
    (void)self;
    if (segment_host(bench, "fairness", 1024,
                     "[host \"one.example\"]\ncluster_max_outbound_connections = 1\n"
                     "[host \"two.example\"]\ncluster_max_outbound_connections = 2\n") != 0 ||
        turns(bench, report) != 0 || beside(bench, report) != 0 ||
        score(bench, &crowd, &now) != 0) {
        return -1;
    }
    add(report, "fairness-crowd", "turns of others in the longest wait, to the number of waiters",
        crowd.waiters, now.longest, 2);
    return 0;
}
