/* SPDX-License-Identifier: MIT */
#pragma once
/** Record what became of the mail that a class has sent, for a holder's report. Times are in ms, on
 * the holder's own clock. Not thread-safe. */
#include <stdint.h>

#include "shm/monitor/mail/outcomes.h"

enum { METER_S = 60 /**< the span of the ring of seconds */ };

/** All 0: nothing was sent yet. */
struct sent_meter {
    uint32_t seconds[METER_S][MAIL_OUTCOMES];             /**< a ring that ends at recorded_at */
    uint32_t minutes[MAIL_RECENT_MINUTES][MAIL_OUTCOMES]; /**< a ring that ends at recorded_at */
    int64_t recorded_at;                                  /**< the last outcome of any kind */
    int64_t sent_at;                                      /**< the last accepted message */
    int64_t sending_since;        /**< the first accepted message after a minute without any */
    struct mail_outcomes lasting; /**< all but `minute` and `recent` */
};

/** Record the end of an attempt, in the meter of its class and in that of the whole process.
 * @param meter  NULL: the mail has no class
 * @param reply  with which the receiver has deferred or rejected it; NULL or "": none */
void sent_meter_record(struct sent_meter *meter, enum mail_outcome outcome, const char *reply,
                       int64_t now_ms);

/** Count a message as sent, for a mail server that does not report what became of it. Unlike
 * sent_meter_record(), this changes neither the totals nor the meter of the whole process. */
void sent_meter_count(struct sent_meter *meter, int64_t now_ms);

/** Return the outcomes of a meter, with `minute` and `recent` as of this time. */
struct mail_outcomes sent_meter_read(const struct sent_meter *meter, int64_t now_ms);

/** Return all outcomes that this process has recorded. */
struct mail_outcomes sent_meter_read_all(void);
