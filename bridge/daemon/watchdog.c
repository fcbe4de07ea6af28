/* SPDX-License-Identifier: MIT */
/*
 * Two independent guards against a bridge that hangs.
 *
 * systemd's watchdog expects regular keep-alive messages. The main loop sends them at the interval
 * that this file computes. While the start has to wait, there is no main loop yet, and the
 * *keep-alive thread* sends them.
 *
 * The bridge's own *watchdog thread* wakes once in each tick, and checks whether the main loop has
 * counted another iteration (`turns`). After too many ticks without one, it logs the step in which
 * the loop hangs, and aborts the process.
 */
#include "bridge/daemon/watchdog.h"

#include <errno.h>
#include <poll.h>
#include <pthread.h>
#include <stddef.h>
#include <stdlib.h>
#include <unistd.h>

#include "base/time_units.h"

/* ---- the service manager ---- */

uint64_t watchdog_keepalive_interval_ms(void) {
    const char *pid = getenv("WATCHDOG_PID");
    const char *usec = getenv("WATCHDOG_USEC");

    if (usec == NULL || (pid != NULL && strtol(pid, NULL, 10) != getpid())) {
        return 0;
    }

    const uint64_t timeout_us = strtoull(usec, NULL, 10);
    if (timeout_us == 0) {
        return 0;
    }

    /* Use half of the time-out, but at least one millisecond. */
    enum { KEEPALIVES_PER_TIMEOUT = 2, SHORT_TIMEOUT_US = 4 * US_PER_MS };
    if (timeout_us < SHORT_TIMEOUT_US) {
        return 1;
    }
    return timeout_us / ((uint64_t)KEEPALIVES_PER_TIMEOUT * US_PER_MS);
}

sigset_t watchdog_termination_signals_with(int extra_signal) {
    sigset_t signals;

    sigemptyset(&signals);
    sigaddset(&signals, SIGTERM);
    sigaddset(&signals, SIGINT);
    sigaddset(&signals, extra_signal);
    return signals;
}

/* Send keep-alive messages until a signal arrives. SIGRTMIN ends this thread, and the others end
 * the process. */
static void *run_keepalive_thread(void *arg) {
    const sigset_t signals = watchdog_termination_signals_with(SIGRTMIN);
    const uint64_t interval_ms = watchdog_keepalive_interval_ms();

    /* If systemd does not watch this process, only wait for a signal. */
    const struct timespec interval = {.tv_sec = interval_ms > 0 ? (time_t)(interval_ms / MS_PER_S)
                                                                : INT32_MAX,
                                      .tv_nsec = (long)(interval_ms % MS_PER_S) * NS_PER_MS};
    int signal;

    while ((signal = sigtimedwait(&signals, NULL, &interval)) < 0) {
        notify_systemd("WATCHDOG=1");
    }
    if (signal != SIGRTMIN) {
        notify_systemd("STOPPING=1");
        _exit(0); /* no share is held yet, so there is nothing to hand back */
    }
    return arg;
}

int watchdog_start_keepalive_thread(pthread_t *thread) {
    const sigset_t signals = watchdog_termination_signals_with(SIGRTMIN);
    (void)pthread_sigmask(SIG_BLOCK, &signals, NULL);
    return pthread_create(thread, NULL, run_keepalive_thread, NULL);
}

void watchdog_stop_keepalive_thread(pthread_t thread) {
    (void)pthread_kill(thread, SIGRTMIN);
    (void)pthread_join(thread, NULL);
}

/* ---- the watchdog ---- */

enum { ABORT_DELAY_S = 2 }; /* abort after this time, even if the last line cannot be logged */

/* Use a log of its own, because the other one belongs to the main loop. */
static void log_before_abort(const struct watchdog *dog, bool to_syslog) {
    const struct log log = {.fd = dog->fd, .to_syslog = to_syslog, .level = LOG_LEVEL_ERROR};
    const char *step = atomic_load_explicit(&dog->step, memory_order_relaxed);

    log_event(
        &log, LOG_LEVEL_ERROR, "main_loop_hangs", "step", step != NULL ? step : "start", "seconds",
        log_format_uint((uint64_t)dog->ticks_max * dog->tick_ms / MS_PER_S).text, "note",
        "the main loop has not made a turn in this time: ending by SIGABRT, to be restarted", NULL);
}

/* Log to standard error first, because syslog(3) can block. The timer then ends the process. */
static _Noreturn void abort_hung_process(const struct watchdog *dog) {
    const struct itimerspec delay = {.it_value = {.tv_sec = ABORT_DELAY_S}};

    (void)timer_settime(dog->timer, 0, &delay, NULL);
    log_before_abort(dog, /* to_syslog = */ false);
    if (atomic_load_explicit(&dog->to_syslog, memory_order_relaxed)) {
        log_before_abort(dog, /* to_syslog = */ true);
    }
    abort();
}

bool watchdog_tick(struct watchdog *dog) {
    const uint64_t turns = atomic_load_explicit(&dog->turns, memory_order_relaxed);

    atomic_fetch_add_explicit(&dog->ticks, 1, memory_order_relaxed);
    dog->quiet = turns == dog->turns_seen ? dog->quiet + 1 : 0;
    dog->turns_seen = turns;
    return dog->quiet >= dog->ticks_max;
}

static void *run_watchdog_thread(void *arg) {
    struct watchdog *dog = arg;

    do {
        (void)poll(NULL, 0, (int)dog->tick_ms);
    } while (!watchdog_tick(dog));
    abort_hung_process(dog);
}

int watchdog_start(struct watchdog *dog, uint32_t ticks_max, uint32_t tick_ms, int fd) {
    struct sigevent abort_event = {.sigev_notify = SIGEV_SIGNAL, .sigev_signo = SIGABRT};
    pthread_t thread;

    dog->ticks_max = ticks_max;
    dog->tick_ms = tick_ms;
    dog->fd = fd;
    if (timer_create(CLOCK_MONOTONIC, &abort_event, &dog->timer) != 0) {
        return errno;
    }

    const int code = pthread_create(&thread, NULL, run_watchdog_thread, dog);
    if (code != 0) {
        return code;
    }
    return pthread_detach(thread);
}

void watchdog_note_iteration(struct watchdog *dog, const struct log *log) {
    atomic_store_explicit(&dog->to_syslog, log->to_syslog, memory_order_relaxed);
    atomic_fetch_add_explicit(&dog->turns, 1, memory_order_relaxed);
}

void watchdog_note_step(struct watchdog *dog, const char *step) {
    atomic_store_explicit(&dog->step, step, memory_order_relaxed);
}
