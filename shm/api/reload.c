/* SPDX-License-Identifier: MIT */
/*
 * Change the limits while workers run: reloads, overrides and drains. In a cluster these are the
 * bridge's job, and it uses only the functions that publish a rule set.
 *
 * On a single host, every change is a struct change with an `edit` function, and takes these
 * steps:
 *
 *   1. Take the claim header.changing, which one thread of all processes has at a time.
 *   2. Decompile the rule set in force into a struct conf, and drop the overrides that have ended.
 *   3. Call `edit`, which sets or clears an override, drains the host, or swaps in another file.
 *   4. Compile the result, publish it as the pending rule set, and activate it (caps.h).
 *
 * A preview takes only steps 2 and 3, and compiles a private copy. A member whose bridge is down
 * applies the same edit functions to its local pauses (local_pause.h).
 *
 * The edits are in operator_change.c and reload_file.c.
 */
#include "shm/api/reload.h"

#include <errno.h>
#include <stdlib.h>
#include <time.h>

#include "base/macros.h"
#include "conf/parse/deleted_users.h"
#include "conf/ruleset/ruleset.h"
#include "conf/ruleset/source_address.h"
#include "conf/time/wall_clock.h"
#include "shm/api/handle.h"
#include "shm/api/host_clock.h"
#include "shm/api/override_counter.h"
#include "shm/api/reload_change.h"
#include "shm/api/report_reply.h"
#include "shm/limits/caps.h"
#include "shm/segment/lock.h"
#include "shm/table/capacity.h"
#include "shm/table/hot.h"
#include "shm/wait/wait.h"

/* ---- publishing ------------------------------------------------------------------------------ */

/* As reload_compile_rules(), but without a change of the segment. */
static int compile_rules(const struct segment *segment, const struct conf *conf, void **rules,
                         size_t *size, const struct error_text *error) {
    const struct ruleset in_force = segment_rules(segment, NULL);

    if (ruleset_compile_with_deleted_users(conf, &in_force, rules, size) != 0) {
        error_set(error, "%s: no memory to compile the limits", conf->file);
        errno = ENOMEM;
        return SLOTSHARE_ESYSTEM;
    }

    source_address_keep_defaults(*rules, *size, &in_force);

    const uint32_t capacity = segment->rules_bytes - THROTTLES_BYTES;
    if (*size > capacity) {
        error_set(error,
                  "%s: %zu bytes of limits do not fit the %u that the segment has room for: "
                  "remove some, or boot this host with this file",
                  conf->file, *size, capacity);
        return SLOTSHARE_ECONFIG;
    }
    return SLOTSHARE_OK;
}

int reload_compile_rules(const struct segment *segment, const struct conf *conf, void **rules,
                         size_t *size, const struct error_text *error) {
    const int result = compile_rules(segment, conf, rules, size, error);
    if (result != SLOTSHARE_OK || *size <= segment_rules(segment, NULL).size) {
        return result;
    }

    /* The buffers end in holes, and writing there is a SIGBUS if the file system is full. Allocate
     * all of them, so that any later set of this size can be written. */
    for (size_t i = 0; i < ARRAY_SIZE(segment->rules); i++) {
        if (!capacity_allocate_pages(segment, segment->rules[i], segment->rules[i] + *size)) {
            errno = capacity_errno;
            return segment_describe_errno(segment->path, "make room for the limits", error);
        }
    }
    return SLOTSHARE_OK;
}

int reload_publish_pending_rules(const struct segment *segment, uint32_t owner,
                                 const struct conf *conf, const struct error_text *error) {
    void *rules = NULL;
    size_t size = 0;

    const int result = reload_compile_rules(segment, conf, &rules, &size, error);
    if (result == SLOTSHARE_OK) {
        caps_withdraw_pending(segment);
        caps_publish_pending(segment, owner, rules, size);
    }
    free(rules);
    return result;
}

/* ---- changes of a single host ---------------------------------------------------------------- */

