/* SPDX-License-Identifier: MIT */
/*
 * Write the throttles (shm/table/throttle.h) to a state file, and read them back into a new segment
 * after a boot.
 *
 * The text of the file is in the format of the runtime changes, with the time that each throttle
 * has left. Of the two numbers in the head of a state file, `epoch` is the wall-clock time of the
 * write, from which the downtime is computed. `segment_id` shows whether the file is from before
 * the present one.
 */
#include "bridge/daemon/overrides/throttle_store.h"

#include <stdlib.h>
#include <time.h>

enum { STORE_MS = 1000 }; /* the shortest interval between two writes */

static void log_failure(struct daemon *daemon, const char *event, const char *error) {
    log_event(daemon->log, LOG_LEVEL_WARNING, event, "reason", error, "note",
              "counters that replies or operators have lowered do not survive a boot of all hosts",
              NULL);
}

void daemon_throttles_store(struct daemon *daemon) {
    struct throttles *state = &daemon->throttles;
    struct conf_changes list = {.version = 1}; /* version 0 would be written as an empty text */
    struct throttle_entry entry;
    char error[1024] = "out of memory";
    bool is_complete = true;

    if (!state->unstored || daemon->now < state->store_next) {
        return;
    }

    for (uint32_t next = 0; control_next_throttle(daemon->control, &next, &entry);) {
        entry.override.ms = daemon_ms_until(daemon, entry.override.ms);
        if (is_complete && conf_override_put(&list, &entry.override) == NULL) {
            is_complete = false;
        }
    }

    char *text = is_complete ? conf_changes_serialize(&list, /* all = */ true) : NULL;
    const bool is_stored =
        text != NULL &&
        state_store(daemon->state, STATE_THROTTLES, (uint64_t)time(NULL),
                    checkpoint_segment_id(daemon), text, strlen(text), error, sizeof error) == 0;

    state->unstored = !is_stored;
    state->store_next = daemon->now + (state->unstored ? COMPLAIN_MS : STORE_MS);
    if (state->unstored) {
        log_failure(daemon, "lowerings_not_stored", error);
    }
    free(text);
    conf_changes_free(&list);
}

/* Take the steps of recovery that a throttle would have taken in this time. Its `ms` is the time
 * that is left of its present step, before and after.
 * @return false: it has ended */
static bool age_throttle(struct conf_override *throttle, uint64_t elapsed_ms) {
    while (throttle->ms <= elapsed_ms) {
        if (throttle->over || !back_off_recover_step(throttle)) {
            return false;
        }
    }

    throttle->ms -= elapsed_ms;
    return true;
}

/* Parse the stored throttles if an earlier segment has written them. Otherwise leave *out empty,
 * because the present segment still has its own.
 * @param loaded  the result of state_load(): positive if loaded, 0 if missing, negative on errors
 * @return false: the file cannot be used */
static bool parse_stored_throttles(const struct daemon *daemon, int loaded,
                                   const struct state_saved *saved, struct conf_changes *out) {
    if (loaded < 0) {
        return false;
    }

    const bool is_of_earlier_segment =
        loaded > 0 && saved->segment_id != checkpoint_segment_id(daemon);
    return !is_of_earlier_segment || conf_changes_parse(saved->text, saved->size, out) == 0;
}

void daemon_throttles_restore(struct daemon *daemon) {
    struct state_saved saved = {0};
    struct conf_changes list = {0};
    char error[1024] = "the stored list is invalid";
    const int loaded = state_load(daemon->state, STATE_THROTTLES, &saved, error, sizeof error);

    if (!parse_stored_throttles(daemon, loaded, &saved, &list)) {
        log_failure(daemon, "lowerings_not_restored", error);
    }

    /* Only the wall clock ran while the host was down. If it went back, no time has passed. */
    const uint64_t clock = (uint64_t)time(NULL);
    const uint64_t elapsed_ms = clock > saved.epoch ? 1000 * (clock - saved.epoch) : 0;
    for (uint32_t i = 0; i < list.overrides; i++) {
        struct conf_override *throttle = &list.override[i];
        if (throttle->limit >= 0 && age_throttle(throttle, elapsed_ms)) {
            throttle->ms += daemon->now;
            control_add_throttle(daemon->control, throttle, /* local = */ true);
        }
    }

    conf_changes_free(&list);
    free(saved.whole);
}
