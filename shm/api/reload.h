/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Change the configuration while workers run, by publishing a new rule set in the segment (caps.h).
 *
 * On a single host, an operator can also override limits and drain the node without editing the
 * file. These runtime changes are part of the rule set, so they last as long as the segment.
 * The bridge stores them for the next one.
 *
 * A single host has no daemon that could end an override on time, so overrides expire lazily. What
 * an override allows above the configured limit is treated like a leased share in a cluster: the
 * host's session ends when the first such override does, and otherwise never. After that, an
 * acquire above the configured limit fails. The refused caller notices that the time has come,
 * loads the limits without the override, and retries. An override that lowers a limit expires in
 * the same way, because it only matters when it refuses a caller, and so does a day of warm_up. A
 * limit with hours is leased as a whole, until it closes. Monitors change nothing, and read a
 * private copy of the limits instead. All times are on the host's CLOCK_BOOTTIME.
 */
#include "conf/conf.h"
#include "shm/api/handle.h"
#include "shm/segment/segment.h"

/**
 * Compile a configuration for this segment.
 * @param rules  free() it in any case
 * @return SLOTSHARE_OK; SLOTSHARE_ECONFIG: it is too large; SLOTSHARE_ESYSTEM.
 */
int reload_compile_rules(const struct segment *segment, const struct conf *conf, void **rules,
                         size_t *size, const struct error_text *error);

/**
 * Compile a configuration and publish it as pending, instead of one that is pending already. Refuse
 * one that is too large.
 * @param owner  the caller's owner record
 * @return SLOTSHARE_OK, SLOTSHARE_ECONFIG, SLOTSHARE_ESYSTEM.
 */
int reload_publish_pending_rules(const struct segment *segment, uint32_t owner,
                                 const struct conf *conf, const struct error_text *error);

/** On a single host, call caps_set_ceiling_rules() while no other process changes the limits. The
 * ceiling lasts until the next call, or until a file is loaded.
 * @return SLOTSHARE_OK, SLOTSHARE_ESYSTEM. */
int reload_set_ceiling_rules(slotshare *handle, uint32_t owner, const void *rules, size_t size,
                             const struct error_text *error);

/** On a single host, add the overrides and the drain of an earlier segment to the runtime changes.
 * @param entries  their `ms` is their end on clock_boot()
 * @return as slotshare_override_set() */
int reload_restore_changes(slotshare *handle, const struct conf_changes *entries,
                           const struct error_text *error);

/** On a single host, put the last good configuration in force, without the checks of a reload.
 * @param conf  is freed, and set to NULL
 * @return as slotshare_reload() */
int reload_restore_config(slotshare *handle, struct conf **conf, const struct error_text *error);

/** On a single host, add the numbers of users that earlier rules had (deleted_users.h).
 * @return as slotshare_reload() */
int reload_restore_user_numbers(slotshare *handle, const char *numbers,
                                const struct error_text *error);

/** Remove the overrides that have ended from a private copy of the runtime changes. */
void reload_drop_expired_overrides(struct conf_changes *changes);

/** On a single host, return whether the rule set still contains an override that has expired.
 * Without overrides this costs one load. */
static inline bool reload_has_expired_override(const struct segment *segment) {
    /* On a single host, `session_end` is when the next override expires. acquire: whoever reads a
     * later expiry also sees the limits without the expired override. */
    uint64_t end = atomic_load_explicit(&segment->header->session_end, memory_order_acquire);
    return end != UINT64_MAX && !segment_is_clustered(segment) && clock_boot() >= end;
}

/** When reload_has_expired_override(): remove overrides that have ended, or wait until another
 * thread or process has removed them.
 * @return true: they are removed, try again; false: it failed, or took too long. */
bool reload_remove_expired_overrides(slotshare *handle);

/** When reload_has_expired_override(): return the rule set without these overrides, and its size.
 * Free it with free().
 * @return NULL: out of memory, or the limits are changing now. */
void *reload_rules_without_old_overrides(slotshare *handle, size_t *size);

/** Put the pending rule set in force, and end the overrides of the counters that it removes. */
void reload_commit_pending_rules(const struct segment *segment);
