/* SPDX-License-Identifier: MIT */
/*
 * Decide whether and how long a process of Exim waits for a limit, and do the waiting.
 *
 * All waits of a process for slots share the time of wait=. It does not wait if that is *futile*,
 * because a limit is closed or cannot admit it in time, or if enough others wait already. *New
 * mail*, which no queue runner has started, has the time of burst= instead. It waits in slices, and
 * only while the limit that refuses keeps giving slots to others. A second connection to the same
 * host is an exception: it has a time of its own, and waits however many others do.
 */
#include "tools/adapters/exim/frozen/waits.h"

#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>

#include "shm/system/clock.h"
#include "tools/adapters/exim/frozen/attempt_state.h"
#include "tools/adapters/lib/attempt.h"

static int64_t waited_ms; /* the sum of all waits of this process for slots */

/* Return whether a wait of `wait_ms` would be in vain. If a rate limit is the reason, also log when
 * mail can leave. A process delivers one message, so it logs that once.
 * @param explained  has the result of call_explain() */
static bool check_and_log_futile_wait(const struct call *explained, int64_t wait_ms) {
    static bool logged;
    char line[2 * TEXT_BYTES];

    const struct bound *futile = limits_find_futile(&explained->limits, wait_ms);
    if (futile != NULL && !futile->is_closed && !logged) {
        const char *counter = explained->why.counter[futile->index].counter;
        const int64_t retry_s = (futile->retry_ms + 999) / 1000;
        (void)snprintf(line, sizeof line, "mail waits for %s: the next can begin in %" PRId64 " s",
                       counter, retry_s);
        exim_log(line);
        logged = true;
    }
    return futile != NULL;
}

/* Do enough deliveries wait for the limit that refuses? */
static bool has_too_many_waiters(const struct settings *settings,
                                 const struct slotshare_explanation *why) {
    const struct slotshare_limit *limit = &why->counter[why->decisive];
    if (why->would_admit) {
        return false;
    }

    if (settings->immediate) {
        return limit->waiting >= max_waiters_for_new_mail(limit, settings->waiters);
    }
    return limit->waiting >= settings->waiters;
}

int slot_check_available(const struct settings *settings,
                         const struct slotshare_connection *connection, unsigned recipients) {
    struct call call = {.connection = *connection, .recipients = recipients};
    const int result = call_segment_and_log_errors(settings, &call, call_explain);
    if (result != SLOTSHARE_OK) {
        return result;
    }

    if (check_and_log_futile_wait(&call, settings->wait_ms)) {
        return SLOTSHARE_FULL;
    }
    return has_too_many_waiters(settings, &call.why) ? SLOTSHARE_FULL : SLOTSHARE_OK;
}

int wait_choose_time_ms(const struct settings *settings, const struct call *explained,
                        bool is_counted) {
    /* A second connection to the same host follows a failure of TLS, or of the host's first
     * address. It waits longer, because without it the next queue run would only repeat the first.
     */
    enum { SECOND_CONNECTION_MS = 60000 };
    enum { NO_TIMEOUT = -1 };
    const struct slotshare_explanation *why = &explained->why;
    const bool is_second = attempt_is_second_connection(explained->connection.host);
    const int64_t wait_ms = is_second ? SECOND_CONNECTION_MS : settings->wait_ms - waited_ms;

    /* For a message that is counted already, only a closed limit makes the wait futile. */
    const bool is_futile = check_and_log_futile_wait(explained, is_counted ? NO_TIMEOUT : wait_ms);
    /* The check before routing can have let this mail pass because of a later host. */
    const bool is_crowded =
        !is_second && settings->waiters != 0 && has_too_many_waiters(settings, why);

    if (wait_ms <= 0 || is_futile || is_crowded) {
        return 0;
    }
    return (int)wait_ms;
}

static int call_count_acquires(struct call *call) {
    struct attempt_call *attempt_call = (struct attempt_call *)call;
    attempt_call->acquires = count_acquires(call->handle, attempt_call->counter);
    return SLOTSHARE_OK;
}

/* Write a new explanation into `call`, and return whether a limit is closed. */
static bool explain_and_check_closed(const struct settings *settings, struct call *call) {
    return call_segment_and_log_errors(settings, call, call_explain) == SLOTSHARE_OK &&
           limits_find_closed(&call->limits) != NULL;
}

