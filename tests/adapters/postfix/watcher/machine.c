/* SPDX-License-Identifier: MIT */
/* The machine on which the watcher believes to run. The linker's --wrap puts these functions in the
 * place of its clocks, its child processes and the thread of its slot queue. */
#include <arpa/inet.h>
#include <fcntl.h>
#include <pthread.h>
#include <setjmp.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <time.h>
#include <unistd.h>

#include "shm/segment/layout.h"
#include "tests/adapters/postfix/watcher/day.h"
#include "tools/adapters/lib/tcp_state.h"

/* The runtimes of the sanitizers refer to some of these names, so they cannot be hidden. */
#define WRAP(type, name, ...)                                                                      \
    __attribute__((visibility("default"))) type __wrap_##name(__VA_ARGS__);                        \
    type __wrap_##name(__VA_ARGS__)
#define REAL(type, name, ...) type __real_##name(__VA_ARGS__)

enum { UPTIME_MS = 864000000, COMMAND_PID = 1 << 30 };

int64_t day_ms;

/* ---- clocks ---- */

long long wall_time(int64_t ms) {
    return 1900000000 + ms / 1000;
}

static int64_t read_clock(void) {
    return UPTIME_MS + day_ms;
}

WRAP(int, clock_gettime, clockid_t clock, struct timespec *out) {
    const bool is_wall = clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE;
    out->tv_sec = is_wall ? wall_time(day_ms) : read_clock() / 1000;
    out->tv_nsec = day_ms % 1000 * 1000000;
    return 0;
}

WRAP(time_t, time, time_t *out) {
    NEED(out == NULL);
    return wall_time(day_ms);
}

/* ---- the watcher's looks at the limits ---- */

REAL(bool, scheduler_run, void);
REAL(int, slotshare_explain_for, slotshare *handle, const struct slotshare_connection *to,
     unsigned recipients, struct slotshare_explanation *out);

static bool is_racing;

WRAP(bool, scheduler_run, void) {
    is_racing = plan.has_races;
    const bool remains = __real_scheduler_run();
    is_racing = false;
    return remains;
}

/* The bridge stores more of a quota, or an event expires, between a look and the next call. */
WRAP(int, slotshare_explain_for, slotshare *handle, const struct slotshare_connection *to,
     unsigned recipients, struct slotshare_explanation *out) {
    const int result = __real_slotshare_explain_for(handle, to, recipients, out);
    for (uint32_t i = 0; is_racing && result == SLOTSHARE_OK && i < out->count; i++) {
        struct slotshare_limit *limit = &out->counter[i];
        if (limit->seconds != 0 && limit->would_admit && chance(10)) {
            limit->would_admit = 0;
            limit->retry_ms = 1;
        }
    }
    return result;
}

/* ---- the thread of the slot queue ---- */

/* It holds nothing while it sleeps, so each of its passes can be a call that ends there. */
static struct {
    void *(*run)(void *);
    void *queue;
    jmp_buf asleep;
    struct header *header;
    uint32_t futex_value;
    int64_t wakes_at;
} thread;

WRAP(int, pthread_create, pthread_t *id, const pthread_attr_t *how, void *(*run)(void *),
     void *queue) {
    (void)how;
    NEED(thread.run == NULL);
    *id = pthread_self();
    thread.run = run;
    thread.queue = queue;
    return 0;
}

WRAP(void, queues_sleep, struct header *header, uint32_t value, uint64_t timeout_ms) {
    thread.header = header;
    thread.futex_value = value;
    thread.wakes_at = day_ms + (int64_t)timeout_ms;
    longjmp(thread.asleep, 1);
}

static void run_thread_if_awake(void) {
    if (thread.run == NULL ||
        (day_ms < thread.wakes_at && atomic_load(&thread.header->queues) == thread.futex_value)) {
        return;
    }
    if (setjmp(thread.asleep) == 0) {
        (void)thread.run(thread.queue);
    }
}

/* The rest of the world acts, and time passes, only while the watcher waits. */
static int wait_for_event(int epoll, struct epoll_event *event, int timeout_ms) {
    const int64_t end = day_ms + timeout_ms;
    do {
        run_thread_if_awake();
        day_step();
        if (epoll_wait(epoll, event, 1, 0) == 1) {
            return 1;
        }
        check_quota_usage();
        day_ms += plan.tick_ms;
    } while (day_ms < end);
    return 0;
}

const struct event_clock simulated_clock = {read_clock, wait_for_event};

/* ---- commands ---- */

WRAP(char *, child_run_and_capture_output, const char *const *arguments) {
    if (strcmp(arguments[1], "-Mx") == 0) {
        return strdup("smtp unix - - y - - smtp\n");
    }

    char *text = NULL;
    NEED(asprintf(&text,
                  "slotshare_environment = {SLOTSHARE_PRELOAD=wait=%d,directory=.}\n"
                  "config_directory = .\n"
                  "default_process_limit = %d\n"
                  "minimal_backoff_time = %ds\n"
                  "smtp_destination_recipient_limit = 50\n"
                  "smtp_mx_session_limit = 2\n",
                  plan.wait_s, plan.processes, BACKOFF_MS / 1000) > 0);
    return text;
}

WRAP(pid_t, child_start, const char *const *arguments, int *output) {
    enum { LISTING_BYTES = 1 << 20 };
    NEED(strcmp(arguments[0], "postqueue") == 0);
    if (strcmp(arguments[1], "-i") == 0) {
        postfix_retry(arguments[2]);
        return COMMAND_PID;
    }

    int ends[2];
    NEED(pipe2(ends, O_NONBLOCK) == 0 && fcntl(ends[1], F_SETPIPE_SZ, LISTING_BYTES) > 0);
    FILE *listing = fdopen(ends[1], "w");
    NEED(listing != NULL);
    postfix_list_queue(listing);
    NEED(fclose(listing) == 0);
    *output = ends[0];
    return COMMAND_PID;
}

WRAP(pid_t, waitpid, pid_t pid, int *status, int options) {
    (void)options;
    NEED(pid == COMMAND_PID);
    *status = 0;
    return pid;
}

/* ---- the rest ---- */

/* A keeper acts only after its watcher has been killed. */
WRAP(void, keeper_ensure_running, slotshare *handle) {
    (void)handle;
}

WRAP(int, connection_tcp_state, const struct connection_ends *ends) {
    return wire_state(ntohs(ends->id.idiag_sport));
}

WRAP(void, mail_report_publish, slotshare *handle, struct mail_report *report) {
    (void)handle;
    check_report(report);
    check_reasons(report);
    mail_report_free(report);
}
