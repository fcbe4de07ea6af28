/* SPDX-License-Identifier: MIT */
/*
 * The server of the admin socket: accept clients, read one JSON request from each, and write the
 * reply, all without blocking.
 *
 * The listener and all clients are in one epoll set, so the main loop polls a single descriptor. A
 * client is first *reading* (its `reply` is NULL), then *writing*, and is then disconnected. There
 * are no time-outs: the clients are kept in a ring, in which a new one replaces the oldest.
 */
#include "bridge/daemon/base/admin_socket.h"

#include <errno.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/macros.h"
#include "shm/util/text.h"

enum {
    SOCKET_UMASK = 0117, /* gives mode 0660 */
    FIRST_CAPACITY = ADMIN_REQUEST_MAX / 1024,
};

struct client {
    int fd;              /* its socket; -1: none */
    size_t request_size; /* bytes that were read so far */
    size_t request_capacity;
    char *request;
    char *reply; /* NULL: the request is not complete */
    size_t reply_size;
    size_t written; /* bytes of the reply that were sent so far */
};

struct admin {
    int listener, epoll;
    struct sockaddr_un address;
    struct client *answering; /* the client of the last request */
    uint32_t accepted;        /* the number of clients since the start */
    struct client client[ADMIN_CLIENTS_MAX];
};

/* Add a socket to the epoll set. `client` is NULL for the listener. Events are edge-triggered,
 * so each must be handled until there is nothing more to do. */
static int watch_socket(const struct admin *admin, int fd, struct client *client) {
    struct epoll_event event = {.events = EPOLLIN | EPOLLOUT | EPOLLET, .data.ptr = client};
    return epoll_ctl(admin->epoll, EPOLL_CTL_ADD, fd, &event);
}

static int start_listening(struct admin *admin) {
    /* The caller is the only bridge of this segment, so an existing socket is from a dead one. */
    (void)unlink(admin->address.sun_path);
    admin->epoll = epoll_create1(EPOLL_CLOEXEC);
    admin->listener = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (admin->epoll < 0 || admin->listener < 0) {
        return -1;
    }

    /* Create the socket with its final mode. A worker may write to the directory, so before a later
     * chmod() it could replace the path by a link to our key. */
    const mode_t old_umask = umask(SOCKET_UMASK);
    const int result =
        bind(admin->listener, (struct sockaddr *)&admin->address, sizeof admin->address);
    (void)umask(old_umask);
    if (result != 0 || listen(admin->listener, SOMAXCONN) != 0) {
        return -1;
    }

    return watch_socket(admin, admin->listener, /* client = */ NULL);
}

int admin_open(struct admin **out, const char *segment_path, char *error, size_t error_size) {
    char path[PATH_MAX];
    struct admin *admin = calloc(1, sizeof *admin);

    *out = admin;
    if (admin == NULL) {
        return text_format_error(error, error_size, "out of memory");
    }

    for (int i = 0; i < ADMIN_CLIENTS_MAX; i++) {
        admin->client[i].fd = -1;
    }

    admin->address.sun_family = AF_UNIX;
    admin->listener = -1;
    admin->epoll = -1;
    path_beside_segment(segment_path, "admin", path);
    const int length =
        snprintf(admin->address.sun_path, sizeof admin->address.sun_path, "%s", path);
    const bool fits = length < (int)sizeof admin->address.sun_path;
    if (fits && start_listening(admin) == 0) {
        return 0;
    }

    const char *reason = "the path is too long for a socket; choose a shorter directory in "
                         "[node]";
    if (fits) {
        reason = strerror(errno);
    }
    (void)snprintf(error, error_size, "%s: cannot listen for 'slotshare status': %s", path, reason);
    close(admin->epoll);
    close(admin->listener);
    free(admin);
    *out = NULL;
    return -1;
}

void admin_close(struct admin *admin) {
    if (admin != NULL) {
        (void)unlink(admin->address.sun_path);
        free(admin);
    }
}

int admin_fd(const struct admin *admin) {
    return admin != NULL ? admin->epoll : -1;
}

json_t *admin_parse_request(const char *line, size_t size, const char **command, const char **why) {
    int version = 0;
    json_error_t error;
    json_t *request = json_loadb(line, size, JSON_REJECT_DUPLICATES, NULL);

    *why = NULL;
    if (json_unpack_ex(request, &error, 0, "{s:i, s:s}", "slotshare", &version, "command",
                       command) != 0) {
        *why = "not a request: an object with \"slotshare\" and \"command\" is needed";
    } else if (version != ADMIN_VERSION) {
        *why = "request of another version: use the slotshare program of this version of "
               "slotshare-bridge";
    } else {
        return request;
    }

    json_decref(request);
    return NULL;
}

