/* SPDX-License-Identifier: MIT */
/* The client of the bridge's admin socket, with which commands ask the bridge of this host.
 *
 * Each connection carries one question and one answer, both as a JSON object. The question ends
 * with a newline. In both, the member "slotshare" is the version of the protocol:
 *
 *     {"command":"status","slotshare":1}
 *     {"slotshare":1,"ok":true,...}
 *
 * If no answer comes, the error message says what the operator can do about that. */
#include "shm/monitor/admin_client.h"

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

enum { PROTOCOL_VERSION = 1, ANSWER_BYTES_MAX = 4 * 1024 * 1024 };

/* What a callback of json_load_callback() returns after a failure. */
#define RECEIVE_FAILED ((size_t)-1)

void bridge_socket_path(char out[BRIDGE_PATH_MAX], const char *name, const char *directory) {
    if (directory == NULL || *directory == '\0') {
        directory = getenv("SLOTSHARE_DIR");
    }
    if (directory == NULL || *directory == '\0') {
        directory = "/run/slotshare";
    }
    if (name == NULL || *name == '\0') {
        name = "slotshare";
    }

    const int length = snprintf(out, BRIDGE_PATH_MAX, "%s/%s.admin", directory, name);
    if (length < 0 || length >= BRIDGE_PATH_MAX) {
        out[0] = '\0';
    }
}

/* The connection to a bridge. */
struct stream {
    int fd;
    size_t received; /* the bytes of the answer so far */
    int error;       /* an errno, if the connection has failed */
};

/* Connect. No later step waits longer than the time-out either. @return false: errno says why */
static bool connect_to_admin_socket(struct stream *stream, const char *path, int timeout_ms) {
    const struct timeval timeout = {.tv_sec = timeout_ms / 1000,
                                    .tv_usec = (timeout_ms % 1000) * 1000L};
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    (void)snprintf(address.sun_path, sizeof address.sun_path, "%s", path);

    stream->fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (stream->fd < 0) {
        return false;
    }
    if (setsockopt(stream->fd, SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof timeout) != 0 ||
        setsockopt(stream->fd, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout) != 0) {
        return false;
    }
    return connect(stream->fd, (const struct sockaddr *)&address, sizeof address) == 0;
}

/* Callback of jansson: send a part of the question. @return 0, or -1 after a failure */
static int send_json_chunk(const char *bytes, size_t size, void *arg) {
    const struct stream *stream = arg;
    return send(stream->fd, bytes, size, MSG_NOSIGNAL) == (ssize_t)size ? 0 : -1;
}

/* Return the errno that says why an answer is incomplete.
 * @param count  the last result of recv(), which is positive if the answer is too long */
static int why_receiving_ended(ssize_t count) {
    if (count < 0) {
        return errno;
    }
    return count == 0 ? ECONNRESET : EMSGSIZE;
}

/* Callback of jansson: receive a part of the answer.
 * @return the number of bytes; or RECEIVE_FAILED, and stream->error says why */
static size_t receive_json_chunk(void *buffer, size_t size, void *arg) {
    struct stream *stream = arg;
    ssize_t count;
    do {
        count = recv(stream->fd, buffer, size, 0);
    } while (count < 0 && errno == EINTR);

    if (count > 0) {
        stream->received += (size_t)count;
    }
    if (count <= 0 || stream->received > ANSWER_BYTES_MAX) {
        stream->error = why_receiving_ended(count);
        return RECEIVE_FAILED;
    }
    return (size_t)count;
}

static bool send_question(struct stream *stream, const json_t *question) {
    return json_dump_callback(question, send_json_chunk, stream, JSON_COMPACT) == 0 &&
           send_json_chunk("\n", 1, stream) == 0;
}

/* Connect, send the question, receive the answer, and close the connection.
 * @return NULL: stream->error says why; if that is 0, the answer was no JSON */
static json_t *exchange(struct stream *stream, const char *path, json_t *question, int timeout_ms) {
    json_t *answer = NULL;

    errno = ENOMEM; /* in case jansson fails, which sets no errno */
    if (connect_to_admin_socket(stream, path, timeout_ms) && send_question(stream, question)) {
        answer = json_load_callback(receive_json_chunk, stream,
                                    JSON_REJECT_DUPLICATES | JSON_DISABLE_EOF_CHECK, NULL);
    } else {
        stream->error = errno;
    }

    (void)close(stream->fd);
    return answer;
}

static const char *hint_for_errno(int error_number) {
    if (error_number == ENOENT) {
        return "slotshare-bridge is not running, or uses another --name or --directory";
    }
    if (error_number == EACCES || error_number == EPERM) {
        return "run this with sudo";
    }
    if (error_number == EAGAIN || error_number == ECONNRESET) {
        return "the bridge hangs, or is very busy; see its log";
    }
    return "the bridge that made it is not running: start slotshare-bridge; if it runs, its log "
           "says "
           "what it waits for";
}

/* Write one line that says why the bridge at `path` has not answered, and what to do. */
static void explain_connection_error(char *error, size_t size, const char *path, int error_number) {
    /* A bridge that waits to start does not answer, but its status file says what it waits for. */
    json_t *status_file = status_file_read(path);
    const json_t *problem = json_array_get(json_object_get(status_file, "trouble"), 0);
    const bool waits_to_start = strcmp(field_text(problem, "kind"), "start-waits") == 0;
    (void)snprintf(error, size, "slotshare-bridge waits to start: %s", field_text(problem, "cost"));
    json_decref(status_file);
    if (waits_to_start) {
        text_make_printable(error);
        return;
    }

    /* A socket reports its time-out as EAGAIN. */
    const int shown_number = error_number == EAGAIN ? ETIMEDOUT : error_number;
    (void)snprintf(error, size, "%s: %s (%s)", path, hint_for_errno(error_number),
                   strerror(shown_number));
}

enum bridge_result bridge_ask(const char *path, json_t *question, int timeout_ms, json_t **answer,
                              char *error, size_t error_size) {
    struct stream stream = {0};
    (void)json_object_set_new(question, "slotshare", json_integer(PROTOCOL_VERSION));
    *answer = exchange(&stream, path, question, timeout_ms);
    json_decref(question);

    if (field_number(*answer, "slotshare") == PROTOCOL_VERSION) {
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
