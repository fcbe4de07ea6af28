/* SPDX-License-Identifier: MIT */
/* The watcher's keeper (tools/adapters/lib/service/keeper.h) knows each connection from a shared
 * table. It waits for one delivery at most, because the next watcher refuses to reuse these
 * connections. */
#include <errno.h>
#include <poll.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <unistd.h>

#include "shm/system/clock.h"
#include "tools/adapters/lib/service/keeper.h"
#include "tools/adapters/postfix/watcher/base/keeper.h"
#include "tools/adapters/postfix/watcher/base/problems.h"
#include "tools/lib/safe_call.h"

enum { KEPT_MAX = 65536, POLL_MS = 50 };

/* Shared with the keeper, which reads it only after the watcher has ended. */
struct table {
    int rows;                             /* the number of rows that were ever used */
    struct connection_ends row[KEPT_MAX]; /* family AF_UNSPEC: free */
};

static struct table *table;

static struct keeper keeper;

static bool has_connection_in_state(enum connection_state state) {
    for (int i = 0; i < table->rows; i++) {
        if (table->row[i].family != AF_UNSPEC && connection_state(&table->row[i]) == state) {
            return true;
        }
    }
    return false;
}

/* The life of the keeper's process: hold the slots until the watcher has ended, and then its
 * connections. slots: the descriptor that owns them */
static void run_keeper(int slots) {
    enum { UNTIED_MS = 500, RESET_MS = 250 }; /* the second is RESET_GRACE_MS of connection.c */

    close_other_descriptors((const int[]){slots, keeper.lifeline}, 2);
    (void)keeper_wait_for_lifeline_close(&keeper, -1);

    (void)poll(NULL, 0, UNTIED_MS); /* a connection that has just got its slot is in no row yet */
    while (has_connection_in_state(CONNECTION_OPEN)) {
        (void)poll(NULL, 0, POLL_MS);
    }

    /* Give the receivers time to close their side, and to notice a reset. */
    const int64_t deadline = clock_ms() + CLOSE_MS;
    while (has_connection_in_state(CONNECTION_CLOSING) && clock_ms() < deadline) {
        (void)poll(NULL, 0, POLL_MS);
    }
    (void)poll(NULL, 0, RESET_MS);
}

/* @return NULL: see errno */
static struct table *map_table(void) {
    void *memory =
        mmap(NULL, sizeof *table, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    return memory != MAP_FAILED ? memory : NULL;
}

/* slots: the result of slotshare_keep_fd() */
static void warn_of_missing_keeper(int slots) {
    const bool is_library_error = slots < 0 && slots != SLOTSHARE_ESYSTEM;
    const char *reason = is_library_error ? slotshare_strerror(slots) : strerror(errno);

    problem_set(PROBLEM_KEEPER, "no process keeps the slots if slotshare-watcher is killed: %s",
                reason);
}

void keeper_ensure_running(slotshare *handle) {
    if (keeper_is_running(&keeper)) {
        return;
    }
    if (table == NULL) {
        table = map_table();
    }

    const int slots = table != NULL ? slotshare_keep_fd(handle) : SLOTSHARE_ESYSTEM;
    const pid_t pid = slots >= 0 ? keeper_fork(&keeper) : -1;
    if (pid == 0) {
        run_keeper(slots);
        _exit(0);
    }

    if (pid < 0) {
        warn_of_missing_keeper(slots);
    } else {
        problem_clear(PROBLEM_KEEPER);
    }
    (void)close(slots);
}

void keeper_end(void) {
    keeper_stop(&keeper);
}

int keeper_add_connection(const struct connection_ends *ends) {
    if (table == NULL) {
        return -1;
    }

    int number = 0;
    while (number < table->rows && table->row[number].family != AF_UNSPEC) {
        number++;
    }
    if (number == KEPT_MAX) {
        problem_set(PROBLEM_RESOURCES,
                    "more than %d connections are open; if slotshare-watcher is "
                    "killed, the further ones lose their slots",
                    KEPT_MAX);
        return -1;
    }

    table->row[number] = *ends;
    table->rows += number == table->rows; /* if the row is used for the first time */
    return number;
}

void keeper_remove_connection(int number) {
    if (number >= 0) {
        table->row[number].family = AF_UNSPEC;
    }
}
