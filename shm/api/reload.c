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
 * Three functions run a change. Each creates change.conf, and frees whatever is there at its end:
 *
 *   change_single_host_limits()   the whole configuration   any edit
 *   compile_previewed_change()    the whole configuration   edit_replace_config(), or none
 *   edit_local_pauses()           only the local pauses     the three of concerns_pause()
 */
#include "shm/api/reload.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "conf/check/truncation.h"
#include "conf/parse/deleted_users.h"
#include "conf/ruleset/ruleset.h"
#include "conf/ruleset/source_address.h"
#include "conf/time/wall_clock.h"
#include "shm/api/config_source.h"
#include "shm/api/handle.h"
#include "shm/api/host_clock.h"
#include "shm/api/local_pause.h"
#include "shm/api/override_counter.h"
#include "shm/api/own_config.h"
#include "shm/api/report_reply.h"
#include "shm/limits/caps.h"
#include "shm/segment/lock.h"
#include "shm/table/hot.h"
#include "shm/wait/wait.h"

/* ---- publishing ------------------------------------------------------------------------------ */

int reload_compile_rules(const struct segment *segment, const struct conf *conf, void **rules,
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
                  "%s: %zu bytes of limits do not fit the %u that the segment has room for: end "
                  "the workers, then start them again",
                  conf->file, *size, capacity);
        return SLOTSHARE_ECONFIG;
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

/* A change of the configuration in force. */
struct change {
    slotshare *handle;
    /* Changes `conf`, which is put in force if this returns SLOTSHARE_OK. If it is NULL, only what
     * has ended is removed. */
    int (*edit)(struct change *change);
    const struct error_text *error;
    struct conf *conf; /* free it with conf_free() */

    /* The arguments and results of the individual edits. */
    struct conf_override override; /* the one to set or clear; scope 0: all */
    bool drained;                  /* for edit_set_drained() */
    /* The configuration that is not in `conf`: first the file's, and after edit_replace_config()
     * the replaced one. reload_from_file() frees it. */
    struct conf *spare;
    bool ends_ceiling;                    /* remove what reload_set_ceiling_rules() has set */
    bool allows_no_limits;                /* accept a file that has no limits */
    const struct error_text *description; /* gets a description of what the file changes */
    unsigned difference_count;            /* gets the number of those changes */
};

static const struct error_text discard_text = {.text = NULL, .size = 0};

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

    if (conf_changes_apply(change->conf) != 0) {
        error_set(change->error, "%s: no memory for the overrides that are in force",
                  change->conf->file);
        errno = ENOMEM;
        return SLOTSHARE_ESYSTEM;
    }
    return SLOTSHARE_OK;
}

/* Compile the limits as they would be after a change, without making it.
 * @param rules  free() it */
static int compile_previewed_change(struct change *change, void **rules, size_t *size) {
    int result = edit_active_config(change);
    if (result == SLOTSHARE_OK) {
        result = reload_compile_rules(&change->handle->segment, change->conf, rules, size,
                                      change->error);
    }
    conf_free(change->conf);
    return result;
}

