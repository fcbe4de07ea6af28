/* SPDX-License-Identifier: MIT */
#pragma once
/** Count the messages that a class of mail has sent in the last minute, for a holder's report.
 * Times are in ms. */
#include <stdint.h>

enum { METER_S = 60 };

/** All 0: nothing was sent yet. */
struct sent_meter {
    uint32_t sent[METER_S]; /**< messages in each second up to sent_at, as a ring */
    int64_t sent_at;        /**< when the last message was sent */
    int64_t sending_since;  /**< the first message after a minute without any */
};

static inline void sent_meter_count(struct sent_meter *meter, int64_t now_ms) {
    const int64_t second = now_ms / 1000, last = meter->sent_at / 1000;
    for (int64_t at = second; at > last && at > second - METER_S; at--) {
        meter->sent[at % METER_S] = 0;
    }
    if (meter->sent_at == 0 || second - last >= METER_S) {
        meter->sending_since = now_ms;
    }
    meter->sent[second % METER_S]++;
    meter->sent_at = now_ms;
}
