/* SPDX-License-Identifier: MIT */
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
    POLL_MS = 50
};

/* ---- the keeper ---- */

static void wait_until_connections_end(struct candidates *candidates, struct outgoing_table *all) {
    while (open_connections_remain(candidates, all, service_clock())) {
        (void)poll(NULL, 0, POLL_MS);
    }
    free(candidates->row);
}

/* Return when the slots can be reclaimed. */
static void run_keeper(struct service *service, int keep,
                       void (*stand_in)(const struct service *ended)) {
    const struct holdings *holdings = service->holdings;
    const int line = service->keeper.lifeline;
    struct candidates candidates;
    char byte;
    slotshare_queue_close(service->segment.queue);
    slotshare_close(service->segment.handle);
    close_other_descriptors((const int[]){keep, line}, 2); /* clients must notice the end */
    do {
        (void)outgoing_table_read(&service->kumomta->outgoing_table, service_clock());
    } while (!keeper_wait_for_lifeline_close(&service->keeper, SAMPLE_MS));
    const bool killed = read(line, &byte, 1) != 1;
    if (killed && holdings->leases > 0) {
        service_log("killed; its %u slots stay counted until their connections have ended",
                    holdings->leases);
    }
    redirect_stdio_to_null();
    if (holdings->redis_clients > 0 && fork() == 0) {
        (void)close(keep);
        (void)close(line);
        stand_in(service);
    } else if (holdings->leases > 0) {
        (void)poll(NULL, 0, CONNECT_MS);
        open_connections_snapshot(&candidates, &service->kumomta->outgoing_table, service_clock(),
                                  holdings->users, holdings->since);
        candidates.known = candidates.known && !holdings->other_netns;
        wait_until_connections_end(&candidates, &service->kumomta->outgoing_table);
    }
}

/* ---- the service's side ---- */

struct holdings *keeper_open(struct service *service) {
    const int inherited = fd_store_inherit();
    struct holdings *holdings =
        mmap(NULL, sizeof *holdings, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    (void)signal(SIGCHLD, SIG_IGN); /* no zombies */
    if (holdings == MAP_FAILED || inherited < 0) {
        return holdings != MAP_FAILED ? holdings : NULL;
    }
    /* Nothing is known about its clients. So wait for the mail connections of all users. */
    struct candidates candidates;
    struct keeper heir = {0};
    open_connections_snapshot(&candidates, &service->kumomta->outgoing_table, service_clock(),
                              UINT64_MAX, INT64_MAX);
    const pid_t child = keeper_fork(&heir);
    if (child == 0) {
        redirect_stdio_to_null();
        wait_until_connections_end(&candidates, &service->kumomta->outgoing_table);
        _exit(0);
    }
    free(candidates.row);
    if (child > 0) {
        keeper_detach(&heir);
        (void)close(inherited);
        fd_store_replace(-1);
    }
    return child > 0 ? holdings : NULL;
}

void keeper_start(struct service *service, void (*stand_in)(const struct service *ended)) {
    enum { CHECK_MS = 1000 };
    if (service->segment.handle == NULL || service_clock() < service->keeper_at) {
        return;
    }
    service->keeper_at = service_clock() + CHECK_MS;
    if (keeper_is_running(&service->keeper)) {
        return;
    }
    const int keep = slotshare_keep_fd(service->segment.handle);
    const pid_t child = keep >= 0 ? keeper_fork(&service->keeper) : -1;
    if (child == 0) {
        run_keeper(service, keep, stand_in);
        (void)close(keep); /* before the service sees the end of the line */
        _exit(0);
    }
    if (child < 0 && keep != SLOTSHARE_EGONE) {
        service_warn("no process keeps the slots if slotshare-socket is killed: %s",
                     keep < 0 ? slotshare_strerror(keep) : strerror(errno));
        service->keeper_at += INT64_C(60) * CHECK_MS;
    }
    fd_store_replace(keep);
    (void)close(keep);
}

bool keeper_hand_over_or_stop(struct service *service, bool keep) {
    enum { END_MS = 5000 };
    const bool kept = keep && service->holdings->leases > 0;
    if (keep && keeper_is_running(&service->keeper)) {
        (void)send(service->keeper.lifeline, "", 1, MSG_NOSIGNAL); /* this is no kill */
        (void)keeper_wait_for_lifeline_close(&service->keeper, kept ? 0 : END_MS);
        keeper_detach(&service->keeper);
    }
    keeper_stop(&service->keeper);
    fd_store_replace(-1);
    service->keeper_at = 0;
    return kept;
}