void reload_drop_expired_overrides(struct conf_changes *changes) {
    const uint64_t now = clock_boot();
    uint32_t kept = 0;

    for (uint32_t i = 0; i < changes->overrides; i++) {
        struct conf_override *override = &changes->override[i];
        if (override->ms > now && !override->over) {
            changes->override[kept] = *override;
            kept++;
        }
    }
    changes->overrides = kept;
}

/* This needs the limits of the pauses, so it cannot be an edit. @return false: out of memory */
static bool add_user_numbers(const struct change *change) {
    if (change->user_numbers == NULL) {
        return true;
    }
    change->conf->names_users = true; /* a rule set does not say so */
    return conf_keep_deleted_users(change->conf, change->user_numbers);
}

/* Decompile the rule set in force into change->conf, and apply the change to that copy. The
 * caller frees change->conf, also after an error. */
static int edit_active_config(struct change *change) {
    const struct segment *segment = &change->handle->segment;
    const struct ruleset rules = segment_rules(segment, NULL);

    errno = 0;
    if (ruleset_decompile(&rules, &change->conf) != 0) {
        error_set(change->error, "%s: no memory, or the limits in it are damaged", segment->path);
        return errno == ENOMEM ? SLOTSHARE_ESYSTEM : SLOTSHARE_EDAMAGED;
    }

    reload_drop_expired_overrides(&change->conf->changes);
    conf_changes_set_time(&change->conf->changes,
                          wall_time(host_clock_offset(segment), clock_boot()));

    if (change->edit != NULL) {
        const int result = change->edit(change);
        if (result != SLOTSHARE_OK) {
            return result;
        }
    }

    if (conf_changes_apply(change->conf) != 0 || !add_user_numbers(change)) {
        error_set(change->error, "%s: no memory for the overrides that are in force",
                  change->conf->file);
        errno = ENOMEM;
        return SLOTSHARE_ESYSTEM;
    }
    return SLOTSHARE_OK;
}

int reload_compile_preview(struct change *change, void **rules, size_t *size) {
    int result = edit_active_config(change);
    if (result == SLOTSHARE_OK) {
        result = compile_rules(&change->handle->segment, change->conf, rules, size, change->error);
    }
    conf_free(change->conf);
    return result;
}

static void set_session_end(const struct segment *segment, uint64_t end) {
    /* release: a reader also sees the caps that were stored before */
    atomic_store_explicit(&segment->header->session_end, end, memory_order_release);
}

void reload_commit_pending_rules(const struct segment *segment) {
    override_counter_end_with_limits(segment);
    caps_activate_pending_rules(segment);
}

/* Put a configuration in force on a single host. The host's *session* ends when the limits must
 * next change by themselves, such as at the end of an override (reload.h). */
static int activate_rule_set(const struct segment *segment, uint32_t owner, const struct conf *conf,
                             const struct error_text *error) {
    const uint64_t old_end =
        atomic_load_explicit(&segment->header->session_end, memory_order_acquire);
    const uint64_t new_end = conf_changes_next_expiry(conf, host_clock_offset(segment));

    /* Shorten the session first. A process that dies in this function then leaves one that is too
     * short rather than too long, and the next refusal corrects that. */
    if (new_end < old_end) {
        set_session_end(segment, new_end);
    }

    const int result = reload_publish_pending_rules(segment, owner, conf, error);
    if (result == SLOTSHARE_OK) {
        reload_commit_pending_rules(segment);
    }

    set_session_end(segment, result == SLOTSHARE_OK ? new_end : old_end);
    return result;
}

/* Take the claim to change limits, and the handle's mutex. Release both with
 * handle_unlock_task().
 * @return false: another thread or process has kept them for `timeout_ms` */
static bool lock_limits_for_change(slotshare *handle, int timeout_ms) {
    const struct timespec one_ms = {.tv_nsec = 1000000};

    for (int waited_ms = 0; waited_ms <= timeout_ms; waited_ms++) {
        if (handle_try_lock_task(handle, &handle->segment.header->changing)) {
            return true;
        }
        (void)nanosleep(&one_ms, NULL);
    }
    return false;
}

