/* SPDX-License-Identifier: MIT */
/*
 * Serve HTTP with one loop around poll(): see http_server.h. A connection goes through the states
 * below in their order. In HANDLED, its request belongs to the thread that will respond, which
 * gives it back through a pipe. In all others, it belongs to the server's thread.
 */
#include "bridge/web/http_server.h"

#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <poll.h>
#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/macros.h"
#include "shm/system/clock.h"

enum {
    HEAD_BYTES = 32768, /* a browser also sends the cookies of other services of this host */
    READING_MS = 10000,
    WRITING_MS = 30000,
    CLOSING_MS = 2000,
    TICK_MS = 1000,       /* how late a time limit can be noticed */
    ACCEPT_AGAIN_MS = 50, /* after the process has lacked a descriptor */
};

enum state {
    FREE,
    READING, /* the head of the request */
    HANDLED,
    WRITING,
    CLOSING, /* by the client. A close with unread data would reset it, and lose the response */
};

enum { PIPE_READ_END, PIPE_WRITE_END };

struct http_request {
    struct server *server;
    enum state state;
    int fd;
    int64_t deadline_ms; /* of this state, unless that is HANDLED */
    char *received;      /* HEAD_BYTES */
    size_t received_size;
    struct http_head head;
    char *response; /* NULL in WRITING: out of memory */
    size_t response_size, sent;
};

struct server {
    int listener;
    int answered[2]; /* a pipe with the index of each request that has got its response */
    http_handler *handler;
    void *arg;
    struct http_request request[HTTP_CONNECTIONS_MAX];
};

static void enter_state(struct http_request *request, enum state state, int64_t limit_ms) {
    request->state = state;
    request->deadline_ms = clock_read_ms(CLOCK_MONOTONIC) + limit_ms;
}

static void close_connection(struct http_request *request) {
    (void)close(request->fd);
    free(request->received);
    free(request->response);
    *request = (struct http_request){.state = FREE};
}

static bool should_try_again(ssize_t result) {
    return result < 0 && (errno == EAGAIN || errno == EINTR);
}

/* ---- responses ---- */

static const char *reason_of_status(enum http_status status) {
    switch (status) {
    case HTTP_OK:
        return "OK";
    case HTTP_BAD_REQUEST:
        return "Bad Request";
    case HTTP_NOT_FOUND:
        return "Not Found";
    case HTTP_METHOD_NOT_ALLOWED:
        return "Method Not Allowed";
    case HTTP_UNAVAILABLE:
        return "Service Unavailable";
    case HTTP_INTERNAL_ERROR:
        break;
    }
    return "Internal Server Error";
}

static void make_response(struct http_request *request, enum http_status status,
                          const char *content_type, const char *body, size_t size) {
    FILE *out = open_memstream(&request->response, &request->response_size);
    if (out == NULL) {
        return;
    }

    /* The policy allows only the page's own script and style. */
    fprintf(out,
            "HTTP/1.1 %d %s\r\n"
            "Content-Type: %s\r\n"
            "Content-Length: %zu\r\n"
            "Connection: close\r\n"
            "Allow: GET, HEAD\r\n"
            "Cache-Control: no-store\r\n"
            "X-Content-Type-Options: nosniff\r\n"
            "Content-Security-Policy: default-src 'none'; connect-src 'self'; "
            "style-src 'unsafe-inline'; script-src 'unsafe-inline'; frame-ancestors 'none'\r\n\r\n",
            (int)status, reason_of_status(status), content_type, size);
    if (request->head.method == NULL || strcmp(request->head.method, "HEAD") != 0) {
        (void)fwrite(body, 1, size, out);
    }
    if (fclose(out) != 0) {
        free(request->response);
        request->response = NULL;
    }
}

void http_respond(struct http_request *request, enum http_status status, const char *content_type,
                  const char *body, size_t size) {
    const struct server *server = request->server;
    const size_t index = (size_t)(request - server->request);

    /* The pipe has room for all requests. */
    make_response(request, status, content_type, body, size);
    (void)!write(server->answered[PIPE_WRITE_END], &index, sizeof index);
}

