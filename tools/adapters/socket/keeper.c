/* SPDX-License-Identifier: MIT */
/*
 * When the service ends, its slots would be reclaimed, although its clients' SMTP connections are
 * still open. The keeper prevents that. It is a child process with a descriptor that keeps the
 * slots counted (slotshare_keep_fd()), and it exits when no connection is left that can belong to
 * them.
 *
 * The keeper notices the end of the service by the *lifeline*, a socket between the two. It then
 * reads the *holdings*, in memory that both share, to learn whose connections it must wait for.
 * systemd's store of descriptors gets the descriptor, too, and passes it to the next service.
 * That one starts a further keeper for it, and leaves it in the store until this keeper has ended.
 */
#include "tools/adapters/socket/keeper.h"

#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <unistd.h>

#include "tools/adapters/socket/kumomta/kumomta.h"

enum {
    SAMPLE_MS = 5000, /* between two checks of the connections, to know their age */
    CONNECT_MS = 500, /* a client that has just got a slot connects within this time */
    POLL_MS = 50,
    NO_FD = -1 /* empties systemd's store */
};

/* ---- the keeper ---- */

static void wait_until_connections_end(struct candidates *candidates,
                                       struct outgoing_table *table) {
    while (open_connections_remain(candidates, table, service_clock())) {
        (void)poll(NULL, 0, POLL_MS);
    }
    free(candidates->row);
}

/* The body of the keeper, which returns when the slots can be reclaimed. It also returns in the
 * process that it forks for `stand_in`. That one has closed keep_fd already, and only has to exit.
 */
static void run_keeper(struct service *service, int keep_fd,
                       void (*stand_in)(const struct service *ended)) {
    const struct holdings *holdings = service->holdings;
    const int lifeline = service->keeper.lifeline;
    struct candidates candidates;
    char byte;

    slotshare_queue_close(service->segment.queue);
    slotshare_close(service->segment.handle);

    /* Without copies of their sockets here, clients notice the end of the service. */
    keeper_close_other_descriptors((const int[]){keep_fd, lifeline}, /* count = */ 2);

    /* While the service runs, note when each connection first appears. */
    do {
        (void)outgoing_table_read(&service->kumomta->outgoing_table, service_clock());
    } while (!keeper_wait_for_lifeline_close(&service->keeper, SAMPLE_MS));

    /* A service that ends in order sends a byte first. */
    const bool killed = read(lifeline, &byte, 1) != 1;
    if (killed && holdings->leases > 0) {
        service_log("killed; its %u slots stay counted until their connections have ended",
                    holdings->leases);
    }
    keeper_redirect_stdio_to_null();

    /* If KumoMTA was connected, a further process answers it in place of the service. */
    if (holdings->redis_clients > 0 && fork() == 0) {
        (void)close(keep_fd);
        (void)close(lifeline);
        stand_in(service);
    } else if (holdings->leases > 0) {
        (void)poll(NULL, 0, CONNECT_MS);
        open_connections_snapshot(&candidates, &service->kumomta->outgoing_table, service_clock(),
                                  holdings->users, holdings->since);

        /* The kernel does not show the connections of another network namespace. */
        candidates.known = candidates.known && !holdings->other_netns;
        wait_until_connections_end(&candidates, &service->kumomta->outgoing_table);
    }
}

/* ---- the service's side ---- */

struct holdings *keeper_open(struct service *service) {
    const int inherited = fd_store_inherit_all();
    struct holdings *holdings =
        mmap(NULL, sizeof *holdings, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    (void)signal(SIGCHLD, SIG_IGN); /* no zombies */
    if (holdings == MAP_FAILED || inherited == 0) {
        return holdings != MAP_FAILED ? holdings : NULL;
    }

    /* systemd has kept the slots of an earlier service, of whose clients nothing is known. So a
     * child keeps them until the mail connections of all users have ended. */
    struct candidates candidates;
    open_connections_snapshot(&candidates, &service->kumomta->outgoing_table, service_clock(),
                              /* users = */ UINT64_MAX, /* since = */ INT64_MAX);

    const pid_t child = keeper_fork(&service->inherited_keeper);
    if (child == 0) {
        keeper_redirect_stdio_to_null();
        wait_until_connections_end(&candidates, &service->kumomta->outgoing_table);
        _exit(0);
    }

    free(candidates.row);
    fd_store_close_inherited(inherited);
    return child > 0 ? holdings : NULL;
}

void keeper_stop_storing_inherited_slots(struct service *service) {
    if (service->inherited_keeper.pid > 0) {
        keeper_detach(&service->inherited_keeper);
        fd_store_remove_inherited();
    }
}

void keeper_start(struct service *service, void (*stand_in)(const struct service *ended)) {
    enum { CHECK_MS = 1000, RETRY_MS = 60000 };
    if (service->inherited_keeper.pid > 0 && !keeper_is_running(&service->inherited_keeper)) {
        keeper_stop_storing_inherited_slots(service);
    }

    if (service->segment.handle == NULL || service_clock() < service->keeper_at) {
        return;
    }
    service->keeper_at = service_clock() + CHECK_MS;
    if (keeper_is_running(&service->keeper)) {
        return;
    }

    const int keep_fd = slotshare_keep_fd(service->segment.handle);
    const pid_t child = keep_fd >= 0 ? keeper_fork(&service->keeper) : -1;
    if (child == 0) {
        run_keeper(service, keep_fd, stand_in);
        (void)close(keep_fd); /* before the service sees the lifeline close */
        _exit(0);
    }

    if (child < 0 && keep_fd != SLOTSHARE_EGONE) {
        const char *reason = keep_fd < 0 ? slotshare_strerror(keep_fd) : strerror(errno);
        service_warn("no process keeps the slots if slotshare-socket is killed: %s", reason);
        service->keeper_at += RETRY_MS;
    }

    fd_store_replace(keep_fd);
    (void)close(keep_fd);
}

/* Report an orderly end to the keeper, wait up to `wait_ms` for it to exit, and detach it. */
static void hand_over_to_keeper(struct service *service, int wait_ms) {
    /* The byte shows the keeper that the service was not killed. */
    (void)send(service->keeper.lifeline, "", 1, MSG_NOSIGNAL);
    (void)keeper_wait_for_lifeline_close(&service->keeper, wait_ms);
    keeper_detach(&service->keeper);
}

bool keeper_hand_over_or_stop(struct service *service, bool keep) {
    enum { END_MS = 5000 };
    const bool slots_are_kept = keep && service->holdings->leases > 0;

    if (keep && keeper_is_running(&service->keeper)) {
        /* A keeper with slots outlasts their connections. One without exits at once. */
        hand_over_to_keeper(service, slots_are_kept ? 0 : END_MS);
    }

    keeper_stop(&service->keeper); /* does nothing after a hand-over */
    if (!slots_are_kept) {
        fd_store_replace(NO_FD);
    }
    service->keeper_at = 0;
    return slots_are_kept;
}
