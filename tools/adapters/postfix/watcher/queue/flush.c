/* SPDX-License-Identifier: MIT */
/* Make Postfix retry a message, by a request on the socket of flush(8), or else with the
 * command `postqueue -i`. The socket is cheaper, but only the command checks that this user may
 * flush. So a command that succeeds allows the socket for a few seconds, and a failure on the
 * socket is repeated by a command.
 *
 * The request and the answer are pairs of a name and a value, each of which ends with a NUL:
 *   request\0send_file\0queue_id\0ID\0\0 */
#include "tools/adapters/postfix/watcher/queue/flush.h"

#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/un.h>

#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/base/child.h"
#include "tools/adapters/postfix/watcher/base/problems.h"
#include "tools/adapters/postfix/watcher/base/request.h"

enum {
    FLUSHES_MAX = 32,   /* Postfix can start a process of flush(8) for each */
    COMMANDS_MAX = 8,   /* at a time, except that fall_back_to_command() does not check this */
    ALLOWED_MS = 10000, /* a command that succeeds permits the use of the socket for so long */
    RENEW_MS = 2000,    /* so long before the permission ends, one command renews it */
    ANSWER_MS = 5000,   /* the time that flush(8) has for its answer */
    AVOIDED_MS = 60000  /* after a failure, the socket is not used for so long */
};

enum {
    REQUEST_BYTES = 64, /* room for a request without its queue ID */
    ANSWER_BYTES = 256
};

enum flush_state { FLUSH_FREE, FLUSH_BY_SOCKET, FLUSH_BY_COMMAND };

/* A request that is under way. */
struct flush {
    struct event_source source; /* first, so that read_answer() can cast it */
    enum flush_state state;
    char queue_id[QUEUE_ID_BYTES];
    int fd;
    int64_t deadline; /* for the answer on `fd` */
    pid_t command;    /* -1: it could not be started */
};

static struct flush flushes[FLUSHES_MAX];
static unsigned command_count;               /* the flushes in the state FLUSH_BY_COMMAND */
static int64_t allowed_until, avoided_until; /* the use of the socket */

/* ---- the command ---- */

static void start_command(struct flush *flush) {
    flush->state = FLUSH_BY_COMMAND;
    flush->command = child_start((const char *const[]){"postqueue", "-i", flush->queue_id, NULL},
                                 /* output = */ NULL);
    command_count++;
}

/* If the command has ended, free its entry, and renew or withdraw the permission for the
 * socket. */
static void collect_command(struct flush *flush) {
    bool succeeded = false;
    if (flush->command > 0 && !child_collect_if_ended(flush->command, &succeeded)) {
        return;
    }

    flush->state = FLUSH_FREE;
    command_count--;
    if (succeeded) {
        allowed_until = now + ALLOWED_MS;
        problem_clear(PROBLEM_RETRY);
    } else {
        allowed_until = 0;
        problem_set(PROBLEM_RETRY,
                    "'postqueue -i' fails for the user slotshare (%s), so mail that it has "
                    "deferred waits for Postfix's next retry; if that user is not allowed, "
                    "add it to authorized_flush_users",
                    child_last_error());
    }
}

/* ---- the socket ---- */

static void fall_back_to_command(struct flush *flush) {
    events_close(&flush->fd);
    avoided_until = now + AVOIDED_MS;
    start_command(flush);
}

/* flush(8) closes the connection after its answer. Since Postfix 3.6, the name of its protocol
 * comes before that. */
static void read_answer(struct event_source *source) {
    static const char success[] = "status\0"
                                  "0\0";
    struct flush *flush = (struct flush *)source;
    char answer[ANSWER_BYTES];

    const ssize_t size = recv(flush->fd, answer, sizeof answer, 0);
    if (size <= 0 || memmem(answer, (size_t)size, success, sizeof success) == NULL) {
        fall_back_to_command(flush);
        return;
    }

    events_close(&flush->fd);
    flush->state = FLUSH_FREE;
}

static void send_request(struct flush *flush) {
    static const struct sockaddr_un address = {.sun_family = AF_UNIX, .sun_path = "public/flush"};
    char request[REQUEST_BYTES + QUEUE_ID_BYTES];

    /* The NUL that snprintf() adds is sent too, and ends the request. */
    const int size = 1 + snprintf(request, sizeof request, "request%csend_file%cqueue_id%c%s%c",
                                  '\0', '\0', '\0', flush->queue_id, '\0');

    flush->state = FLUSH_BY_SOCKET;
    flush->source.handle = read_answer;
    flush->deadline = now + ANSWER_MS;
    flush->fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);

    if (connect(flush->fd, (const struct sockaddr *)&address, sizeof address) != 0 ||
        send(flush->fd, request, (size_t)size, MSG_NOSIGNAL) != size ||
        !events_add(flush->fd, EPOLLRDHUP, &flush->source)) {
        fall_back_to_command(flush);
    }
}

/* ---- the choice ---- */

/* May the next request use the socket? Shortly before the permission ends, one request uses the
 * command instead, to renew it. */
static bool uses_socket(void) {
    const int64_t margin_ms = command_count == 0 ? RENEW_MS : 0;
    return now >= avoided_until && now + margin_ms < allowed_until;
}

static struct flush *find_free_flush(void) {
    for (size_t i = 0; i < FLUSHES_MAX; i++) {
        if (flushes[i].state == FLUSH_FREE) {
            return &flushes[i];
        }
    }
    return NULL;
}

bool flush_has_room(void) {
    return find_free_flush() != NULL && (uses_socket() || command_count < COMMANDS_MAX);
}

void flush_message(const char *queue_id) {
    struct flush *flush = find_free_flush();
    if (flush == NULL) {
        return;
    }

    (void)snprintf(flush->queue_id, sizeof flush->queue_id, "%s", queue_id);
    if (uses_socket()) {
        send_request(flush);
    } else {
        start_command(flush);
    }
}

void flush_tick(void) {
    for (struct flush *flush = flushes; flush < flushes + FLUSHES_MAX; flush++) {
        if (flush->state == FLUSH_BY_COMMAND) {
            collect_command(flush);
        } else if (flush->state == FLUSH_BY_SOCKET && now >= flush->deadline) {
            read_answer(&flush->source);
        }
    }
}