const struct http_head *http_request_head(const struct http_request *request) {
    return &request->head;
}

static void refuse(struct http_request *request, enum http_status status, const char *text) {
    make_response(request, status, HTTP_PLAIN_TEXT, text, strlen(text));
    enter_state(request, WRITING, WRITING_MS);
}

/* ---- the states of a connection ---- */

static void read_head(struct http_request *request) {
    const ssize_t size = recv(request->fd, request->received + request->received_size,
                              HEAD_BYTES - 1 - request->received_size, 0);
    if (size <= 0) {
        if (!should_try_again(size)) {
            close_connection(request);
        }
        return;
    }

    request->received_size += (size_t)size;
    request->received[request->received_size] = '\0';
    const enum http_parse_result result = http_head_parse(request->received, &request->head);
    if (result == HTTP_HEAD_PARTIAL && request->received_size < HEAD_BYTES - 1) {
        return;
    }

    if (result != HTTP_HEAD_COMPLETE) {
        refuse(request, HTTP_BAD_REQUEST, "this is no HTTP request, or it is too long\n");
    } else if (strcmp(request->head.method, "GET") != 0 &&
               strcmp(request->head.method, "HEAD") != 0) {
        refuse(request, HTTP_METHOD_NOT_ALLOWED, "this page changes nothing\n");
    } else {
        request->state = HANDLED;
        request->server->handler(request, request->server->arg);
    }
}

static void write_response(struct http_request *request) {
    if (request->response == NULL) {
        close_connection(request);
        return;
    }

    const ssize_t size = send(request->fd, request->response + request->sent,
                              request->response_size - request->sent, MSG_NOSIGNAL);
    if (size < 0) {
        if (!should_try_again(size)) {
            close_connection(request);
        }
        return;
    }

    request->sent += (size_t)size;
    if (request->sent == request->response_size) {
        (void)shutdown(request->fd, SHUT_WR);
        enter_state(request, CLOSING, CLOSING_MS);
    }
}

static void discard_input(struct http_request *request) {
    const ssize_t size = recv(request->fd, request->received, HEAD_BYTES, 0);
    if (size <= 0 && !should_try_again(size)) {
        close_connection(request);
    }
}

/* Return a free place, if necessary after ending a connection. NULL: all are HANDLED */
static struct http_request *make_room(struct server *server) {
    struct http_request *first = NULL;

    for (size_t i = 0; i < HTTP_CONNECTIONS_MAX; i++) {
        struct http_request *request = &server->request[i];
        if (request->state == FREE) {
            return request;
        }
        if (request->state != HANDLED &&
            (first == NULL || request->deadline_ms < first->deadline_ms)) {
            first = request;
        }
    }

    if (first != NULL && first->state == READING) {
        refuse(first, HTTP_UNAVAILABLE, "the page has too many connections\n");
        write_response(first);
    }
    if (first != NULL && first->state != FREE) {
        close_connection(first);
    }
    return first;
}

static void accept_connection(struct server *server) {
    const int fd = accept4(server->listener, NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC);
    if (fd < 0) {
        (void)poll(NULL, 0, should_try_again(fd) || errno == ECONNABORTED ? 0 : ACCEPT_AGAIN_MS);
        return;
    }

    struct http_request *request = make_room(server);
    char *received = request != NULL ? malloc(HEAD_BYTES) : NULL;
    if (received == NULL) {
        (void)close(fd);
        return;
    }
    *request = (struct http_request){.server = server, .fd = fd, .received = received};
    enter_state(request, READING, READING_MS);
}

/* ---- the loop ---- */

static void advance(struct http_request *request, bool is_ready, int64_t now_ms) {
    if (!is_ready && now_ms < request->deadline_ms) {
        return;
    }

    if (now_ms >= request->deadline_ms) {
        close_connection(request);
    } else if (request->state == READING) {
        read_head(request);
    } else if (request->state == WRITING) {
        write_response(request);
    } else {
        discard_input(request);
    }
}

