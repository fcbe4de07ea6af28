/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The environment of one test: a directory with a configuration, children that always end with the
 * test, and a page of numbers that they share with it. PLACE_TEST() makes it, as `place`.
 */
#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/types.h>

#include <slotshare/slotshare.h>
#include <slotshare/stat.h>

#include "shm/control/control.h"
#include "tests/kit/c/run.h"

enum { BOARD_NUMBERS = 4096, CHILDREN_MAX = 64 };

/** Shared between a test and its children; all zero at the start. */
struct board {
    _Atomic int64_t number[BOARD_NUMBERS];
};

struct place {
    char directory[64];
    char config[128];  /**< a configuration file in it */
    char segment[128]; /**< path of the segment named "slotshare" */
    char lock[128];
    struct board *board;
    pid_t child[CHILDREN_MAX]; /**< 0: free */
    char error[1024];          /**< of the last place_try() */
};

int place_setup(void **state);
int place_teardown(void **state);
/** Define a test: PLACE_TEST(name, config) { ... }. config: text of the file; NULL: there is none
 */
#define PLACE_TEST(name, config)                                                                   \
    TEST_WITH(name, __attribute__((unused)) struct place *place, *state, place_setup,              \
              place_teardown, config)

/** Replace the configuration file. */
void place_config(struct place *place, const char *text);
#define NODE_SMALL "[node]\nname = mta1\ncounters = 64\nowners = 16\nslots = 256\n"

/** Replace the file, and call slotshare_reload(). @return its result */
int place_reload(struct place *place, slotshare *handle, const char *text);
/** Fail if place->error does not contain these words. */
void assert_says(const struct place *place, const char *words);

/** Call slotshare_open(), with or without the configuration. On an error, see place->error. */
int place_try(struct place *place, slotshare **out, bool config, bool read_only);

/** As place_try(), but it must succeed, and the handle is closed with the test. */
slotshare *place_open(struct place *place);
slotshare *place_join(struct place *place);  /* of an existing segment: no config */
slotshare *place_watch(struct place *place); /* the same, read-only */
/** Call slotshare_close() or slotshare_leave() before that. */
void place_close(slotshare *handle);
int place_leave(slotshare *handle);

/** Call control_open() with the configuration. name: of the segment; NULL: as configured. */
int bridge_ask_quietly(struct place *place, struct control **out, const char *name);
struct control *bridge_open(struct place *place); /* must succeed; closed with the test */
void bridge_close(struct control *control);       /* before that */

/** Replace the configuration file, and load it; this must succeed. Freed with the test. */
struct conf *place_conf(struct place *place, const char *text);
/** Call control_open() with a configuration. It must succeed; closed with the test. */
struct control *bridge_open_with(struct place *place, const struct conf *conf);

/** A cluster of this node and mta2; more lines of [cluster] can follow. */
#define CLUSTER_OF_TWO                                                                             \
    "[cluster]\ntls = off\nreplicate = outbound_domains\nmember mta1 = tcp://127.0.0.1:7001\n"     \
    "member mta2 = tcp://127.0.0.1:7002\n"

/** Call control_publish_pending_config(); it must succeed. */
void bridge_propose(struct place *place, struct control *control, const struct conf *conf);
/** Return the index of a counter, which is created if necessary. */
uint32_t find_counter(struct control *control, const char *name);

/** Give the bridge a session until `end`, on control_now()'s clock. */
void session_until(struct control *control, uint64_t end);
/** Give it an expired session, so that this host has its reserves. */
void session_was(struct control *control);

/** Fork. The child runs body, exits with 0 if the result is true, and dies with the test. Use
 * CHECK() as its assertion. */
typedef bool (*child_body)(struct place *place, int argument);
pid_t child_start(struct place *place, child_body body, int argument);

/** Make this process a child of the test. It was started by a child that has ended. */
void child_adopt(struct place *place, pid_t pid);

/** Wait for its end. @return its exit status, or -signal if it was killed. */
int child_end(struct place *place, pid_t pid);
int child_kill(struct place *place, pid_t pid, int signal); /* and wait */

/** Run children with the arguments 0 to count - 1, until all have ended. All must succeed. */
void children_run(struct place *place, child_body body, int count);

/** Run children that do not end, and kill all of them. Before that, kill one at a random moment,
 * and start it again, `kills` times.
 * @param number, most  between two kills, they raise this number on the board by up to `most` */
void children_kill(struct place *place, child_body body, int count, int kills, int number,
                   uint32_t most);

/** Assert in a child: print the place, and end. */
#define CHECK(condition)                                                                           \
    do {                                                                                           \
        if (!(condition)) {                                                                        \
            (void)fprintf(stderr, "%s:%d: child: %s\n", __FILE__, __LINE__, #condition);           \
            return false;                                                                          \
        }                                                                                          \
    } while (0)

/** Numbers on the board. board_await() polls until number[i] >= value. (The alarm ends a test that
 * waits in vain.) */
int64_t board_get(const struct place *place, int i);
void board_set(struct place *place, int i, int64_t value);
int64_t board_add(struct place *place, int i, int64_t value); /* @return the new value */
void board_await(const struct place *place, int i, int64_t value);
void nap(void); /* a millisecond */

/** Return the next pseudo-random number (xorshift); *state must be nonzero. */
uint32_t chance(uint32_t *state);

/** Make a connection to a host, or for a domain. */
struct slotshare_connection to_host(const char *host);
struct slotshare_connection to_domain(const char *domain);

/** Acquire a slot of such a connection. @return as slotshare_acquire() */
int take_host(slotshare *handle, const char *host, slotshare_slot *slot);
int take_domain(slotshare *handle, const char *domain, slotshare_slot *slot);

/** Return the statistics of a counter; the test fails if it does not exist. */
struct slotshare_counter_stat stat_of(slotshare *handle, const char *counter);
struct slotshare_segment_stat segment_of(slotshare *handle);

/** Count the owner records with this pid; *leader: the leader of the first one. */
int owners_of(slotshare *handle, pid_t pid, uint32_t *leader);

/** Read or write a whole file. */
char *file_read(const char *path, size_t *size);
void file_write(const char *path, const void *bytes, size_t size);