/* Wait for a slot for one slice, or for `left_ms` if that is shorter. */
static int acquire_within_slice(const struct settings *settings, struct call *call,
                                int (*acquire)(struct call *), int64_t left_ms) {
    call->wait_ms = left_ms < BURST_SLICE_MS ? (int)left_ms : BURST_SLICE_MS;
    return call_segment_and_log_errors(settings, call, acquire);
}

/* If the limits would admit the connection, try to get its slot without a wait. This leaves
 * call->wait_ms as it was. */
static int acquire_if_free(const struct settings *settings, struct call *call,
                           int (*acquire)(struct call *)) {
    const int whole_wait_ms = call->wait_ms;
    int result = SLOTSHARE_FULL;

    call->wait_ms = 0;
    if (call->why.would_admit) {
        result = call_segment_and_log_errors(settings, call, acquire);
    }
    call->wait_ms = whole_wait_ms;
    return result;
}

/* Begin to watch the counter that refuses. The first check_turnover() then always succeeds. */
static void watch_turnover(struct attempt_call *take) {
    const struct slotshare_explanation *why = &take->call.why;
    memcpy(take->counter, why->counter[why->decisive].counter, sizeof take->counter);
    take->acquires = UINT64_MAX;
}

/* Read the watched counter again.
 * @return false if nobody has got a slot of it since the last check */
static bool check_turnover(const struct settings *settings, struct attempt_call *take) {
    const uint64_t before = take->acquires;
    return call_segment_and_log_errors(settings, &take->call, call_count_acquires) !=
               SLOTSHARE_OK ||
           take->acquires != before;
}

/* Wait for a slot in slices, but only while the limit that refuses keeps giving slots to others,
 * and no limit is closed. This uses up the wait and the explanation in take->call.
 * @return as `acquire` */
static int wait_while_slots_turn_over(const struct settings *settings, struct attempt_call *take,
                                      int (*acquire)(struct call *)) {
    struct call *call = &take->call;
    const int64_t end = clock_ms() + call->wait_ms;
    int result = SLOTSHARE_FULL;

    watch_turnover(take);
    for (int64_t left_ms = call->wait_ms; result == SLOTSHARE_FULL && left_ms > 0;
         left_ms = end - clock_ms()) {
        if (!check_turnover(settings, take)) {
            break;
        }

        result = acquire_within_slice(settings, call, acquire, left_ms);
        if (result == SLOTSHARE_FULL && explain_and_check_closed(settings, call)) {
            break;
        }
    }
    return result;
}

/* Acquire a slot for a delivery that no queue runner has started. Try without a wait first, because
 * count_acquires() reads the whole table. */
static int acquire_for_new_mail(const struct settings *settings, struct attempt_call *take,
                                int (*acquire)(struct call *)) {
    const int result = acquire_if_free(settings, &take->call, acquire);
    if (result != SLOTSHARE_FULL) {
        return result;
    }
    return wait_while_slots_turn_over(settings, take, acquire);
}

int wait_and_acquire(const struct settings *settings, struct attempt_call *take,
                     int (*acquire)(struct call *)) {
    struct call *call = &take->call;

    /* slotshare_leave() uses up a handle. Open the one for the release now, because the next
     * delivery would wait for that later. */
    slotshare *spare = NULL;
    if (!call->why.would_admit && call->wait_ms > 0) {
        spare = safe_call_take_spare();
    }

    const int64_t began = clock_ms();
    int result;
    if (settings->immediate && call->wait_ms > 0 &&
        !attempt_is_second_connection(call->connection.host)) {
        result = acquire_for_new_mail(settings, take, acquire);
    } else {
        result = call_segment_and_log_errors(settings, call, acquire);
    }
    waited_ms += clock_ms() - began;
    safe_call_return_spare(spare);
    return result;
}

static int call_count_message(struct call *call) {
    return slotshare_message_for(call->handle, call->held.slot,
                                 clamp_recipient_count(call->recipients),
                                 &((struct attempt_call *)call)->retry_ms);
}

int count_message_before(const struct settings *settings, struct attempt_call *counting,
                         int64_t end) {
    enum { POLL_MS = 20 };

    for (;;) {
        const int result =
            call_segment_and_log_errors(settings, &counting->call, call_count_message);
        if (result != SLOTSHARE_FULL) {
            return result;
        }

        const int64_t now = clock_ms();
        const int64_t retry_ms = counting->retry_ms != UINT64_MAX ? (int64_t)counting->retry_ms : 0;
        if (now + retry_ms >= end) {
            return SLOTSHARE_FULL;
        }
        (void)poll(NULL, 0, POLL_MS);
    }
}
