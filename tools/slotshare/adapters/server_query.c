/* SPDX-License-Identifier: MIT */
/* Query the mail server within a time limit: see server_query.h. */
#include "tools/slotshare/adapters/server_query.h"

#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <unistd.h>

#include "base/macros.h"
#include "base/time_units.h"
#include "shm/system/clock.h"
#include "tools/slotshare/base/subprocess.h"

enum {
    ENDING_MS = 100, /* of the patience, for killing a child */
    START_MS = 120 * MS_PER_S
};

static int64_t patience_left_ms = (int64_t)SERVER_QUERY_PATIENCE_S * MS_PER_S - ENDING_MS;

bool server_query_has_given_up(void) {
    return patience_left_ms <= 0;
}

struct call {
    int (*run)(const void *data);
    const void *data;
};

static int run_in_own_group(const void *data) {
    const struct call *call = data;

    (void)setpgid(0, 0);
    return call->run(call->data);
}

struct source {
    int fd;
    int64_t deadline;
    bool is_late;
};

/* For json_load_callback(). @return 0: the end, or the deadline */
static size_t read_in_time(void *block, size_t size, void *data) {
    struct source *source = data;
    struct pollfd readable = {.fd = source->fd, .events = POLLIN};
    int ready;

    do {
        const int64_t left_ms = source->deadline - clock_ms();
        ready = left_ms > 0 ? poll(&readable, 1, (int)left_ms) : 0;
    } while (ready < 0 && errno == EINTR);

    source->is_late = ready <= 0;
    const ssize_t length = source->is_late ? 0 : read(source->fd, block, size);
    return length > 0 ? (size_t)length : 0;
}

json_t *server_query(const char *who, int (*run)(const void *data), const void *data) {
    pid_t child;
    if (server_query_has_given_up()) {
        return NULL;
    }

    FILE *output = subprocess_fork(run_in_own_group, &(struct call){run, data}, &child);
    if (output == NULL) {
        return NULL;
    }

    (void)poll(&(struct pollfd){.fd = fileno(output), .events = POLLIN}, 1, START_MS);
    struct source source = {.fd = fileno(output), .deadline = clock_ms() + patience_left_ms};
    json_t *answer = json_load_callback(read_in_time, &source, JSON_DECODE_ANY, NULL);

    if (!source.is_late) {
        const int64_t left_ms = source.deadline - clock_ms();
        patience_left_ms = MAX(left_ms, 1);
        (void)subprocess_close(output, child);
        return answer;
    }

    /* Do not wait for its end, because a program that hangs in the kernel outlives the signal. */
    (void)kill(-child, SIGKILL);
    (void)fclose(output);
    patience_left_ms = 0;
    fprintf(
        stderr,
        "warning: %s has not answered within %d s, so this answer lacks what only the mail server "
        "knows. Test its tables and the DNS.\n",
        who, SERVER_QUERY_PATIENCE_S);
    return answer;
}

json_t *server_query_program(const char *who, const char *const *arguments,
                             const json_t *question) {
    return server_query(who, subprocess_exec, &(struct subprocess_program){arguments, question});
}
