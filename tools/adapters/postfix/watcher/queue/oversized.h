/* SPDX-License-Identifier: MIT */
#pragma once
/** Queued messages with more recipients than a limit ever admits. queue.h has oversized_add(). */
#include "tools/adapters/postfix/watcher/queue/queue.h"

/** Note each message of a listing, and then the end of a complete one that began at this time. */
void oversized_note_message(const struct listed_message *message);
void oversized_end_listing(int64_t began_at);

/** Note that Postfix has a new queue manager, which may send in smaller parts. */
void oversized_note_postfix_reload(void);

/** Retry the messages from before that, and those whose limit has risen far enough. */
void oversized_retry_what_fits(void);

struct mail_report;

/** Add a warning with its remedy for each sender and limit, as far as there is room. */
void oversized_add_to_report(struct mail_report *report);
