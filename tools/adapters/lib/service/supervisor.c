/* SPDX-License-Identifier: MIT */
/* Open a service's segment, check that it is still the current one, and close it. supervisor.h has
 * the states. */
#include "tools/adapters/lib/service/supervisor.h"

#include <stdio.h>
#include <string.h>

#include "tools/lib/safe_call.h"

/* error: the library's message; "": none */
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

static void check_segment_is_current(struct supervisor *self, int64_t now) {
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
        check_segment_is_current(self, now);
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
