/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Postfix logs the reason of a deferral only at an attempt, and the watcher causes none that a
 * limit would refuse. So a message that was deferred for a busy connection can go on to wait for a
 * quota, and leave an hour later without a trace of that. The watcher therefore logs a line when a
 * deferred message has another *lasting cause* (limits_lasting_cause()) than its last line in the
 * log.
 *
 * Mail that a pause holds by its address is deferred under that name, which hides its sender. If
 * the name's own quota is used up when the pause ends, only a retry shows whether that applies.
 */
#include <stdint.h>

struct deferred;

/** What the log says about a message. */
struct logged_cause {
    uint64_t cause;      /**< 0: it names none, or an earlier watcher has deferred the message */
    int64_t checked_at;  /**< when that was last compared with the present one */
    int64_t quiet_until; /**< before this time, only a closed limit gets another line */
};

/** Begin and end to watch a message that has settled (backlog.h). */
void causes_watch(struct deferred *message);
void causes_unwatch(struct deferred *message);

/** Look at the next few messages. */
void causes_log_changes(void);
