/* SPDX-License-Identifier: MIT */
/*
 * Apply lower limits at once. A configuration that cannot be proposed yet already lowers the limits
 * of this host, by a *ceiling*: a second rule set in the segment, which can only lower what the
 * committed one allows. Its higher limits wait for the commit.
 *
 * There is only one such rule set. It is made from the first of these that exists:
 * - a configuration that waits to be proposed (find_queued_config());
 * - the latest configuration, if its opening hours differ at the present minute;
 * - an edit that was refused because it may be truncated.
 */
#include <string.h>

#include "bridge/daemon/config/lower_limits.h"
#include "bridge/daemon/driver/override_list.h"
#include "conf/time/hours.h"

/* @return the configuration that waits to be proposed, the first if several do; NULL: none. */
static const struct config_version *find_queued_config(const struct daemon *daemon) {
    const struct configs *configs = &daemon->configs;

    /* A configuration that the others have committed without this node waits until it is loaded
     * here. */
    if (configs->foreign.conf != NULL) {
        return &configs->foreign;
    }

    /* This node's file waits until the promised configuration is committed. */
    if (configs->queued.conf != NULL) {
        return &configs->queued;
    }

    /* So do runtime changes, which make_ceiling_config() adds. */
    return daemon->due.changes ? daemon_latest_config(daemon) : NULL;
}

/* Copy a configuration with the present runtime changes, as of the minute in
 * daemon->changes.closed_at. Ignore the drains of other members, because their shares may not be
 * given away while they may still use them. @return 0; -1: out of memory */
static int make_ceiling_config(const struct daemon *daemon, const struct config_version *from,
                               struct config_version *out) {
    struct conf_changes changes;

    if (daemon_changes_snapshot(daemon, &changes) != 0) {
        return -1;
    }

    for (uint32_t i = 0; i < changes.nodes; i++) {
        struct conf_node *node = &changes.node[i];
        if (node->drained && strcmp(node->name, daemon->conf->node) != 0) {
            node->drained = false;
        }
    }
    if (hours_any_limit_has_schedule(from->conf)) {
        changes.minute = daemon->changes.closed_at;
        if (changes.version == 0) {
            changes.version = 1; /* so that the minute is written */
        }
    }

    int result = config_version_with_changes(out, from, &changes);
    conf_changes_free(&changes);
    if (result == 0) {
        out->conf->foreign = from == &daemon->configs.foreign;
    }
    return result;
}

/* Cap this host's workers at the limits of a configuration. from: NULL: remove that ceiling */
static void enforce_lower_limits_locally(struct daemon *daemon, const struct config_version *from) {
    struct config_version ceiling = {0};
    char error[1024] = "out of memory";

    const bool out_of_memory = from != NULL && make_ceiling_config(daemon, from, &ceiling) != 0;
    if (out_of_memory || control_set_ceiling_rules(daemon->control, ceiling.conf, error,
                                                   sizeof error) != SLOTSHARE_OK) {
        log_event(daemon->log, LOG_LEVEL_ERROR, "limits_not_lowered", "reason", error, NULL);
    }
    config_version_free(&ceiling);
}

void daemon_close_scheduled_limits(struct daemon *daemon) {
    if (hours_any_limit_has_schedule(daemon_latest_config(daemon)->conf)) {
        enforce_lower_limits_locally(daemon, daemon_latest_config(daemon));
    }
}

/* The ceiling also closes hours: see daemon_time_for_proposed_opening_hours(). */
void daemon_enforce_queued_lower_limits(struct daemon *daemon) {
    const struct config_version *from = find_queued_config(daemon);
    const struct config_version *latest = daemon_latest_config(daemon);
    struct changes *changes = &daemon->changes;

    if (!daemon->due.ceiling || !daemon->serving) {
        return;
    }
    if (from == NULL && changes->clock_offset == 0 && hours_any_limit_has_schedule(latest->conf)) {
        return; /* until the time is known, the hours stay as they are */
    }

    daemon->due.ceiling = false;
    changes->closed_at = changes->clock_offset != 0 ? changes->now.minute : 0;
    if (from == NULL && hours_differ_between_minutes(latest->conf, latest->conf->changes.minute,
                                                     changes->closed_at)) {
        from = latest;
    }
    if (from == NULL && daemon->last_good.partial.conf != NULL) {
        /* This comes last, because a truncated file may lack limits that the others have. */
        from = &daemon->last_good.partial;
    }
    enforce_lower_limits_locally(daemon, from);
}
