/* SPDX-License-Identifier: MIT */
/* If the watcher is killed, Postfix's connections stay open, so their slots must stay taken.
 * The *keeper* is a child process that shares the descriptor which owns the slots. It sleeps
 * until the watcher has ended, and exits when the watcher's connections have ended too.
 *
 * The keeper knows those connections from a table in shared memory, and polls the kernel for
 * their state. It waits for one delivery at most, because the next watcher refuses to reuse
 * them. */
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

enum {
    KEPT_MAX = 65536, /* the rows of the table */
    POLL_MS = 50,
    UNLISTED_MS = 500,   /* the time allowed for connections that are not in the table yet */
    RESET_GRACE_MS = 250 /* as in connection.c */
};

/* Shared with the keeper, which reads it only after the watcher has ended. */
struct table {
    int row_count;                        /* the number of rows that were ever used */
    struct connection_ends row[KEPT_MAX]; /* family AF_UNSPEC: free */
};

static struct table *table;

static struct keeper keeper;

static bool has_connection_in_state(enum connection_state state) {
    for (int i = 0; i < table->row_count; i++) {
        if (table->row[i].family != AF_UNSPEC && connection_state(&table->row[i]) == state) {
            return true;
        }
    }
    return false;
}

/* The life of the keeper's process: wait until the watcher has ended, and then until its
 * connections have.
 * @param slots_fd  the descriptor that owns the slots */
static void run_keeper(int slots_fd) {
    keeper_close_other_descriptors((const int[]){slots_fd, keeper.lifeline}, /* count = */ 2);
    (void)keeper_wait_for_lifeline_close(&keeper, /* timeout_ms = */ -1);

    (void)poll(NULL, 0, UNLISTED_MS); /* a connection that has just got its slot is in no row yet */
    while (has_connection_in_state(CONNECTION_OPEN)) {
        (void)poll(NULL, 0, POLL_MS);
    }

    /* Give the receivers time to close their side, and to notice a reset. */
    const int64_t deadline = clock_ms() + CLOSE_MS;
    while (has_connection_in_state(CONNECTION_CLOSING) && clock_ms() < deadline) {
        (void)poll(NULL, 0, POLL_MS);
    }
    (void)poll(NULL, 0, RESET_GRACE_MS);
}

/* @return NULL: see errno */
static struct table *map_table(void) {
    void *memory =
        mmap(NULL, sizeof *table, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    return memory != MAP_FAILED ? memory : NULL;
}

/* slots_fd: the result of slotshare_keep_fd(), which can be an error of the library */
static void warn_of_missing_keeper(int slots_fd) {
    const bool is_library_error = slots_fd < 0 && slots_fd != SLOTSHARE_ESYSTEM;
    const char *reason = is_library_error ? slotshare_strerror(slots_fd) : strerror(errno);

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

    const int slots_fd = table != NULL ? slotshare_keep_fd(handle) : SLOTSHARE_ESYSTEM;
    const pid_t pid = slots_fd >= 0 ? keeper_fork(&keeper) : -1;
    if (pid == 0) {
        run_keeper(slots_fd);
        _exit(0);
    }

    if (pid < 0) {
        warn_of_missing_keeper(slots_fd);
    } else {
        problem_clear(PROBLEM_KEEPER);
    }
    (void)close(slots_fd);
}

void keeper_end(void) {
    keeper_stop(&keeper);
}

int keeper_add_connection(const struct connection_ends *ends) {
    if (table == NULL) {
        return NOT_KEPT;
    }

    int row = 0;
    while (row < table->row_count && table->row[row].family != AF_UNSPEC) {
        row++;
    }
    if (row == KEPT_MAX) {
        problem_set(PROBLEM_RESOURCES,
                    "more than %d connections are open; if slotshare-watcher is "
                    "killed, the further ones lose their slots",
                    KEPT_MAX);
        return NOT_KEPT;
    }

    table->row[row] = *ends;
    table->row_count += row == table->row_count; /* if the row is used for the first time */
    return row;
}

void keeper_remove_connection(int row) {
    if (row >= 0) {
        table->row[row].family = AF_UNSPEC;
    }
}
