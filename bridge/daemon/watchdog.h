/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Detect a main loop that hangs, so that the bridge is restarted. This file sends keep-alive
 * messages to systemd's watchdog, and also runs a thread of its own that aborts the process if the
 * loop stops making progress. The keep-alive part is not thread-safe, because it reads the
 * environment.
 */
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <time.h>

#include "bridge/log/log.h"
#include "shm/util/sd_notify.h"

/** Return SIGTERM and SIGINT, which end the bridge, and one more signal. */
sigset_t watchdog_termination_signals_with(int extra_signal);

/** @return how often to send "WATCHDOG=1", in milliseconds: half of the manager's time-out, as
 * sd_watchdog_enabled(3) advises. 0: the manager does not watch this process. */
uint64_t watchdog_keepalive_interval_ms(void);

/**
 * Start a helper thread for a start-up that has to wait. It sends "WATCHDOG=1" to the service
 * manager, and exits the process with status 0 on SIGTERM or SIGINT, which must be blocked. The
 * waiting thread cannot do this itself, because a DNS lookup may block it for half a minute.
 * @return 0; an errno.
 */
int watchdog_start_keepalive_thread(pthread_t *thread);
/** End the thread. Later signals are left to the caller. (pthread_cancel() would load libgcc_s, and
 * abort in a root directory without it.) */
void watchdog_stop_keepalive_thread(pthread_t thread);

/**
 * A thread that ends the process by SIGABRT when the main loop hangs. The service manager then
 * restarts the bridge, and a core dump shows where each thread was. Slots of workers stay in the
 * segment. systemd's watchdog does the same earlier; this one is for hosts without it.
 *
 * The thread counts ticks, each after a sleep. A process that was stopped, or whose machine was
 * suspended, gets one tick for all of that time, so it is not aborted.
 */

/** Ticks that one iteration of the loop may take. This is far more than it needs (2 s to reload
 * 50,000 limits), and more than a failing disk takes to report an error. */
#ifndef WATCHDOG_TICKS
#define WATCHDOG_TICKS 60
#endif
enum { WATCHDOG_TICK_MS = 1000 };

/** Initialise with zeros. */
struct watchdog {
    /** The process ends after so many ticks without an iteration of the loop. */
    uint32_t ticks_max;
    uint32_t tick_ms;
    int fd;        /**< where the last line is logged */
    timer_t timer; /**< sends SIGABRT if the last line cannot be logged in time */

    /* Written by the loop, read by the thread. Relaxed: each value is used by itself. */
    _Atomic uint64_t turns;
    _Atomic(const char *) step; /**< current step of the loop */
    atomic_bool to_syslog;

    /* Used by the thread alone; `ticks` is atomic because tests read it. */
    uint64_t turns_seen;
    _Atomic uint64_t ticks; /**< ticks since the start */
    uint32_t quiet;         /**< ticks since the last iteration was seen */
};

/**
 * Start the thread. Block signals that other threads wait for before. The thread never ends, so
 * that it also watches the end of the process. `dog` must stay valid until then.
 * @param ticks_max  at least 1; WATCHDOG_TICKS
 * @param tick_ms    WATCHDOG_TICK_MS
 * @param fd         where the last line is logged
 * @return 0; an errno.
 */
int watchdog_start(struct watchdog *dog, uint32_t ticks_max, uint32_t tick_ms, int fd);

/** Report one iteration of the main loop. `log` says whether to log to syslog. No system call. */
void watchdog_note_iteration(struct watchdog *dog, const struct log *log);

/** Report the step that begins; step: a constant string, one word. No system call. */
void watchdog_note_step(struct watchdog *dog, const char *step);

/** Count one tick. @return true: the loop hangs, end the process. */
bool watchdog_tick(struct watchdog *dog);