static void set_session_end(const struct segment *segment, uint64_t end) {
    /* release: a reader also sees the caps that were stored before */
    atomic_store_explicit(&segment->header->session_end, end, memory_order_release);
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
        caps_activate_pending_rules(segment);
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

/* Change the limits of a single host. @return SLOTSHARE_OK; what change->edit returns; an error */
static int change_single_host_limits(struct change *change, int timeout_ms) {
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

    if (change_single_host_limits(&change, EXPIRY_WAIT_MS) == SLOTSHARE_OK) {
        return true;
    }
    return !reload_has_expired_override(&handle->segment);
}

void *reload_rules_without_old_overrides(slotshare *handle, size_t *size) {
    struct change change = {.handle = handle, .error = &discard_text};
    void *rules = NULL;

    if (compile_previewed_change(&change, &rules, size) != SLOTSHARE_OK) {
        free(rules);
        rules = NULL;
    }
    return rules;
}

/* ---- operators' changes ---------------------------------------------------------------------- */

enum { OVERRIDE_SECONDS_MAX = 366 * 24 * 3600 };

static int edit_set_override(struct change *change) {
    struct conf_changes *changes = &change->conf->changes;
    struct conf_override *override = &change->override;
    const char *problem = conf_why_override_is_ineffective(change->conf, override);

    if (problem != NULL) {
        error_set(change->error, "%s", problem);
        return SLOTSHARE_ECONFIG;
    }

    override->note = change->handle->note;
    if (conf_override_put(changes, override) == NULL) {
        error_set(change->error, "no memory");
        errno = ENOMEM;
        return SLOTSHARE_ESYSTEM;
    }

    changes->version++;
    return SLOTSHARE_OK;
}

static int edit_clear_override(struct change *change) {
    struct conf_changes *changes = &change->conf->changes;
    struct conf_override *found = conf_override_find(changes, &change->override);

    if (change->override.scope == 0) { /* the caller has named no section: clear all */
        changes->overrides = 0;
    } else if (found != NULL) {
        conf_override_remove(changes, found);
    } else {
        char section[CONF_SECTION_TEXT];
        error_set(change->error, "there is no override of %s",
                  conf_override_format_target(&change->override, section));
        return SLOTSHARE_ECONFIG;
    }

    changes->version++;
    return SLOTSHARE_OK;
}

static int edit_set_drained(struct change *change) {
    const struct conf *conf = change->conf;
    struct conf_changes *changes = &change->conf->changes;

    /* The only entry is for this node. To resume, leave it out of the count. */
    changes->nodes = change->drained ? 1 : 0;
    changes->node[0] = (struct conf_node){.drained = true, .note = change->handle->note};
    memcpy(changes->node[0].name, conf->node, sizeof conf->node);
    memcpy(changes->node[0].last.author, conf->node, sizeof conf->node);

    changes->version++;
    return SLOTSHARE_OK;
}

/* Return whether a change begins a pause, or can end one of `pauses`. Each edit that is passed
 * to apply_operator_change() needs a case here. */
static bool concerns_pause(const struct change *change, const struct conf_changes *pauses) {
    if (change->edit == edit_set_override) {
        return change->override.limit == 0;
    }
    if (change->edit == edit_set_drained) {
        return change->drained || pauses->nodes > 0;
    }
    return pauses->overrides > 0; /* edit_clear_override() */
}

/* Make the change in the ceiling rule set. The caller holds the bridge's lock.
 * @return SLOTSHARE_ECONFIG also if the change is not about a pause */
static int edit_local_pauses(struct change *change, uint32_t owner) {
    const struct segment *segment = &change->handle->segment;
    struct conf_changes cluster_changes;
    void *rules = NULL;
    size_t size = 0;
    int result = SLOTSHARE_ECONFIG;

    change->conf = local_pause_begin_edit(segment, &cluster_changes);
    if (change->conf != NULL && concerns_pause(change, &change->conf->changes)) {
        result = change->edit(change);
    }
    if (result == SLOTSHARE_OK && !local_pause_finish_edit(change->conf, &cluster_changes)) {
        result = SLOTSHARE_ESYSTEM;
    }
    if (result == SLOTSHARE_OK) {
        result = reload_compile_rules(segment, change->conf, &rules, &size, change->error);
    }
    if (result == SLOTSHARE_OK) {
        caps_set_ceiling_rules(segment, owner, rules, size);
        wait_wake_all_of_segment(segment);
        error_set(change->error, "%s", "");
    }

    free(rules);
    conf_free(change->conf);
    conf_changes_free(&cluster_changes);
    return result;
}

/* Pause a member whose bridge is down (local_pause.h). The pause reaches all members later, so it
 * needs an operator's signature. */
static int change_member_without_bridge(struct change *change) {
    struct thread *self;
    int result = SLOTSHARE_ECONFIG;

    /* This error stands unless the pause succeeds. */
    error_set(change->error,
              "in a cluster the bridge does that: see slotshare(1), override and drain");
    if (change->handle->note.user[0] == '\0') {
        return result;
    }

    const int lock_fd = lock_file_open(change->handle->segment.lock_path, /* create = */ false);
    if (lock_fd < 0) {
        return result;
    }

    /* Getting this lock proves that no bridge runs, and keeps one from starting meanwhile. */
    if (lock_try_exclusive(lock_fd, LOCK_BRIDGE) == 0 &&
        handle_get_thread_state(change->handle, &self) == SLOTSHARE_OK) {
        result = edit_local_pauses(change, self->owner);
    }
    lock_unlock_byte(lock_fd, LOCK_BRIDGE); /* also for a child that another thread has forked */
    close(lock_fd);
    return result;
}

static int apply_operator_change(struct change *change) {
    if (change->handle == NULL) {
        return SLOTSHARE_EINVAL;
    }
    if (segment_is_clustered(&change->handle->segment)) {
        return change_member_without_bridge(change);
    }
    return change_single_host_limits(change, LOCK_WAIT_MS);
}

/* Set or clear the override of a section, as change->edit says. */
static int change_section_override(struct change *change, const struct slotshare_section *section) {
    const char *problem = "";
    const int result = conf_override_set_section(&change->override, section, &problem);
    error_set(change->error, "%s", problem);

    if (result != SLOTSHARE_OK) {
        return result;
    }
    return apply_operator_change(change);
}

int slotshare_override_set(slotshare *handle, const struct slotshare_section *section, int limit,
                           unsigned seconds, char *text, size_t size) {
    const struct error_text error = {.text = text, .size = size};
    struct change change = {.handle = handle, .edit = edit_set_override, .error = &error};

    if (section == NULL || limit < SLOTSHARE_UNLIMITED || limit > CONF_LIMIT_MAX) {
        return SLOTSHARE_EINVAL;
    }
    if (seconds == 0 || seconds > OVERRIDE_SECONDS_MAX) {
        return SLOTSHARE_EINVAL;
    }

    change.override.limit = limit;
    change.override.until = (uint64_t)time(NULL) + seconds;
    change.override.ms = clock_boot() + UINT64_C(1000) * seconds;

    if (override_names_one_counter(section)) {
        return override_counter_set(handle, section, &change.override, &error);
    }
    return change_section_override(&change, section);
}

/* Clear the overrides of all sections. On a single host, also end all throttles.
 * @param ended  gets the number of those throttles */
static int clear_all_overrides(struct change *change, uint32_t *ended) {
    slotshare *handle = change->handle;
    const int result = apply_operator_change(change);

    if (result == SLOTSHARE_OK && !segment_is_clustered(&handle->segment)) {
        (void)override_counter_clear(handle, /* section = */ NULL, ended, &discard_text);
    }
    return *ended > 0 ? SLOTSHARE_OK : result;
}

/* Return whether the names of a section may mean counters, by the result of clearing its override:
 *
 *   SLOTSHARE_ENAME                    yes: no section can have these names, but a counter can
 *   SLOTSHARE_ECONFIG, single host     yes: it is taken to mean that the section has no override
 *   SLOTSHARE_ECONFIG, in a cluster    no: that is the bridge's job
 *   success, or another error          no */
static bool names_may_mean_counters(const slotshare *handle, int result) {
    if (result == SLOTSHARE_ENAME) {
        return true;
    }
    return result == SLOTSHARE_ECONFIG && !segment_is_clustered(&handle->segment);
}

/* Clear the override of a section, or else end the throttles of the counters with its names.
 * @param ended  gets the number of those throttles. If there are any, the call succeeds */
static int clear_override_of_section(struct change *change, const struct slotshare_section *section,
                                     uint32_t *ended) {
    slotshare *handle = change->handle;
    const int result = change_section_override(change, section);

    if (names_may_mean_counters(handle, result)) {
        (void)override_counter_clear(handle, section, ended, &discard_text);
    }
    return *ended > 0 ? SLOTSHARE_OK : result;
}

int slotshare_override_clear(slotshare *handle, const struct slotshare_section *section, char *text,
                             size_t size) {
    const struct error_text error = {.text = text, .size = size};
    struct change change = {.handle = handle, .edit = edit_clear_override, .error = &error};
    const bool is_one_counter = section != NULL && override_names_one_counter(section);
    uint32_t ended = 0;

    /* override_counter_clear() also reports a missing handle. */
    if (handle == NULL || is_one_counter) {
        return override_counter_clear(handle, section, &ended, &error);
    }

    if (section == NULL) {
        return clear_all_overrides(&change, &ended);
    }
    return clear_override_of_section(&change, section, &ended);
}

int slotshare_drain(slotshare *handle, int drain, char *text, size_t size) {
    const struct error_text error = {.text = text, .size = size};
    struct change change = {
        .handle = handle, .edit = edit_set_drained, .error = &error, .drained = drain != 0};
    return apply_operator_change(&change);
}

int slotshare_sign(slotshare *handle, const char *user, const char *reason) {
    if (handle == NULL) {
        return SLOTSHARE_EINVAL;
    }

    pthread_mutex_lock(&handle->mutex);
    conf_set_user_and_reason(&handle->note, user, reason);
    pthread_mutex_unlock(&handle->mutex);
    return SLOTSHARE_OK;
}

/* ---- another file ---------------------------------------------------------------------------- */

/* Set the limits with hours or warm_up to what they are at the day and minute of `when`, without
 * overrides. */
static void apply_schedules(struct conf *conf, const struct conf_changes *when) {
    const struct conf_changes saved = conf->changes;
    const uint32_t day = when->day;
    const uint32_t minute = when->minute;

    conf->changes = (struct conf_changes){.day = day, .minute = minute};
    (void)conf_changes_apply(conf); /* only overrides need memory */
    conf->changes = saved;
}

/* Replace the configuration in force by that of a file, unless the file may be truncated. Overrides
 * and a drained node remain. */
static int edit_replace_config(struct change *change) {
    struct conf *in_force = change->conf;
    struct conf *file = change->spare;
    if (!change->allows_no_limits && conf_would_lose_all_limits(in_force, file)) {
        error_set(change->error, "%s: " CONF_LOSES_LIMITS, file->file);
        return SLOTSHARE_ECONFIG;
    }

    if (change->description->text != NULL) {
        /* Compare both at the same time of day. `in_force` has the limits of its last change, and
         * the file those of the wall clock. */
        apply_schedules(in_force, &in_force->changes);
        apply_schedules(file, &in_force->changes);

        /* The new rules will keep deleted users, too, so those are no difference. */
        (void)conf_keep_deleted_users(file, in_force);
        change->difference_count = conf_describe_differences(
            in_force, file, change->description->text, change->description->size);
    }

    /* Swap the two, but keep the runtime changes in force. */
    const struct conf_changes changes = in_force->changes;
    in_force->changes = file->changes;
    file->changes = changes;
    change->conf = file;
    change->spare = in_force;
    return SLOTSHARE_OK;
}

/* Load a file, and put it in force or only preview it.
 * @param description  gets what the file changes
 * @return as slotshare_reload_with() */
static int reload_from_file(slotshare *handle, const char *config, unsigned flags,
                            const struct error_text *description, const struct error_text *error) {
    struct change change = {.handle = handle,
                            .edit = edit_replace_config,
                            .ends_ceiling = true,
                            .error = error,
                            .allows_no_limits = (flags & SLOTSHARE_RELOAD_NO_LIMITS) != 0,
                            .description = description};
    void *rules = NULL;
    size_t size;

    int result = config_source_load_single_host(config, &change.spare, error);
    if (result == SLOTSHARE_OK && segment_is_clustered(&handle->segment)) {
        error_set(error,
                  "%s: a [cluster] section cannot come or go while workers run: end them, then "
                  "start them again",
                  config);
        result = SLOTSHARE_ECONFIG;
    }

    if (result == SLOTSHARE_OK && (flags & SLOTSHARE_RELOAD_DRY_RUN) != 0) {
        result = compile_previewed_change(&change, &rules, &size);
    } else if (result == SLOTSHARE_OK) {
        result = change_single_host_limits(&change, LOCK_WAIT_MS);
        if (result == SLOTSHARE_OK) {
            own_config_remove_marks(&handle->segment);
        }
    }

    free(rules);
    conf_free(change.spare);

    if (result == SLOTSHARE_OK && (flags & SLOTSHARE_RELOAD_COUNT) != 0) {
        return (int)change.difference_count;
    }
    return result;
}

int slotshare_reload(slotshare *handle, const char *config, char *text, size_t text_size) {
    const struct error_text error = {.text = text, .size = text_size};

    if (handle == NULL || config == NULL) {
        return SLOTSHARE_EINVAL;
    }
    return reload_from_file(handle, config, /* flags = */ 0, &discard_text, &error);
}

int slotshare_reload_with(slotshare *handle, const char *config, unsigned flags, char *text,
                          size_t text_size) {
    /* The differences are counted only while they are described, so that needs some buffer. */
    char scratch[16];
    const bool wants_text = text != NULL && text_size > 0;
    const struct error_text out = {.text = wants_text ? text : scratch,
                                   .size = wants_text ? text_size : sizeof scratch};
    const unsigned known_flags =
        SLOTSHARE_RELOAD_DRY_RUN | SLOTSHARE_RELOAD_NO_LIMITS | SLOTSHARE_RELOAD_COUNT;

    if (handle == NULL || config == NULL || (flags & ~known_flags) != 0) {
        return SLOTSHARE_EINVAL;
    }
    return reload_from_file(handle, config, flags, &out, &out);
}
