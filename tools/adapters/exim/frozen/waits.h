/* SPDX-License-Identifier: MIT */
#pragma once
/** The waits of slots.c for a slot, and for a rate limit. */
#include "tools/adapters/exim/frozen/exim.h"

/** A call with more arguments and results. safe_call() passes the address of the first member. */
struct attempt_call {
    struct call call;
    const char *alias; /**< for call_resolve_alias() */
    uint64_t retry_ms; /**< from call_count_message(): as in slotshare_message() */
    char counter[SLOTSHARE_COUNTER_MAX + 1]; /**< the argument of call_count_acquires() */
    uint64_t acquires;                       /**< how often that counter has been acquired */
};

/** Return how long a request for a slot can wait, in ms.
 * @param explained  has the result of call_explain() */
int wait_choose_time_ms(const struct settings *settings, const struct call *explained,
                        bool is_counted);

/** Call `acquire` so that it waits for at most take->call.wait_ms, and add the time to that which
 * this process has waited.
 * @param take  has the result of call_explain()
 * @return as `acquire` */
int wait_and_acquire(const struct settings *settings, struct attempt_call *take,
                     int (*acquire)(struct call *));

/** Count the message. While a rate limit refuses it, try again if that can succeed before `end`. */
int count_message_before(const struct settings *settings, struct attempt_call *counting,
                         int64_t end);
