/* SPDX-License-Identifier: MIT */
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

#include "shm/util/text.h"

struct client {
    int fd; /* its socket; -1: none */
    size_t used;
    char request[ADMIN_REQUEST_MAX];
    char *reply; /* NULL: the request is not complete */
    size_t size, written;
};

struct admin {
    int listener, epoll;
    struct sockaddr_un at;
    struct client *answering;
    uint32_t clients; /* the number of clients so far */
    struct client client[ADMIN_CLIENTS_MAX];
};

/* Events are edge-triggered, so each is handled until there is nothing more to do. */
static int watch_socket(const struct admin *admin, int fd, struct client *client) {
    struct epoll_event event = {.events = EPOLLIN | EPOLLOUT | EPOLLET, .data.ptr = client};
    return epoll_ctl(admin->epoll, EPOLL_CTL_ADD, fd, &event);
}

static int start_listening(struct admin *admin) {
    /* The caller is the only bridge of this segment, so an existing socket is from a dead one. */
    (void)unlink(admin->at.sun_path);
    admin->epoll = epoll_create1(EPOLL_CLOEXEC);
    admin->listener = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (admin->epoll < 0 || admin->listener < 0) {
        return -1;
    }
    /* Create the socket with its final mode. A worker may write to the directory, so before a later
     * chmod() it could replace the path by a link to our key. */
    const mode_t before = umask(0117);
    const int result = bind(admin->listener, (struct sockaddr *)&admin->at, sizeof admin->at);
    (void)umask(before);
    return result == 0 && listen(admin->listener, SOMAXCONN) == 0
               ? watch_socket(admin, admin->listener, NULL)
               : -1;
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
    admin->at.sun_family = AF_UNIX;
    admin->epoll = admin->listener = -1;
    path_beside_segment(segment_path, "admin", path);
    const int length = snprintf(admin->at.sun_path, sizeof admin->at.sun_path, "%s", path);
    const bool fits = length < (int)sizeof admin->at.sun_path;
    if (fits && start_listening(admin) == 0) {
        return 0;
    }
    (void)snprintf(error, error_size, "%s: cannot listen for 'slotshare status': %s", path,
                   fits ? strerror(errno)
                        : "the path is too long for a socket; choose a shorter directory in "
                          "[node]");
    close(admin->epoll);
    close(admin->listener);
    free(admin);
    *out = NULL;
    return -1;
}

void admin_close(struct admin *admin) {
    if (admin != NULL) {
        (void)unlink(admin->at.sun_path);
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
    client->reply = NULL;
    client->fd = -1;
}

/* Each new client replaces the one that came ADMIN_CLIENTS_MAX before it. */
static void accept_clients(struct admin *admin) {
    int fd;
    while ((fd = accept4(admin->listener, NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC)) >= 0) {
        struct client *client = &admin->client[admin->clients++ % ADMIN_CLIENTS_MAX];
        disconnect_client(client);
        client->fd = fd;
        client->used = 0;
        if (watch_socket(admin, fd, client) != 0) {
            disconnect_client(client);
        }
    }
}

/* @return true: the line is complete, or too long: then it fills `request`. */
static bool read_request(struct client *client) {
    ssize_t got;
    while ((got = read(client->fd, client->request + client->used,
                       sizeof client->request - client->used)) > 0) {
        const char *end = memchr(client->request + client->used, '\n', (size_t)got);
        client->used = end != NULL ? (size_t)(end - client->request) : client->used + (size_t)got;
        if (end != NULL || client->used == sizeof client->request) {
            return true;
        }
    }
    if (got == 0 || errno != EAGAIN) {
        disconnect_client(client);
    }
    return false;
}

static void write_reply(struct client *client) {
    while (client->written < client->size) {
        const ssize_t put = send(client->fd, client->reply + client->written,
                                 client->size - client->written, MSG_NOSIGNAL);
        if (put < 0 && errno == EAGAIN) {
            return;
        }
        client->written = put < 0 ? client->size : client->written + (size_t)put;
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
    if (client == NULL) {
        accept_clients(admin);
    } else if (client->reply != NULL) {
        write_reply(client);
    } else if (read_request(client)) {
        const char *why = "the request is too long";
        admin->answering = client;
        if (client->used < sizeof client->request) {
            *request = admin_parse_request(client->request, client->used, command, &why);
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
    return getsockopt(admin->answering->fd, SOL_SOCKET, SO_PEERCRED, &peer, &size) == 0 &&
           (peer.uid == 0 || peer.uid == geteuid());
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
    client->size = strlen(client->reply);
    client->reply[client->size++] = '\n'; /* replaces the NUL */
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
