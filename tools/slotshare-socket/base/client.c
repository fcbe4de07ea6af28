/* SPDX-License-Identifier: MIT */
/*
 * Non-blocking I/O for one client of slotshare-socket: buffer its input, pass each complete request
 * to the line protocol or the Redis protocol, and send the answers.
 */
#include <errno.h>
#include <hiredis.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#include "tools/slotshare-socket/base/service.h"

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

/* Answer the next line. @return false: there is no complete one. */
static bool answer_next_line_request(struct service *service, struct client *client) {
    char *end = memchr(client->in, '\n', client->in_length);
    if (client->in_length == 0 ||
        (end == NULL && !client->ended && client->in_length < sizeof client->in)) {
        return false;
    }
    /* The last line may lack its newline. Of a line that is too long, answer the beginning, and
     * ignore the rest: it can be a receiver's text, and is no request. */
    size_t length = end != NULL ? (size_t)(end - client->in) : client->in_length;
    memcpy(client->line, client->in, length);
    client->line[length] = '\0';
    size_t used = length + (end != NULL);
    client->in_length -= used;
    memmove(client->in, client->in + used, client->in_length);
    if (!client->answered) {
        dispatch_line_request(service, client);
    }
    client->answered = end == NULL;
    return true;
}

/* Answer the next request in Redis's protocol. Ignore the rest if the client violates it. */
static bool answer_next_redis_request(struct service *service, struct client *client) {
    void *reply = NULL;
    int result = redisReaderGetReply(client->reader, &reply);
    if (result == REDIS_OK && reply == NULL && client->in_length > 0) {
        result = client->reader->len - client->reader->pos > LINE_BYTES
                     ? REDIS_ERR
                     : redisReaderFeed(client->reader, client->in, client->in_length);
        client->in_length = 0;
        result = result == REDIS_OK ? redisReaderGetReply(client->reader, &reply) : result;
    }
    if (result != REDIS_OK) {
        client->ended = true;
        client->in_length = 0;
    } else if (reply != NULL) {
        redis_answer(service, client, reply);
        freeReplyObject(reply);
    }
    return result == REDIS_OK && reply != NULL;
}

/* While a request waits, read nothing, and only notice a disconnect, which cancels it. KumoMTA can
 * give up a request, and then uses the connection for the next one. */
void client_update_epoll_events(struct service *service, struct client *client) {
    struct epoll_event event = {.data.ptr = client};
    bool reads = !client->ended && (!client->waits || client->reader != NULL) &&
                 client->in_length < sizeof client->in;
    event.events = (reads ? EPOLLIN : 0) | (client->out_length ? EPOLLOUT : 0);
    (void)epoll_ctl(service->epoll, EPOLL_CTL_MOD, client->fd, &event);
}

/* Has KumoMTA sent another request while one waits? */
static bool client_abandoned_request(const struct client *client) {
    return client->waits && client->reader != NULL &&
           (client->in_length > 0 || client->reader->pos < client->reader->len);
}

void client_serve(struct service *service, struct client *client) {
    bool (*answer)(struct service *, struct client *) =
        client->reader != NULL ? answer_next_redis_request : answer_next_line_request;
    bool good = receive_input(client);
    bool more = true;
    while (good && more) {
        if (client_abandoned_request(client)) {
            redis_cancel_pending_lease(service, client, true);
        }
        while (more && !client->waits && client->out_length < ROOM) {
            more = answer(service, client);
        }
        good = send_output(client);
        more = client_abandoned_request(client) ||
               (more && !client->waits && client->out_length < ROOM);
    }
    bool done = client->ended && !client->waits && !client->in_length && !client->out_length;
    if (!good || done) {
        client_drop(service, client);
    } else {
        client_update_epoll_events(service, client);
    }
}

void client_drop(struct service *service, struct client *client) {
    struct client **link = &service->clients;
    if (client->waits && client->reader != NULL) {
        redis_cancel_pending_lease(service, client, false);
    } else if (client->waits && service->segment.queue != NULL) {
        (void)slotshare_queue_cancel(service->segment.queue, client);
    }
    for (struct lease *lease = service->leases; lease != NULL; lease = lease->next) {
        if (lease->client == client) {
            lease->client = NULL;
            lease_end(lease);
        }
    }
    (void)lease_sweep(service, &service->leases);
    while (*link != client) {
        link = &(*link)->next;
    }
    *link = client->next;
    service->client_count--;
    service->holdings->redis_clients -= client->reader != NULL;
    /* close() would not do this while a new keeper still has its copy of the descriptor. */
    (void)epoll_ctl(service->epoll, EPOLL_CTL_DEL, client->fd, NULL);
    (void)close(client->fd);
    redisReaderFree(client->reader);
    free(client);
}
