/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * A ring in which SMTP clients (smtp.h) tell the bridge how their deliveries have ended. It lies at
 * the end of the room of the first rule set.
 *
 * A writer takes the next number with one atomic addition, and stores that row under a sequence
 * lock (atomic_copy.h). It never waits, and overwrites what was not read. The reader changes
 * nothing, and skips a row that stays unfinished. No limit depends on the ring, so it needs no
 * recovery: a killed writer or a slow reader costs only statistics.
 */
#include <stdbool.h>
#include <stdint.h>

#include <slotshare/smtp.h>

struct segment;

enum { OUTCOME_ROWS = 511, OUTCOME_TEXT_BYTES = 424 };

/** As enum mail_outcome. These values are stored. */
enum outcome_kind { OUTCOME_ACCEPTED, OUTCOME_DEFERRED, OUTCOME_REJECTED, OUTCOME_UNREACHABLE };

/** The end of one attempt to deliver a message. No text is NULL. */
struct outcome {
    enum outcome_kind kind;
    struct slotshare_connection to;
    const char *reply; /**< the refusal, of which a row has as much as fits */
    uint64_t message;  /**< a hash of its name in the queue; 0: unknown */
    uint32_t age_s;
    unsigned flags; /**< enum slotshare_mail_flag */
};

void outcome_ring_append(const struct segment *segment, const struct outcome *outcome);

/** The place of a reader. All 0: it begins with the next outcome. */
struct outcome_cursor {
    uint64_t next;    /**< the number of the next row */
    uint64_t overdue; /**< rows below this number were begun before the reader's last pause */
    uint64_t lost;    /**< rows that were overwritten, unfinished or invalid */
    char text[OUTCOME_TEXT_BYTES]; /**< the texts of the last outcome, which can have any bytes */
};

/** Read the next outcome. @return false: there is none now, so pause before the next call */
bool outcome_ring_next(const struct segment *segment, struct outcome_cursor *cursor,
                       struct outcome *out);
