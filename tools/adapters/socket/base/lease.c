/* SPDX-License-Identifier: MIT */
/*
 * A lease holds the slots for one connection of a client. Its owner is the client or its process.
 * When the owner is done, has gone, or lets the lease expire, the lease is "over". Its slots are
 * still kept while the receiver may count the connection, and are released by a later sweep.
 *
 * lease.h lists the states. Only lease_sweep() frees a lease, so a pointer to one stays valid until
 * its list is swept. The end of a process is noticed through a pidfd in the service's epoll set.
 */
#include "tools/adapters/socket/base/lease.h"

#include <poll.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <unistd.h>

#include "base/invariant.h"
#include "base/macros.h"
#include "shm/system/syscalls.h"

enum {
    SWEEP_MS = 1000,    /* between two sweeps of all lists */
    PAUSE_DIVISOR = 16, /* a connection is checked again after 1/16 of the wait so far */
    POLL_MS = 100       /* longest interval of checks for the connection of a tied lease */
};

/* ---- processes ---- */

/* Check a process, and return whether it still runs. A pidfd becomes readable when its process
 * ends. It is then closed and set to -1, which marks the process as ended. */
static bool poll_process(struct process *process) {
    struct pollfd exit_event = {.fd = process->pidfd, .events = POLLIN};
    if (process->pidfd >= 0 && poll(&exit_event, 1, 0) > 0) {
        (void)close(process->pidfd);
        process->pidfd = -1;
    }
    return process->pidfd >= 0;
}

struct process *watch_for_process_exit(struct service *service, pid_t pid) {
    struct epoll_event event = {.events = EPOLLIN | EPOLLONESHOT, .data.ptr = &service->processes};