static void serve_once(struct server *server) {
    enum { LISTENER, ANSWERED, FIRST_CONNECTION };
    struct pollfd fds[FIRST_CONNECTION + HTTP_CONNECTIONS_MAX] = {
        [LISTENER] = {.fd = server->listener, .events = POLLIN},
        [ANSWERED] = {.fd = server->answered[PIPE_READ_END], .events = POLLIN}};
    struct http_request *watched[ARRAY_SIZE(fds)];
    nfds_t count = FIRST_CONNECTION;

    for (size_t i = 0; i < HTTP_CONNECTIONS_MAX; i++) {
        struct http_request *request = &server->request[i];
        if (request->state != FREE && request->state != HANDLED) {
            watched[count] = request;
            fds[count].fd = request->fd;
            fds[count++].events = request->state == WRITING ? POLLOUT : POLLIN;
        }
    }
    (void)poll(fds, count, count > FIRST_CONNECTION ? TICK_MS : -1);

    const int64_t now_ms = clock_read_ms(CLOCK_MONOTONIC);
    for (nfds_t i = FIRST_CONNECTION; i < count; i++) {
        advance(watched[i], fds[i].revents != 0, now_ms);
    }

    size_t index;
    while (read(server->answered[PIPE_READ_END], &index, sizeof index) == (ssize_t)sizeof index) {
        enter_state(&server->request[index], WRITING, WRITING_MS);
    }
    if (fds[LISTENER].revents != 0) {
        accept_connection(server);
    }
}

_Noreturn static void *serve(void *server) {
    for (;;) {
        serve_once(server);
    }
}

/* ---- start ---- */

/* Of a name's addresses, take one of a family that this host has. @return as getaddrinfo() */
static int resolve_address(const char *address, struct addrinfo **out) {
    const char *port = strrchr(address, ':');
    const int brackets = *address == '[' ? 1 : 0;
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICHOST};
    char host[NI_MAXHOST];

    if (port == NULL) {
        return EAI_SERVICE;
    }
    (void)snprintf(host, sizeof host, "%.*s", (int)(port - address) - (2 * brackets),
                   address + brackets);
    if (getaddrinfo(host, port + 1, &hints, out) == 0) {
        return 0;
    }

    hints.ai_flags = AI_ADDRCONFIG;
    return getaddrinfo(host, port + 1, &hints, out);
}

/* @return -1 and errno: it has failed */
static int listen_on(const struct addrinfo *address) {
    const int fd = socket(address->ai_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (fd < 0) {
        return -1;
    }

    (void)setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &(int){1}, sizeof(int));
    if (bind(fd, address->ai_addr, address->ai_addrlen) != 0 || listen(fd, SOMAXCONN) != 0) {
        const int error = errno;
        (void)close(fd);
        errno = error;
        return -1;
    }
    return fd;
}

static bool start_thread(int listener, http_handler *handler, void *arg) {
    struct server *server = calloc(1, sizeof *server);
    pthread_t thread;

    if (server == NULL || pipe2(server->answered, O_NONBLOCK | O_CLOEXEC) != 0) {
        free(server);
        return false;
    }

    server->listener = listener;
    server->handler = handler;
    server->arg = arg;
    if (pthread_create(&thread, NULL, serve, server) != 0) {
        (void)close(server->answered[PIPE_READ_END]);
        (void)close(server->answered[PIPE_WRITE_END]);
        free(server);
        return false;
    }
    (void)pthread_detach(thread);
    return true;
}

const char *http_server_start(const char *address, http_handler *handler, void *arg) {
    struct addrinfo *found = NULL;
    const int result = resolve_address(address, &found);
    if (result != 0) {
        return gai_strerror(result);
    }

    const int listener = listen_on(found);
    const int error = errno;
    freeaddrinfo(found);
    if (listener < 0) {
        return strerror(error);
    }

    if (!start_thread(listener, handler, arg)) {
        (void)close(listener);
        return "out of memory, descriptors or threads";
    }
    return NULL;
}
