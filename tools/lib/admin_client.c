/* SPDX-License-Identifier: MIT */
#include "tools/lib/admin_client.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <sys/un.h>
#include <unistd.h>

#include "shm/monitor/status_file.h"
#include "shm/util/text.h"

enum { VERSION = 1, ANSWER_MAX = 4 * 1024 * 1024 };

void bridge_socket_path(char out[BRIDGE_PATH_MAX], const char *name, const char *directory) {
    if (directory == NULL || *directory == '\0') {
        directory = getenv("SLOTSHARE_DIR");
    }
    if (directory == NULL || *directory == '\0') {
        directory = "/run/slotshare";
    }
    int length = snprintf(out, BRIDGE_PATH_MAX, "%s/%s.admin", directory,
                          name != NULL && *name != '\0' ? name : "slotshare");
    if (length < 0 || length >= BRIDGE_PATH_MAX) {
        out[0] = '\0';
    }
}

/* The connection to a bridge. */
struct stream {
    int fd;
    size_t received;
    int error; /* an errno, if the connection has failed */
};

/* Connect. No later step waits longer than the time-out either. @return false: errno says why */
static bool connect_to_admin_socket(struct stream *stream, const char *path, int timeout_ms) {
    const struct timeval patience = {.tv_sec = timeout_ms / 1000,
                                     .tv_usec = (timeout_ms % 1000) * 1000L};
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    (void)snprintf(address.sun_path, sizeof address.sun_path, "%s", path);
    stream->fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    return stream->fd >= 0 &&
           setsockopt(stream->fd, SOL_SOCKET, SO_SNDTIMEO, &patience, sizeof patience) == 0 &&
           setsockopt(stream->fd, SOL_SOCKET, SO_RCVTIMEO, &patience, sizeof patience) == 0 &&
           connect(stream->fd, (const struct sockaddr *)&address, sizeof address) == 0;
}

/* Send a part of the question, for jansson. */
static int send_json_chunk(const char *bytes, size_t size, void *arg) {
    const struct stream *stream = arg;
    return send(stream->fd, bytes, size, MSG_NOSIGNAL) == (ssize_t)size ? 0 : -1;
}

/* Receive a part of the answer, for jansson. */
static size_t receive_json_chunk(void *buffer, size_t size, void *arg) {
    struct stream *stream = arg;
    ssize_t got;
    do {
        got = recv(stream->fd, buffer, size, 0);
    } while (got < 0 && errno == EINTR);
    stream->received += got > 0 ? (size_t)got : 0;
    if (got <= 0 || stream->received > ANSWER_MAX) {
        stream->error = got < 0 ? errno : got == 0 ? ECONNRESET : EMSGSIZE;
        return (size_t)-1;
    }
    return (size_t)got;
}

/* @return NULL: no valid answer, or stream->error says why there is none */
static json_t *send_request_and_receive(struct stream *stream, const char *path, json_t *question,
                                        int timeout_ms) {
    json_t *answer = NULL;
    errno = ENOMEM; /* jansson sets none */
    if (connect_to_admin_socket(stream, path, timeout_ms) &&
        json_dump_callback(question, send_json_chunk, stream, JSON_COMPACT) == 0 &&
        send_json_chunk("\n", 1, stream) == 0) {
        answer = json_load_callback(receive_json_chunk, stream,
                                    JSON_REJECT_DUPLICATES | JSON_DISABLE_EOF_CHECK, NULL);
    } else {
        stream->error = errno;
    }
    (void)close(stream->fd);
    return answer;
}

static void explain_connection_error(char *error, size_t size, const char *path, int why) {
    const char *hint =
        "the bridge that made it is not running: start slotshare-bridge; if it runs, its log says "
        "what it waits for";
    json_t *status_file = status_file_read(path);
    const json_t *first = json_array_get(json_object_get(status_file, "trouble"), 0);
    const bool waits = strcmp(field_text(first, "kind"), "start-waits") == 0;
    (void)snprintf(error, size, "slotshare-bridge waits to start: %s", field_text(first, "cost"));
    json_decref(status_file);
    if (waits) {
        text_make_printable(error);
        return;
    }
    if (why == ENOENT) {
        hint = "slotshare-bridge is not running, or uses another --name or --directory";
    } else if (why == EACCES || why == EPERM) {
        hint = "run this with sudo";
    } else if (why == EAGAIN || why == ECONNRESET) {
        hint = "the bridge hangs, or is very busy; see its log";
    }
    (void)snprintf(error, size, "%s: %s (%s)", path, hint,
                   strerror(why == EAGAIN ? ETIMEDOUT : why));
}

enum bridge_result bridge_ask(const char *path, json_t *question, int timeout_ms, json_t **answer,
                              char *error, size_t error_size) {
    struct stream stream = {0};
    (void)json_object_set_new(question, "slotshare", json_integer(VERSION));
    *answer = send_request_and_receive(&stream, path, question, timeout_ms);
    json_decref(question);
    if (field_number(*answer, "slotshare") == VERSION) {
        return field_is_true(*answer, "ok") ? BRIDGE_ANSWERED : BRIDGE_REFUSED;
    }
    if (stream.error != 0) {
        explain_connection_error(error, error_size, path, stream.error);
    } else {
        (void)snprintf(error, error_size,
                       "%s: the answer is of another version: use the programs that belong to "
                       "this slotshare-bridge",
                       path);
    }
    json_decref(*answer);
    *answer = NULL;
    return BRIDGE_SILENT;
}

json_t *bridge_ask_quietly(const char *path, json_t *question) {
    char ignored[1];
    json_t *answer = NULL;
    (void)bridge_ask(path, question, BRIDGE_ANSWER_MS, &answer, ignored, sizeof ignored);
    return answer;
}
