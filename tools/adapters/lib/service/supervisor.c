/* SPDX-License-Identifier: MIT */
/* Open a service's segment, the shared memory with the counters, and notice when it becomes
 * obsolete.
 *
 * The service calls supervisor_open_or_check_segment() from its loop. While the supervisor is
 * *closed*, that tries to open the segment. While it is *serving*, that checks whether another
 * version of slotshare needs a new segment, which the library reports as SLOTSHARE_EBUSY. The
 * segment is then *retiring*: it gives no more slots, and stays open until the service closes it.
 *
 * The callbacks of struct supervisor_policy do what differs between services. */
#include "tools/adapters/lib/service/supervisor.h"

#include <stdio.h>
#include <string.h>

#include "tools/lib/safe_call.h"

/* Store the result and its reason, and notify the service if the reason has changed.
 * @param error  the library's message; "": none */
static void record_segment_state(struct supervisor *self, int result, const char *error,
                                 int64_t now) {
    char reason[sizeof self->reason] = "";
    if (result != SLOTSHARE_OK) {
        (void)snprintf(reason, sizeof reason, "%s", error);
        complete_failure_reason_line(reason, sizeof reason, result);
    }

    const bool has_changed = strcmp(reason, self->reason) != 0;
    memcpy(self->reason, reason, sizeof reason);
    self->result = result;
    self->failed_at = now;

    if (has_changed && self->policy->changed != NULL) {
        self->policy->changed(self);
    }
}

/* Open the segment and its wait queue, and let the service watch the queue. After a failure, close
 * both again, unless the service holds slots in the segment. */
static void open_segment(struct supervisor *self, int64_t now) {
    const struct supervisor_policy *policy = self->policy;
    char error[sizeof self->reason] = "";

    int result = policy->open(self, &self->handle, error, sizeof error);
    if (result == SLOTSHARE_OK) {
        error[0] = '\0';
        if (policy->opened != NULL) {
            policy->opened(self);
        }
        result = slotshare_queue_open(self->handle, &self->queue);
    }
    if (result == SLOTSHARE_OK && !policy->watch(self, slotshare_queue_fd(self->queue))) {
        result = SLOTSHARE_ESYSTEM;
    }

    self->generation++;
    self->opened_at = now;
    record_segment_state(self, result, error, now);

    if (result != SLOTSHARE_OK && self->uses == 0) {
        supervisor_close(self);
    }
}

/* Begin to retire if another version needs a new segment, and serve again if it no longer does. */
static void retire_or_resume(struct supervisor *self, int64_t now) {
    char error[sizeof self->reason] = "";
    if (slotshare_trouble(self->handle, error, sizeof error) == SLOTSHARE_EBUSY) {
        record_segment_state(self, SLOTSHARE_EBUSY, error, now);
    } else if (self->result != SLOTSHARE_OK) {
        record_segment_state(self, SLOTSHARE_OK, "", now);
    }
}

/* A retiring segment is checked only if it could be used again. */
static bool needs_check(const struct supervisor *self, const struct supervisor_policy *policy) {
    return self->result == SLOTSHARE_OK || (policy->resumes && self->result == SLOTSHARE_EBUSY);
}

bool supervisor_open_or_check_segment(struct supervisor *self, int64_t now) {
    const struct supervisor_policy *policy = self->policy;
    if (now < self->due_at) {
        return false;
    }

    if (self->handle == NULL) {
        open_segment(self, now);
    }
    if (self->handle != NULL && needs_check(self, policy)) {
        retire_or_resume(self, now);
    }

    const int pause_ms = self->handle == NULL ? policy->open_every_ms : policy->check_every_ms;
    self->due_at = now + pause_ms;
    return true;
}

void supervisor_stop_using_segment(struct supervisor *self, int result, int64_t now) {
    record_segment_state(self, result, "", now);
}

void supervisor_close(struct supervisor *self) {
    if (self->policy->closing != NULL) {
        self->policy->closing(self);
    }

    slotshare_queue_close(self->queue);
    slotshare_close(self->handle);
    self->queue = NULL;
    self->handle = NULL;
}
