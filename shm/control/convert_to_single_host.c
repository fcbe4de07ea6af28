/* SPDX-License-Identifier: MIT */
/* Turn the segment of a cluster member into that of a single host, in place, so that workers keep
 * their handles and their slots. It is the reverse of convert_to_member.c.
 *
 * The flag changes first, because a clustered segment needs a rule set that has members. So the
 * rule set shows whether a conversion is complete, and the next one finishes one that is not. */
#include <string.h>
#include <time.h>

#include "conf/base/renamed.h"
#include "conf/time/wall_clock.h"
#include "shm/api/config_source.h"
#include "shm/api/reload.h"
#include "shm/control/convert.h"
#include "shm/control/private.h"
#include "shm/segment/liveness.h"
#include "shm/table/counter.h"
#include "shm/table/throttle.h"
#include "shm/wait/wait.h"

/* Add those overrides to the configuration that have not ended, and convert their ends to this
 * host's clock.
 * @param now  the time of day, in seconds
 * @return false: out of memory */
static bool put_active_overrides(struct conf_changes *changes, uint64_t now, struct conf *conf) {
    for (uint32_t i = 0; i < changes->overrides; i++) {
        struct conf_override *override = &changes->override[i];
        if (override->over || override->until <= now) {
            continue;
        }

        override->ms = clock_boot() + 1000 * (override->until - now);
        conf->changes.version++;
        if (conf_override_put(&conf->changes, override) == NULL) {
            return false;
        }
    }
    return true;
}

/* Give the configuration the overrides and renamed quotas of the cluster's rule set.
 * @return false: they are damaged, or there is no memory */
static bool copy_active_overrides_to_config(const struct ruleset *rules, struct conf *conf) {
    const uint64_t now = (uint64_t)time(NULL);
    struct conf_changes changes = {0};

    const bool is_copied = ruleset_read_changes(rules, &changes) == 0 &&
                           put_active_overrides(&changes, now, conf) &&
                           renamed_set(&conf->changes, changes.renamed);
    conf_changes_free(&changes);

    return is_copied && conf_changes_apply(conf) == 0;
}

/* Return whether this node holds shares under these rules; true also if they are damaged. */
static bool holds_shares(const struct ruleset *rules) {
    struct share_holders holders;
    uint64_t self = 0;
    return ruleset_members(rules, &holders, &self) != SLOTSHARE_OK || self != 0;
}

/* Remove what the protocol has left in the segment. The generation of the bridge goes on, because
 * the incarnation does, and members may remember both when this host joins again. */
static void clear_cluster_protocol_state(struct control *control, bool usage_known) {
    const struct segment *segment = &control->handle->segment;
    struct core_persistent state;

    control_load_protocol_state(control, &state);
    control_store_protocol_state(control,
                                 &(struct core_persistent){.generation = state.generation});
    control_set_coordinator(control, /* member = */ -1);
    control_forget_cluster_usage(segment);

    /* If the usage is known, record that for all windows. Otherwise the segment counts as new, so
     * that rate limits wait for one window. */
    if (usage_known) {
        control_note_checkpoint_written(control, /* time_ms = */ 0, /* known_above_s = */ 1);
    } else {
        /* relaxed: the store of header.clustered publishes this */
        __atomic_store_n(&segment->header->created, clock_boot(), __ATOMIC_RELAXED);
    }

    /* Forget the grants and the ceilings. */
    for (uint32_t i = 0;
         (i = counter_bitmap_next(segment, segment->known, i)) != COUNTER_BITMAP_END; i++) {
        control_set_contended(control, i, /* contended = */ false);
        control_forget_grant(control, i);
        control_unpin_counter(control, i);
    }

    struct throttle_entry throttle;
    for (uint32_t next = 0; throttle_next(segment, &next, &throttle);) {
        (void)throttle_set_ceiling(segment, throttle.index, UINT32_MAX); /* no ceiling */
    }
}

/* Mark the segment as that of a single host, and then replace its rule set. The caller holds the
 * lock of convert_lock_limits().
 * @param conf  gets the overrides that are in force */
static int convert_to_single_host(struct control *control, struct conf *conf, bool *usage_known,
                                  const struct error_text *error) {
    const struct segment *segment = &control->handle->segment;
    struct header *header = segment->header;
    const struct ruleset rules = segment_rules(segment, NULL);
    if (!ruleset_summary(&rules).clustered) {
        *usage_known = true; /* there is nothing to convert */
        return SLOTSHARE_OK;
    }

    if (!copy_active_overrides_to_config(&rules, conf)) {
        error_set(error, "%s: no memory, or the overrides in it are damaged", segment->path);
        return SLOTSHARE_EDAMAGED;
    }

    /* A node that holds no shares, such as one that was removed, need not know the usage. */
    *usage_known = *usage_known || !holds_shares(&rules);
    clear_cluster_protocol_state(control, *usage_known);

    /* seq_cst. Without a session, workers keep to their reserves until the conversion is
     * complete. */
    atomic_store(&header->clustered, 0);
    const int result = reload_publish_pending_rules(segment, control->me, conf, error);
    if (result != SLOTSHARE_OK) {
        return result;
    }
    caps_activate_pending_rules(segment);
    caps_set_ceiling_rules(segment, control->me, /* rules = */ NULL, /* size = */ 0);

    const int64_t clock_offset = wall_clock_offset(clock_boot());
    /* seq_cst: a reader of the session's end also sees the offset and the caps. */
    atomic_store(&header->clock_offset, clock_offset);
    atomic_store(&header->session_end, conf_changes_next_expiry(conf, clock_offset));

    caps_restore_to_active_rules(segment, /* died = */ true);
    wait_wake_all_of_segment(segment);
    return SLOTSHARE_OK;
}

int control_convert_to_single_host(struct control *control, struct conf *conf, bool *usage_known,
                                   char *error_buffer, size_t error_size) {
    const struct error_text error = {.text = error_buffer, .size = error_size};
    if (!control_segment_exists(control)) {
        *usage_known = false;
        return SLOTSHARE_OK;
    }

    int result =
        handle_open(&control->handle, &control->paths, &(struct config_source){.conf = conf},
                    /* read_only = */ false, OWNER_BRIDGE, &error);
    if (result != SLOTSHARE_OK) {
        return result;
    }
    control->me = control->handle->leader;

    result = convert_lock_limits(control->handle, &error);
    if (result != SLOTSHARE_OK) {
        return result;
    }

    result = convert_to_single_host(control, conf, usage_known, &error);
    liveness_unlock_singleton_task(&control->handle->segment.header->changing);
    return result;
}