    for (struct process *process = service->processes; process != NULL; process = process->next) {
        if (process->pid == pid && poll_process(process)) {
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
    struct process **link = &service->processes;

    while (*link != NULL) {
        struct process *process = *link;
        if (process->pidfd >= 0) {
            link = &process->next;
            continue;
        }

        *link = process->next;
        if (process->exim != NULL) {
            process->free_exim(service, process->exim);
        }
        free(process);
    }
}

/* ---- leases ---- */

struct lease *lease_add(struct service *service, struct lease **list, const struct lease_kind *kind,
                        const struct client *client, bool until_exit) {
    struct lease *lease = calloc(1, kind->size);
    const struct process *process =
        until_exit ? watch_for_process_exit(service, client->pid) : NULL;
    if (lease == NULL || (until_exit && process == NULL)) {
        free(lease);
        return NULL;
    }

    lease->kind = kind;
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

    /* Record for the keeper whose connections it would have to wait for. */
    struct holdings *holdings = service->holdings;
    if (holdings->leases == 0) {
        holdings->since = lease->since;
        holdings->other_netns = false;
    }
    holdings->other_netns = holdings->other_netns || !lease->same_netns;
    holdings->users |= user_bit(lease->user);
    holdings->leases++;
}

void lease_pass_to_process(struct service *service, struct lease *lease,
                           const struct process *process, uid_t user) {
    lease->process = process;
    lease->user = user;
    service->holdings->users |= user_bit(user);
}

static void release_slots(struct service *service, struct lease *lease) {
    if (lease->segment == service->segment.generation && service->segment.handle != NULL) {
        site_release(service->segment.handle, &lease->slots);
        service->try_at = 0; /* a waiting request of KumoMTA can have them at once */
    }

    service->holdings->leases -= lease->segment != 0; /* it counts only leases with slots */
}

/* Change the state, and give up what the new one may not have. States only advance, and a lease
 * that is over can only be released. */
static void lease_enter_state(struct service *service, struct lease *lease,
                              enum lease_state state) {
    INVARIANT(state >= lease->state && lease_is_over(lease) == (state == LEASE_RELEASED));
    lease->state = state;

    if (state == LEASE_RELEASED) {
        release_slots(service, lease);
        if (lease->kind->free_own_fields != NULL) {
            lease->kind->free_own_fields(lease);
        }
    } else if (lease_is_over(lease)) {
        booking_cancel(&lease->booking);
        lease->client = NULL;
        lease->process = NULL;
        lease->over_at = service_clock();
    }
}

void lease_tie(struct service *service, struct lease *lease, const struct connection_ends *ends) {
    lease->ends = *ends;
    lease_enter_state(service, lease, LEASE_TIED);
}

void lease_end(struct service *service, struct lease *lease) {
    if (!lease_is_over(lease)) {
        lease_enter_state(service, lease, lease_is_tied(lease) ? LEASE_CLOSING : LEASE_ENDED);
    }
    lease->check_at = lease->over_at; /* so the next sweep checks it */
}

static bool lease_has_expired(const struct lease *lease, int64_t now) {
    return lease->until <= now || (lease->process != NULL && lease->process->pidfd < 0);
}

/* Does the connection of a lease that is over still count? A receiver counts it until it has closed
 * its own side, too. A receiver that is slow to do so blocks the slot for at most CLOSE_MS. */
static bool receiver_still_counts_connection(struct service *service, struct lease *lease,
                                             int64_t now) {
    const bool is_recent = now - lease->over_at < CLOSE_MS;
    if (lease->state == LEASE_ENDED) {
        return is_recent && lease->kind->may_be_connected != NULL &&
               lease->kind->may_be_connected(service, lease, now);
    }

    const enum connection_state state = connection_state(&lease->ends);
    if (state == CONNECTION_CLOSING) {
        return is_recent ||
               (lease->awaits_reply_after_shutdown && connection_has_process(&lease->ends));
    }
    return state != CONNECTION_GONE;
}

/* End a lease that has expired, and release one that is over if its connection no longer counts. */
static void advance_lease(struct service *service, struct lease *lease, int64_t now) {
    if (!lease_is_over(lease) && lease_has_expired(lease, now)) {
        lease_end(service, lease);
    }
    if (!lease_is_over(lease) || lease->check_at > now) {
        return;
    }

    if (receiver_still_counts_connection(service, lease, now)) {
        /* Most receivers close at once, and then another connection can use the slot. So check
         * often at first, and then at growing intervals. */
        const int64_t pause_ms = MIN((now - lease->over_at) / PAUSE_DIVISOR, POLL_MS);
        lease->check_at = now + MAX(1, pause_ms);
    } else {
        lease_enter_state(service, lease, LEASE_RELEASED);
    }
}

unsigned lease_sweep(struct service *service, struct lease **list) {
    const int64_t now = service_clock();
    unsigned count = 0;

    for (struct lease **link = list; *link != NULL;) {
        struct lease *lease = *link;
        advance_lease(service, lease, now);
        if (lease->state == LEASE_RELEASED) {
            *link = lease->next;
            free(lease);
            continue;
        }

        if (lease_is_over(lease)) {
            service->sweep_at = MIN(service->sweep_at, lease->check_at);
        }
        if (lease->segment != 0) {
            service->oldest = MIN(service->oldest, lease->since);
        }
        link = &lease->next;
        count++;
    }
    return count;
}

int lease_sweep_all(struct service *service, bool process_ended,
                    void (*sweep_others)(struct service *)) {
    const int64_t now = service_clock();
    int64_t next_sweep_at = now + SWEEP_MS;
    const bool sweeps_all = process_ended || now >= service->sweep_at;

    if (sweeps_all) {
        for (struct process *process = service->processes; process != NULL;
             process = process->next) {
            (void)poll_process(process);
        }
        service->sweep_at = next_sweep_at;
    }

    /* Each sweep lowers `oldest` and `sweep_at` for the leases that it keeps. */
    service->oldest = now;
    (void)lease_sweep(service, &service->leases);
    if (sweeps_all) {
        sweep_others(service);
        service->holdings->since = service->oldest;
        forget_exited_processes(service); /* their leases are over */
    }

    next_sweep_at = MIN(next_sweep_at, service->sweep_at);
    return next_sweep_at > now ? (int)(next_sweep_at - now) : 0;
}
