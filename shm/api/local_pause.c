/* SPDX-License-Identifier: MIT */
/*
 * Read and edit the pauses of a member whose bridge is down. They are stored as the runtime
 * changes of its ceiling rule set.
 *
 * That rule set also repeats the overrides of the cluster. To keep the two kinds apart, an
 * override of the cluster is stored with the end time LONG_AGO_MS, which no pause has. An edit
 * has three steps:
 *
 *   1. local_pause_begin_edit() separates the pauses from the cluster's overrides.
 *   2. The caller changes the pauses, as it would change the overrides of a single host.
 *   3. local_pause_finish_edit() adds the cluster's overrides again, with that mark.
 */
#include "shm/api/local_pause.h"

#include <time.h>

#include "conf/base/renamed.h"
#include "shm/limits/caps.h"

/* The end time that marks an override in the ceiling as the cluster's, and not as a pause. */
enum { LONG_AGO_MS = 1 };

void local_pause_read(const struct segment *segment, struct conf_changes *out) {
    const struct ruleset ceiling = caps_ceiling_rules(segment);
    const struct ruleset_summary summary = ruleset_summary(&ceiling);

    *out = (struct conf_changes){0};

    /* A ceiling with members is from a bridge, and has no pauses. */
    if (ceiling.size == 0 || summary.clustered || !segment_is_clustered(segment)) {
        return;
    }
    if (ruleset_read_changes(&ceiling, out) != 0) {
        return;
    }

    /* Drop the cluster's overrides. Go backwards, because entries are removed on the way. */
    uint32_t i = out->overrides;
    while (i > 0) {
        i--;
        if (out->override[i].ms == LONG_AGO_MS) {
            conf_override_remove(out, &out->override[i]);
        }
    }
}

struct conf *local_pause_begin_edit(const struct segment *segment,
                                    struct conf_changes *cluster_changes) {
    const struct ruleset ceiling = caps_ceiling_rules(segment);
    const struct ruleset rules = ceiling.size != 0 ? ceiling : segment_rules(segment, NULL);
    struct conf *conf = NULL;

    *cluster_changes = (struct conf_changes){0};
    if (ruleset_decompile(&rules, &conf) != 0) {
        return NULL;
    }

    *cluster_changes = conf->changes;
    local_pause_read(segment, &conf->changes);
    conf_changes_set_time(&conf->changes, time(NULL));

    /* An existing ceiling has both kinds, so remove the pauses from the cluster's overrides. */
    uint32_t i = cluster_changes->overrides;
    while (i > 0) {
        i--;
        if (conf_override_find(&conf->changes, &cluster_changes->override[i]) != NULL) {
            conf_override_remove(cluster_changes, &cluster_changes->override[i]);
        }
    }
    return conf;
}

bool local_pause_finish_edit(struct conf *conf, const struct conf_changes *cluster_changes) {
    for (uint32_t i = 0; i < cluster_changes->overrides; i++) {
        struct conf_override marked = cluster_changes->override[i];
        marked.ms = LONG_AGO_MS;

        if (conf_override_find(&conf->changes, &marked) != NULL) {
            continue; /* a pause takes its place */
        }
        if (conf_override_put(&conf->changes, &marked) == NULL) {
            return false;
        }
    }

    return renamed_set(&conf->changes, cluster_changes->renamed) && conf_changes_apply(conf) == 0;
}
