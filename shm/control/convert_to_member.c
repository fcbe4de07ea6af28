/* SPDX-License-Identifier: MIT */
/* Turn the segment of a single host into that of a cluster member, in place. A new segment would
 * have to wait until every worker has closed the old one, and would not know what the rate limits
 * have counted. Here workers keep their handles and their slots, because they read header.clustered
 * again for each decision.
 *
 * The rule set changes first, because a clustered segment needs one that has members. A bridge that
 * dies before the flag is set leaves a single host, which its successor converts again. */
#include <errno.h>
#include <time.h>

#include "shm/api/config_source.h"
#include "shm/api/reload.h"
#include "shm/control/convert.h"
#include "shm/control/private.h"
#include "shm/limits/caps.h"
#include "shm/segment/incompatible.h"
#include "shm/segment/liveness.h"
#include "shm/segment/lock.h"
#include "shm/wait/wait.h"

bool control_is_single_host_segment(const struct control *control) {
    struct segment segment = control->paths;
    const bool is_usable = segment_map(&segment, /* read_only = */ true, NULL) == SLOTSHARE_OK &&
                           !segment_from_other_boot(&segment) && !segment_is_closed(&segment);
    const bool is_single_host = is_usable && !segment_is_clustered(&segment);

    segment_unmap(&segment);
    return is_single_host;
}

int convert_lock_limits(slotshare *handle, const struct error_text *error) {
    const struct timespec pause = {.tv_nsec = 1000000}; /* 1 ms */
    struct segment *segment = &handle->segment;

    for (int waited_ms = 0; waited_ms <= LOCK_WAIT_MS; waited_ms++) {
        if (liveness_try_lock_singleton_task(segment, segment_liveness_probe_fd(segment),
                                             &segment->header->changing, handle->leader)) {
            return SLOTSHARE_OK;
        }
        (void)nanosleep(&pause, NULL);
    }

    errno = ETIMEDOUT;
    return segment_describe_errno(segment->lock_path, "change limits", error);
}

/* Read the overrides and the drain that are in force. `out` stays as it is if that fails. */
static void copy_runtime_changes(const struct segment *segment, struct conf_changes *out) {
    struct conf *conf = NULL;
    if (incompatible_segment_read_config(segment, /* with_changes = */ true, &conf)) {
        *out = conf->changes;
        conf->changes = (struct conf_changes){0};
    }
    conf_free(conf);
}

/* Replace the rule set, and then mark the segment as clustered. The caller holds the lock of
 * convert_lock_limits().
 * @param changes  gets the overrides and the drain that were in force until now */
static int convert_to_member(slotshare *handle, const struct conf *conf,
                             struct conf_changes *changes, const struct error_text *error) {
    const struct segment *segment = &handle->segment;
    struct header *header = segment->header;

    /* Finish the change of a process that has died in it. */
    caps_activate_pending_rules(segment);
    copy_runtime_changes(segment, changes);

    const int result = reload_publish_pending_rules(segment, handle->leader, conf, error);
    if (result != SLOTSHARE_OK) {
        return result;
    }
    caps_activate_pending_rules(segment);

    /* To the protocol this is a new incarnation, because another host may have had its name until
     * now. So it counts as just created. Rules 6, 38 and 42: such a host is silent at first, and
     * knows neither what it has lent nor what it has sent.
     * Only a sole member has lent nothing, so it can use its reserve at once, unless overrides must
     * be restored first. relaxed: the next store publishes this one */
    if (conf->members > 1 || changes->overrides > 0) {
        __atomic_store_n(&header->created, clock_boot(), __ATOMIC_RELAXED);
    }

    /* The flag changes before the session ends, because on a single host a session that has ended
     * makes workers reload. Until the second store, they take no more than they could before. Both
     * stores are seq_cst. */
    atomic_store(&header->clustered, 1);
    atomic_store(&header->session_end, 0);

    caps_restore_to_active_rules(segment, /* died = */ true);
    wait_wake_all_of_segment(segment);
    return SLOTSHARE_OK;
}

int control_convert_to_member(struct control *control, const struct conf *conf,
                              struct conf_changes *changes, char *error_buffer, size_t error_size) {
    const struct error_text error = {.text = error_buffer, .size = error_size};
    slotshare *handle = NULL;
    *changes = (struct conf_changes){0};
    if (!control_is_single_host_segment(control)) {
        return SLOTSHARE_OK;
    }

    int result = handle_open(&handle, &control->paths, &(struct config_source){.conf = conf},
                             /* read_only = */ false, OWNER_BRIDGE, &error);
    if (result != SLOTSHARE_OK) {
        return result;
    }

    result = convert_lock_limits(handle, &error);
    if (result == SLOTSHARE_OK) {
        result = convert_to_member(handle, conf, changes, &error);
        liveness_unlock_singleton_task(&handle->segment.header->changing);
    }
    slotshare_close(handle);

    /* Rules that do not fit this segment are no error here. control_open_member_segment() then
     * replaces the segment when it is unused. */
    if (result == SLOTSHARE_ECONFIG) {
        return SLOTSHARE_OK;
    }
    return result;
}
