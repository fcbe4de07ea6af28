/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * A service outlives its segment: that may not exist yet, may be removed or damaged, or another
 * version may need a new one. The supervisor opens the segment with a wait queue, watches it, and
 * knows why it gives no slots. It is a state machine for one thread:
 *
 *   state      handle   result          next state
 *   closed     NULL     why it failed   serving, when the segment can be opened
 *                                       retiring, when opening fails half-way while `uses` > 0
 *   serving    set      SLOTSHARE_OK    retiring, when a call or a check finds it obsolete
 *   retiring   set      why             closed, when the service calls supervisor_close()
 *                                       serving, with `resumes`, when no new segment is needed
 *
 * The service decides when to close, because only it knows what becomes of its connections.
 */
#include <slotshare/slotshare.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct supervisor;

/** What differs between services. Only `open` and `watch` must be set. */
struct supervisor_policy {
    int open_every_ms;  /**< the pause between attempts to open the segment */
    int check_every_ms; /**< the pause between checks of an open segment */
    bool resumes;       /**< serve again if the other version no longer asks for a new segment */
    /** @return as slotshare_open(), with its message in `error` */
    int (*open)(struct supervisor *self, slotshare **out, char *error, size_t size);
    /** The segment is open, and the queue has no thread yet, so a keeper can be forked. */
    void (*opened)(struct supervisor *self);
    /** Add the queue's descriptor to the event loop. @return false, and errno */
    bool (*watch)(struct supervisor *self, int fd);
    /** Called before the queue and the segment are closed. */
    void (*closing)(struct supervisor *self);
    /** `result` and `reason` have changed. */
    void (*changed)(struct supervisor *self);
};

struct supervisor {
    const struct supervisor_policy *policy;
    slotshare *handle;
    slotshare_queue *queue;
    int result; /**< SLOTSHARE_OK: the segment gives slots */
    /** Why the segment gives no slots, in one line, unless `result` is SLOTSHARE_OK. */
    char reason[768];
    uint64_t generation; /**< changes with each attempt to open, and so distinguishes segments */
    uint32_t uses;       /**< slots that the service must not lose if opening fails halfway */
    int64_t opened_at;   /**< time of the last attempt to open, in ms */
    int64_t failed_at;   /**< when `result` was last set, in ms */
    int64_t due_at;      /**< when the next attempt or check is due, in ms */
};

static inline bool supervisor_is_retiring(const struct supervisor *self) {
    return self->handle != NULL && self->result != SLOTSHARE_OK;
}

/** Does this result of the library mean that the segment was removed, replaced or damaged, or has
 * limits of a newer release? */
static inline bool result_means_segment_is_lost(int result) {
    return result == SLOTSHARE_EGONE || result == SLOTSHARE_EDAMAGED || result == SLOTSHARE_ELAYOUT;
}

/** Open the segment, or check whether another version needs a new one. Call this often.
 * @return false: neither was due */
bool supervisor_open_or_check_segment(struct supervisor *self, int64_t now);

/** Stop serving, because a call of the library has returned this result. */
void supervisor_stop_using_segment(struct supervisor *self, int result, int64_t now);

/** Close the segment, which releases all slots. `result` stays until the next attempt to open. */
void supervisor_close(struct supervisor *self);
