/* SPDX-License-Identifier: MIT */
/* Query the mail server within a time limit: see server_query.h. */
#include "tools/slotshare/server_query.h"

#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "base/time_units.h"
#include "shm/system/clock.h"
#include "tools/slotshare/subprocess.h"

static int64_t patience_left_ms = (int64_t)SERVER_QUERY_PATIENCE_S * MS_PER_S;
static bool has_given_up;

void server_query_give_up(void) {
    has_given_up = true;
}

bool server_query_has_given_up(void) {
    return has_given_up;
}

struct query {
    const char *const *arguments;
    const char *input;
};

/* In the child. The input is a file in memory, because a pipe could fill while nobody reads the
 * output. */
static int run_query(const void *data) {
    const struct query *query = data;
    const size_t length = strlen(query->input);

    const int input = memfd_create("query", MFD_CLOEXEC);
    if (input < 0 || pwrite(input, query->input, length, 0) != (ssize_t)length) {
        return EXIT_FAILURE;
    }
    return subprocess_exec(query->arguments, input);
}

/* @return false: the end has not come by the deadline */
static bool copy_to_end(int fd, FILE *out, int64_t deadline) {
    char block[BUFSIZ];

    for (;;) {
        struct pollfd readable = {.fd = fd, .events = POLLIN};
        const int64_t left_ms = deadline - clock_ms();
        const int ready = left_ms > 0 ? poll(&readable, 1, (int)left_ms) : 0;
        if (ready < 0 && errno == EINTR) {
            continue;
        }
        if (ready <= 0) {
            return false;
        }

        const ssize_t length = read(fd, block, sizeof block);
        if (length <= 0) {
            return true;
        }
        (void)fwrite(block, 1, (size_t)length, out);
    }
}

/* @return false: it has failed, or has not ended in time */
static bool read_answer(const struct query *query, FILE *answer) {
    const int64_t deadline = clock_ms() + patience_left_ms;
    pid_t child;

    FILE *output = subprocess_fork(run_query, query, &child);
    if (output == NULL) {
        return false;
    }
    if (copy_to_end(fileno(output), answer, deadline)) {
        patience_left_ms = deadline - clock_ms();
        return subprocess_close(output, child);
    }

    /* Do not wait for its end, because a program that hangs in the kernel outlives the signal. */
    (void)kill(child, SIGKILL);
    (void)fclose(output);
    server_query_give_up();
    fprintf(stderr,
            "warning: '%s %s' has not answered within %d s, so this answer lacks the mail "
            "server's routes. Test its tables and the DNS.\n",
            query->arguments[0], query->arguments[1], SERVER_QUERY_PATIENCE_S);
    return false;
}

char *server_query(const char *const *arguments, const char *input, bool *has_succeeded) {
    char *text = NULL;
    size_t size;
    bool is_answered = false;

    FILE *answer = has_given_up ? NULL : open_memstream(&text, &size);
    if (answer != NULL) {
        is_answered = read_answer(&(struct query){arguments, input}, answer);
        if (fclose(answer) != 0 || has_given_up) {
            free(text);
            text = NULL;
        }
    }

    if (has_succeeded != NULL) {
        *has_succeeded = is_answered && text != NULL;
    }
    return text;
}
