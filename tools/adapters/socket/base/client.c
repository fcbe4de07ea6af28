/* SPDX-License-Identifier: MIT */
/*
 * Non-blocking I/O for one client of slotshare-socket: buffer its input, pass each complete request
 * to its protocol, and send the answers. Requests are answered in order. No further one is taken
 * while the client waits for a slot, or has not read enough of its answers, so both buffers have a
 * fixed size. client_serve() can free the client.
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
    const size_t free_bytes = sizeof client->out - client->out_length;

    va_start(arguments, format);
    const int length = vsnprintf(client->out + client->out_length, free_bytes, format, arguments);
    va_end(arguments);

    if (length > 0) {
        const size_t written = (size_t)length < free_bytes ? (size_t)length : free_bytes - 1;
        client->out_length += written;
    }
}

/* Send what the socket takes now. @return false: the connection has failed */
static bool send_output(struct client *client) {
    while (client->out_length > 0) {
        ssize_t sent = send(client->fd, client->out, client->out_length, MSG_NOSIGNAL);
        if (sent < 0) {
            return errno == EAGAIN || errno == EINTR;
        }
        client->out_length -= (size_t)sent;
        memmove(client->out, client->out + sent, client->out_length);
    }
    return true;
}

/* Receive what has arrived, as far as it fits. @return false: the connection has failed */
static bool receive_input(struct client *client) {
    while (!client->ended && client->in_length < sizeof client->in) {
        ssize_t received = recv(client->fd, client->in + client->in_length,
                                sizeof client->in - client->in_length, 0);
        if (received < 0) {
            return errno == EAGAIN || errno == EINTR;
        }
        client->ended = received == 0;
        client->in_length += (size_t)received;
    }
    return true;
}

/* Answer a request only while less output than this is pending, so that the longest answer fits. */
enum { PENDING_OUTPUT_MAX = LINE_BYTES / 2 };

/* Unless a wait can be interrupted, read nothing during it, and only notice a disconnect. */
static bool wants_input(const struct client *client) {
    if (client->ended) {
        return false;
    }
    if (client->waits && client->protocol->interrupt_wait == NULL) {
        return false;
    }
    return client->in_length < sizeof client->in;
}

void client_update_epoll_events(struct service *service, struct client *client) {
    struct epoll_event event = {.data.ptr = client};
    const uint32_t input = wants_input(client) ? EPOLLIN : 0;
    const uint32_t output = client->out_length > 0 ? EPOLLOUT : 0;

    event.events = input | output;
    (void)epoll_ctl(service->epoll, EPOLL_CTL_MOD, client->fd, &event);
}

static bool can_take_request(const struct client *client) {
    return !client->waits && client->out_length < PENDING_OUTPUT_MAX;
}

/* Has the client sent its last request, and got all answers? */
static bool is_finished(const struct client *client) {
    return client->ended && !client->waits && client->in_length == 0 && client->out_length == 0;
}

void client_serve(struct service *service, struct client *client) {
    const struct protocol *protocol = client->protocol;
    bool is_connected = receive_input(client);
    bool may_have_request = true;

    /* Sending makes room for further answers, so alternate between the two. */
    while (is_connected && may_have_request) {
        while (may_have_request && can_take_request(client)) {
            may_have_request = protocol->answer_next(service, client);
        }
        if (client->waits && protocol->interrupt_wait != NULL) {
            may_have_request = protocol->interrupt_wait(service, client);
        }

        is_connected = send_output(client);
        if (!can_take_request(client)) {
            break;
        }
    }

    if (!is_connected || is_finished(client)) {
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

bool client_refuse_all_waiting(struct service *service, int result) {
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