/* header.ceiling_version is odd while a ceiling rule set applies.
 * relaxed: only the process that changes limits writes it */
static bool segment_has_ceiling_rules(const struct segment *segment) {
    return atomic_load_explicit(&segment->header->ceiling_version, memory_order_relaxed) % 2 != 0;
}

/* After a change, correct the throttles, which depend on the limits, and wake the waiters, which
 * may now get a slot. */
static void adapt_to_new_limits(const struct segment *segment) {
    struct throttle_entry found;

    for (uint32_t row = 0; throttle_next(segment, &row, &found);) {
        (void)back_off_correct_throttle(segment, &found);
    }
    wait_wake_all_of_segment(segment);
}

int reload_change_single_host(struct change *change, int timeout_ms) {
    slotshare *handle = change->handle;
    const struct segment *segment = &handle->segment;
    struct thread *self;

    int result = handle_get_thread_state(handle, &self);
    if (result != SLOTSHARE_OK) {
        return result;
    }
    if (!lock_limits_for_change(handle, timeout_ms)) {
        errno = ETIMEDOUT;
        return segment_describe_errno(segment->lock_path, "change limits", change->error);
    }

    /* Finish the change of a process that has died in the middle of one. */
    caps_activate_pending_rules(segment);
    host_clock_track(segment);

    result = edit_active_config(change);
    if (result == SLOTSHARE_OK) {
        result = activate_rule_set(segment, self->owner, change->conf, change->error);
    }
    if (result == SLOTSHARE_OK && change->ends_ceiling && segment_has_ceiling_rules(segment)) {
        caps_set_ceiling_rules(segment, self->owner, /* rules = */ NULL, /* size = */ 0);
    }

    conf_free(change->conf);
    handle_unlock_task(handle, &segment->header->changing);

    if (result == SLOTSHARE_OK) {
        adapt_to_new_limits(segment);
    }
    return result;
}

int reload_set_ceiling_rules(slotshare *handle, uint32_t owner, const void *rules, size_t size,
                             const struct error_text *error) {
    enum { WAIT_MS = 1000 };
    struct segment *segment = &handle->segment;

    if (!lock_limits_for_change(handle, WAIT_MS)) {
        errno = ETIMEDOUT;
        return segment_describe_errno(segment->lock_path, "change limits", error);
    }

    if (size > 0 || segment_has_ceiling_rules(segment)) {
        caps_set_ceiling_rules(segment, owner, rules, size);
    }
    handle_unlock_task(handle, &segment->header->changing);
    return SLOTSHARE_OK;
}

/* ---- changes that no operator has asked for -------------------------------------------------- */

enum {
    EXPIRY_WAIT_MS = 100, /* a change takes a millisecond, but its process may be stopped */
    UNCHANGED = 1,        /* the result of an edit that leaves nothing to publish */
};

/* The edit for an expiry. edit_active_config() has dropped the ended overrides already, so this
 * only cancels the change if another process has just made it. */
static int check_expiry_is_still_due(struct change *change) {
    return reload_has_expired_override(&change->handle->segment) ? SLOTSHARE_OK : UNCHANGED;
}

COLD bool reload_remove_expired_overrides(slotshare *handle) {
    struct change change = {
        .handle = handle, .edit = check_expiry_is_still_due, .error = &discard_text};

    if (reload_change_single_host(&change, EXPIRY_WAIT_MS) == SLOTSHARE_OK) {
        return true;
    }
    return !reload_has_expired_override(&handle->segment);
}

void *reload_rules_without_old_overrides(slotshare *handle, size_t *size) {
    struct change change = {.handle = handle, .error = &discard_text};
    void *rules = NULL;

    if (reload_compile_preview(&change, &rules, size) != SLOTSHARE_OK) {
        free(rules);
        rules = NULL;
    }
    return rules;
}
