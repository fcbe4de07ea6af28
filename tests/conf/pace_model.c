/* SPDX-License-Identifier: MIT */
/*
 * Run the policy of conf/backoff/pace.h against simulated receivers, and print a table. The sender
 * is a queue with Postfix's default timers, and each receiver has two MX hosts. A cell has the
 * refusals for 100 messages and the minutes until 95% have arrived, as medians of five seeds.
 * Exits with 1 if a cell is worse than its row allows. All times are simulated milliseconds.
 */
#include <stdio.h>
#include <stdlib.h>

#include "base/macros.h"
#include "conf/backoff/pace.h"

enum {
    MESSAGES = 3000,
    SEEDS = 5,
    HOSTS_MAX = 3,
    OPEN_MAX = 20,
    MINUTE = 60000,
    HOUR = 60 * MINUTE,
    HORIZON = 24 * HOUR,
    QUEUE_RUN = 5 * MINUTE,
    LONGEST_RETRY = 4000000,
    PATIENCE = 20000, /* of a delivery that waits for the second MX host */
    WINDOW_MAX = 1000,
};

enum kind { FIXED, SLIDING, SLIDING_WITH_REFUSED, BUCKET, BLOCK, STRAY };

static const struct receiver {
    const char *name;
    enum kind kind;
    int most;   /* messages in a window or a bucket; percent of strays */
    int period; /* of a window or a block; the time that refills one message of a bucket */
    int box;    /* for which a refusal closes the receiver */
    int connections;
    double refusals_allowed, minutes_allowed;
} receivers[] = {
    {"fixed window, 60/min", FIXED, 60, MINUTE, 0, 20, 10, 75},
    {"sliding, 60/min", SLIDING, 60, MINUTE, 0, 5, 10, 71},
    {"sliding, 200/min", SLIDING, 200, MINUTE, 0, 5, 10, 21},
    {"sliding, 30/min", SLIDING, 30, MINUTE, 0, 5, 25, 142},
    {"sliding, 10/min", SLIDING, 10, MINUTE, 0, 5, 75, 450},
    {"60/min, refused count", SLIDING_WITH_REFUSED, 60, MINUTE, 0, 5, 12, 75},
    {"sliding, 1000/h", SLIDING, 1000, HOUR, 0, 5, 5, 180},
    {"bucket, 1/s", BUCKET, 30, 1000, 0, 5, 10, 71},
    {"bucket, 14/s", BUCKET, 14, 71, 0, 20, 10, 9},
    {"penalty box above 60/min", SLIDING, 60, MINUTE, 10 * MINUTE, 5, 10, 330},
    {"penalty box above 100/min", SLIDING, 100, MINUTE, 10 * MINUTE, 5, 10, 250},
    {"block, 10 min", BLOCK, 0, 10 * MINUTE, 0, 5, 40 * 100.0 / MESSAGES, 26},
    {"block, 1 h", BLOCK, 0, HOUR, 0, 5, 2, 90},
    {"2% stray", STRAY, 2, 0, 0, 5, 3, 8},
    {"10% stray", STRAY, 10, 0, 0, 5, 13, 65},
    {"30% stray", STRAY, 30, 0, 0, 5, 46, 180},
};

static const struct sender {
    const char *name;
    bool is_paced, is_judged;
    int hosts, latency;
} senders[] = {
    {"back_off = no", false, false, 1, 750},
    {"pace", true, true, 1, 750},
    {"three hosts", true, true, 3, 750},
    {"3 s a message", true, false, 1, 3000},
};

struct host {
    struct pace pace;
    int next;
    int active, at_second_mx;
    int deferred[(HORIZON + LONGEST_RETRY) / QUEUE_RUN + 2]; /* by the queue run that retries */
};

struct delivery {
    struct host *host;
    int ends;
    bool is_first;
};

struct world {
    const struct receiver *receiver;
    const struct sender *sender;
    unsigned short seed[3];
    int now, arrived, refusals, most_arrived_at;
    struct host host[HOSTS_MAX];
    struct delivery delivery[OPEN_MAX];
    int open;
    int counted_at[WINDOW_MAX]; /* a ring of the messages that the receiver has counted */
    int counted, closed_until, bucket_full_at;
};

static bool window_refuses(struct world *world) {
    const struct receiver *receiver = world->receiver;
    int *oldest = &world->counted_at[world->counted % receiver->most];
    const int age = receiver->kind == FIXED ? world->now % receiver->period : receiver->period;
    if (world->now < world->closed_until) {
        return true;
    }

    const bool is_full = world->counted >= receiver->most && *oldest >= world->now - age;
    if (is_full) {
        world->closed_until = world->now + receiver->box;
    }
    if (!is_full || receiver->kind == SLIDING_WITH_REFUSED) {
        *oldest = world->now;
        world->counted++;
    }
    return is_full;
}

static bool receiver_refuses(struct world *world) {
    const struct receiver *receiver = world->receiver;
    switch (receiver->kind) {
    case BLOCK:
        return world->now < receiver->period;
    case STRAY:
        return 100 * erand48(world->seed) < receiver->most;
    case BUCKET:
        if (world->bucket_full_at - world->now > (receiver->most - 1) * receiver->period) {
            return true;
        }
        world->bucket_full_at = MAX(world->bucket_full_at, world->now) + receiver->period;
        return false;
    default:
        return window_refuses(world);
    }
}

