/* SPDX-License-Identifier: MIT */
/*
 * Non-blocking I/O for one client of slotshare-socket: buffer its input, pass each complete request
 * to its protocol, and send the answers.
 */
#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#include "tools/adapters/socket/base/lease.h"

void client_append(struct client *client, const char *format, ...) {
    va_list arguments;
    size_t room = sizeof client->out - client->out_length;

    va_start(arguments, format);
    int length = vsnprintf(client->out + client->out_length, room, format, arguments);
    va_end(arguments);
    if (length > 0) {
        client->out_length += (size_t)length < room ? (size_t)length : room - 1;
    }
}

static bool send_output(struct client *client) {
    while (client->out_length > 0) {
        ssize_t done = send(client->fd, client->out, client->out_length, MSG_NOSIGNAL);
        if (done < 0) {
            return errno == EAGAIN || errno == EINTR;
        }
        client->out_length -= (size_t)done;
        memmove(client->out, client->out + done, client->out_length);
    }
    return true;
}

static bool receive_input(struct client *client) {
    while (!client->ended && client->in_length < sizeof client->in) {
        ssize_t done = recv(client->fd, client->in + client->in_length,
                            sizeof client->in - client->in_length, 0);
        if (done < 0) {
            return errno == EAGAIN || errno == EINTR;
        }
        client->ended = done == 0;
        client->in_length += (size_t)done;
    }
    return true;
}

enum { ROOM = LINE_BYTES / 2 }; /* for the longest answer */

/* Unless a wait can be interrupted, read nothing during it, and only notice a disconnect. */
void client_update_epoll_events(struct service *service, struct client *client) {
    struct epoll_event event = {.data.ptr = client};
    bool reads = !client->ended && (!client->waits || client->protocol->interrupt_wait != NULL) &&
                 client->in_length < sizeof client->in;
    event.events = (reads ? EPOLLIN : 0) | (client->out_length ? EPOLLOUT : 0);
    (void)epoll_ctl(service->epoll, EPOLL_CTL_MOD, client->fd, &event);
}

void client_serve(struct service *service, struct client *client) {
    const struct protocol *protocol = client->protocol;
    bool good = receive_input(client);
    bool more = true;
    while (good && more) {
        while (more && !client->waits && client->out_length < ROOM) {
            more = protocol->answer_next(service, client);
        }
        if (client->waits && protocol->interrupt_wait != NULL) {
            more = protocol->interrupt_wait(service, client);
        }
        good = send_output(client);
        more = more && !client->waits && client->out_length < ROOM;
    }

    bool done = client->ended && !client->waits && !client->in_length && !client->out_length;
    if (!good || done) {
        client_drop(service, client);
    } else {
        client_update_epoll_events(service, client);
    }
}

void client_drop(struct service *service, struct client *client) {
    client->protocol->forget(service, client);
    for (struct lease *lease = service->leases; lease != NULL; lease = lease->next) {
        if (lease->client == client) {
            lease_end(service, lease);
        }
    }
    (void)lease_sweep(service, &service->leases);

    struct client **link = &service->clients;
    while (*link != client) {
        link = &(*link)->next;
    }
    *link = client->next;
    service->client_count--;

    /* close() would not do this while a new keeper still has its copy of the descriptor. */
    (void)epoll_ctl(service->epoll, EPOLL_CTL_DEL, client->fd, NULL);
    (void)close(client->fd);
    free(client);
}

bool refuse_waiting_clients(struct service *service, int result) {
    bool found = false;
    for (struct client *client = service->clients; client != NULL; client = client->next) {
        if (client->waits && client->protocol->refuse_wait != NULL) {
            client->protocol->refuse_wait(service, client, result);
            client_update_epoll_events(service, client);
            found = true;
        }
    }
    return found;
}