static void disconnect_client(struct client *client) {
    close(client->fd);
    free(client->reply);
    free(client->request);
    *client = (struct client){.fd = -1};
}

/* Each new client replaces the one that came ADMIN_CLIENTS_MAX before it. */
static void accept_clients(struct admin *admin) {
    for (;;) {
        const int fd = accept4(admin->listener, NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC);
        if (fd < 0) {
            return;
        }

        struct client *client = &admin->client[admin->accepted % ADMIN_CLIENTS_MAX];
        admin->accepted++;

        disconnect_client(client);
        client->fd = fd;
        if (watch_socket(admin, fd, client) != 0) {
            disconnect_client(client);
        }
    }
}

/* Read further bytes of a request, into a buffer that doubles when it is full.
 * @return as read() */
static ssize_t read_more(struct client *client) {
    if (client->request_size == client->request_capacity) {
        const size_t capacity = MAX(2 * client->request_capacity, FIRST_CAPACITY);
        char *grown = realloc(client->request, capacity);
        if (grown == NULL) {
            return -1;
        }
        client->request = grown;
        client->request_capacity = capacity;
    }
    return read(client->fd, client->request + client->request_size,
                client->request_capacity - client->request_size);
}

/* Read what the client has sent, and disconnect it after an error or the end of its input.
 * @return true: there is a request to answer. If request_size is ADMIN_REQUEST_MAX, the request
 * was too long. */
static bool read_request(struct client *client) {
    ssize_t received;

    while ((received = read_more(client)) > 0) {
        const char *newline =
            memchr(client->request + client->request_size, '\n', (size_t)received);
        if (newline != NULL) {
            client->request_size = (size_t)(newline - client->request);
            return true;
        }

        client->request_size += (size_t)received;
        if (client->request_size == ADMIN_REQUEST_MAX) {
            return true;
        }
    }

    if (received == 0 || errno != EAGAIN) {
        disconnect_client(client);
    }
    return false;
}

/* Write as much of the reply as the socket takes. Disconnect after the last byte, or an error. */
static void write_reply(struct client *client) {
    while (client->written < client->reply_size) {
        const ssize_t sent = send(client->fd, client->reply + client->written,
                                  client->reply_size - client->written, MSG_NOSIGNAL);
        if (sent < 0 && errno == EAGAIN) {
            return;
        }

        if (sent < 0) {
            client->written = client->reply_size; /* give up */
        } else {
            client->written += (size_t)sent;
        }
    }
    disconnect_client(client);
}

bool admin_receive(struct admin *admin, json_t **request, const char **command) {
    struct epoll_event event;

    *request = NULL;
    if (epoll_wait(admin->epoll, &event, 1, 0) != 1) {
        return false;
    }

    struct client *client = event.data.ptr;
    if (client == NULL) { /* the event is one of the listener */
        accept_clients(admin);
    } else if (client->reply != NULL) {
        write_reply(client);
    } else if (read_request(client)) {
        const char *why = "the request is too long";
        admin->answering = client;
        if (client->request_size < ADMIN_REQUEST_MAX) {
            *request = admin_parse_request(client->request, client->request_size, command, &why);
        }
        if (*request == NULL) {
            admin_reply(admin, json_pack("{s:[s]}", "errors", why));
        }
    }
    return *request != NULL;
}

bool admin_client_is_privileged(const struct admin *admin) {
    struct ucred peer = {0};
    socklen_t size = sizeof peer;

    if (getsockopt(admin->answering->fd, SOL_SOCKET, SO_PEERCRED, &peer, &size) != 0) {
        return false;
    }
    return peer.uid == 0 || peer.uid == geteuid();
}

void admin_reply(struct admin *admin, json_t *reply) {
    struct client *client = admin->answering;
    const bool ok = json_object_get(reply, "errors") == NULL;

    (void)json_object_set_new(reply, "slotshare", json_integer(ADMIN_VERSION));
    (void)json_object_set_new(reply, "ok", json_boolean(ok));
    client->reply = json_dumps(reply, JSON_COMPACT);
    json_decref(reply);
    if (client->reply == NULL) {
        disconnect_client(client);
        return;
    }

    client->reply_size = strlen(client->reply);
    client->reply[client->reply_size++] = '\n'; /* replaces the NUL */
    client->written = 0;
    write_reply(client);
}

void admin_add_error_to_reply(json_t *reply, const char *format, ...) {
    char why[4096];
    va_list args;

    va_start(args, format);
    (void)vsnprintf(why, sizeof why, format, args);
    va_end(args);
    if (json_object_get(reply, "errors") == NULL) {
        (void)json_object_set_new(reply, "errors", json_array());
    }
    (void)json_array_append_new(json_object_get(reply, "errors"), text_to_json_string(why));
}