static void slow_down(struct world *world, struct host *host) {
    host->pace.peers = (uint8_t)(world->sender->hosts - 1);
    const uint32_t pause = pace_note_refusal(&host->pace, false);
    host->next = MAX(host->next, world->now + (int)pause);

    for (struct host *peer = world->host; peer < world->host + world->sender->hosts; peer++) {
        if (peer != host) {
            const struct pace_news news = {
                .reply = "421", .gap_us = host->pace.gap_us, .pause_ms = pause, .refusals = 1};
            peer->pace.peers = host->pace.peers;
            const uint32_t wait = pace_follow_peer(&peer->pace, &news);
            peer->next = MAX(peer->next, world->now + (int)wait);
        }
    }
}

static void end_delivery(struct world *world, struct delivery delivery) {
    if (!receiver_refuses(world)) {
        if (++world->arrived == MESSAGES * 95 / 100) {
            world->most_arrived_at = world->now;
        }
        return;
    }

    world->refusals++;
    if (world->sender->is_paced) {
        slow_down(world, delivery.host);
    }
    if (delivery.is_first && delivery.host->next - world->now < PATIENCE) {
        delivery.host->at_second_mx++;
    } else {
        const int age = MAX(world->now, QUEUE_RUN);
        delivery.host->deferred[(world->now + MIN(age, LONGEST_RETRY)) / QUEUE_RUN + 1]++;
    }
}

static bool wants_to_send(const struct world *world, const struct host *host) {
    return host->active + host->at_second_mx > 0 && world->open < world->receiver->connections;
}

static void begin_delivery(struct world *world, struct host *host) {
    const int takes = (int)(world->sender->latency * (0.7 + 0.6 * erand48(world->seed)));
    const bool is_first = host->at_second_mx == 0;
    world->delivery[world->open++] = (struct delivery){host, world->now + takes, is_first};
    --*(is_first ? &host->active : &host->at_second_mx);

    host->next = world->now + (int)pace_note_message(&host->pace);
    for (int i = 0; i < world->sender->hosts; i++) {
        pace_note_peer_messages(&world->host[i].pace, &world->host[i] != host);
    }
}

/* Do what is due. @return the time of the next event */
static int step(struct world *world) {
    const int run = world->now / QUEUE_RUN;
    int next = (run + 1) * QUEUE_RUN;
    for (int i = world->open - 1; i >= 0; i--) {
        if (world->delivery[i].ends <= world->now) {
            end_delivery(world, world->delivery[i]);
            world->delivery[i] = world->delivery[--world->open];
        }
    }

    for (int i = 0; i < world->sender->hosts; i++) {
        struct host *host = &world->host[(i + world->now) % world->sender->hosts];
        host->active += host->deferred[run];
        host->deferred[run] = 0;
        while (wants_to_send(world, host) && host->next <= world->now) {
            begin_delivery(world, host);
        }
        if (wants_to_send(world, host)) {
            next = MIN(next, host->next);
        }
    }

    for (int i = 0; i < world->open; i++) {
        next = MIN(next, world->delivery[i].ends);
    }
    return next;
}

static int compare_numbers(const void *a, const void *b) {
    return *(const int *)a - *(const int *)b;
}

static int median(int values[SEEDS]) {
    qsort(values, SEEDS, sizeof *values, compare_numbers);
    return values[SEEDS / 2];
}

/* @return false: it is worse than allowed */
static bool print_cell(const struct receiver *receiver, const struct sender *sender) {
    int refusals[SEEDS], times[SEEDS];
    for (int seed = 0; seed < SEEDS; seed++) {
        struct world world = {.receiver = receiver,
                              .sender = sender,
                              .seed = {1, (unsigned short)seed, 1},
                              .most_arrived_at = HORIZON};
        for (int i = 0; i < sender->hosts; i++) {
            world.host[i].active = MESSAGES / sender->hosts;
        }
        while (world.arrived < MESSAGES && world.now < HORIZON) {
            world.now = step(&world);
        }
        refusals[seed] = world.refusals;
        times[seed] = world.most_arrived_at;
    }

    const double percent = 100.0 * median(refusals) / MESSAGES;
    const double minutes = (double)median(times) / MINUTE;
    const bool is_good = !sender->is_judged || (percent <= receiver->refusals_allowed &&
                                                minutes <= receiver->minutes_allowed);
    printf(" %.1f; %.0f%s |", percent, minutes, is_good ? "" : " FAILED");
    return is_good;
}

int main(void) {
    int failures = 0;
    printf("| receiver |");
    for (size_t i = 0; i < ARRAY_SIZE(senders); i++) {
        printf(" %s |", senders[i].name);
    }
    printf("\n|---|---|---|---|---|\n");

    for (size_t row = 0; row < ARRAY_SIZE(receivers); row++) {
        printf("| %s |", receivers[row].name);
        for (size_t i = 0; i < ARRAY_SIZE(senders); i++) {
            failures += !print_cell(&receivers[row], &senders[i]);
        }
        printf("\n");
    }
    return failures > 0;
}
