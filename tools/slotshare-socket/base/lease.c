/* SPDX-License-Identifier: MIT */
/*
 * A lease is the slot that slotshare-socket holds on behalf of a client. This file creates leases,
 * and releases each one once its process or its TCP connection has ended.
 */
#include <poll.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <unistd.h>

#include "shm/system/syscalls.h"
#include "tools/slotshare-socket/base/service.h"
#include "tools/slotshare-socket/exim/exim.h"

enum {
    SWEEP_MS = 1000,
    POLL_MS = 100 /* longest interval of checks for the connection of a tied lease */
};

/* ---- processes ---- */

static bool client_process_is_running(struct process *process) {
    struct pollfd look = {.fd = process->pidfd, .events = POLLIN};
    if (process->pidfd >= 0 && poll(&look, 1, 0) > 0) {
        (void)close(process->pidfd);
        process->pidfd = -1;
    }
    return process->pidfd >= 0;
}

struct process *watch_for_process_exit(struct service *service, pid_t pid) {
    struct epoll_event event = {.events = EPOLLIN | EPOLLONESHOT, .data.ptr = &service->processes};
    for (struct process *process = service->processes; process != NULL; process = process->next) {
        if (process->pid == pid && client_process_is_running(process)) {
            return process;
        }
    }
    struct process *process = malloc(sizeof *process);
    const int pidfd = (int)syscall(SYS_pidfd_open, pid, 0);
    if (process == NULL || epoll_ctl(service->epoll, EPOLL_CTL_ADD, pidfd, &event) != 0) {
        (void)close(pidfd);
        free(process);
        return NULL;
    }
    *process = (struct process){.next = service->processes, .pid = pid, .pidfd = pidfd};
    service->processes = process;
    return process;
}

static void forget_exited_processes(struct service *service) {
    for (struct process **link = &service->processes; *link != NULL;) {
        struct process *process = *link;
        if (process->pidfd >= 0) {
            link = &process->next;
        } else {
            *link = process->next;
            exim_free_process_state(process->exim);
            free(process);
        }
    }
}

/* ---- leases ---- */

struct lease *lease_add(struct service *service, struct lease **list, const struct client *client,
                        bool until_exit) {
    struct lease *lease = calloc(1, sizeof *lease);
    const struct process *process =
        until_exit ? watch_for_process_exit(service, client->pid) : NULL;
    if (lease == NULL || (until_exit && process == NULL)) {
        free(lease);
        return NULL;
    }
    lease->client = until_exit ? NULL : client;
    lease->process = process;
    lease->user = client->user;
    lease->same_netns = client->same_netns;
    lease->since = service_clock();
    lease->until = INT64_MAX;
    lease->next = *list;
    *list = lease;
    return lease;
}

void lease_set_slots(struct service *service, struct lease *lease, const struct site_slots *slots) {
    lease->segment = service->segment.generation;
    lease->slots = *slots;
    struct holdings *holdings = service->holdings;
    if (holdings->leases == 0) {
        holdings->since = lease->since;
        holdings->other_netns = false;
    }
    holdings->other_netns = holdings->other_netns || !lease->same_netns;
    holdings->users |= user_bit(lease->user);
    holdings->leases++;
}

void lease_end(struct lease *lease) {
    lease->check_at = service_clock();
    lease->over_at = lease->over ? lease->over_at : lease->check_at;
    lease->over = true;
    booking_cancel(&lease->booking);
    lease->process = NULL; /* forget_exited_processes() frees it */
}

static bool lease_connection_has_ended(const struct lease *lease, int64_t now) {
    return lease->until <= now || (lease->process != NULL && lease->process->pidfd < 0);
}

/* The same for a lease of KumoMTA: could its connection still count? */
static bool kumomta_connection_may_be_open(struct service *service, struct lease *lease,
                                           int64_t now) {
    if (lease->search == CANDIDATES_LATER) {
        lease->search = CANDIDATES_FOUND;
        find_candidate_connections(&lease->candidates, &service->outgoing_table, now, lease->user,
                                   lease->since, now - lease->used_at);
    }
    return any_candidate_is_still_open(&lease->candidates, &service->outgoing_table, now);
}

/* Does the connection of a lease that is over still count? At the receiver it counts until the
 * receiver has closed it, too. One that takes long to do so does not block the slot for longer than
 * CLOSE_MS. */
static bool receiver_still_counts_connection(struct service *service, struct lease *lease,
                                             int64_t now) {
    const int64_t past = now - lease->over_at;
    /* Most receivers close at once, and then another connection can use the slot. */
    lease->check_at = now + (past < 16 ? 1 : past / 16 < POLL_MS ? past / 16 : POLL_MS);
    if (lease->search != CANDIDATES_NONE) {
        return past < CLOSE_MS && kumomta_connection_may_be_open(service, lease, now);
    }
    const enum connection_state state =
        lease->tied ? connection_state(&lease->ends) : CONNECTION_GONE;
    return state == CONNECTION_CLOSING ? past < CLOSE_MS : state != CONNECTION_GONE;
}

unsigned lease_sweep(struct service *service, struct lease **list) {
    const int64_t now = service_clock();
    unsigned count = 0;
    for (struct lease **link = list; *link != NULL;) {
        struct lease *lease = *link;
        if (!lease->over && lease_connection_has_ended(lease, now)) {
            lease_end(lease);
        }
        if (!lease->over || lease->check_at > now ||
            receiver_still_counts_connection(service, lease, now)) {
            if (lease->over && lease->check_at < service->sweep_at) {
                service->sweep_at = lease->check_at;
            }
            if (lease->segment != 0 && lease->since < service->oldest) {
                service->oldest = lease->since;
            }
            link = &lease->next;
            count++;
            continue;
        }
        *link = lease->next;
        if (lease->segment == service->segment.generation && service->segment.handle != NULL) {
            site_release(service->segment.handle, &lease->slots);
            service->try_at = 0; /* KumoMTA may wait for them */
        }
        service->holdings->leases -= lease->segment != 0;
        free(lease->candidates.row);
        free(lease);
    }
    return count;
}

int lease_sweep_all(struct service *service, bool process_ended) {
    const int64_t now = service_clock();
    int64_t next = now + SWEEP_MS;
    const bool all = process_ended || now >= service->sweep_at;
    for (struct process *process = service->processes; all && process != NULL;
         process = process->next) {
        (void)client_process_is_running(process);
    }
    service->sweep_at = all ? next : service->sweep_at;
    service->oldest = now;
    (void)lease_sweep(service, &service->leases);
    if (all) {
        redis_sweep_leases_and_names(service);
        service->holdings->since = service->oldest;
        forget_exited_processes(service); /* only leases that are over refer to them */
    }
    next = service->sweep_at < next ? service->sweep_at : next;
    return next > now ? (int)(next - now) : 0;
}
