/* SPDX-License-Identifier: MIT */
/* Read and edit the pauses that a member stores in its ceiling rule set while its bridge is
 * down. */
#include "shm/api/local_pause.h"

#include <time.h>

#include "shm/limits/caps.h"

/* The end time that marks an override in the ceiling as the cluster's, and not as a pause. */
enum { LONG_AGO_MS = 1 };

void local_pause_read(const struct segment *segment, struct conf_changes *out) {
    const struct ruleset ceiling = caps_ceiling_rules(segment);
    const struct ruleset_summary summary = ruleset_summary(&ceiling);

    /* A ceiling with members is from a bridge, and has no pauses. */
    *out = (struct conf_changes){0};
    if (ceiling.size == 0 || summary.clustered || !segment_is_clustered(segment)) {
        return;
    }
    if (conf_changes_parse(summary.changes, strnlen(summary.changes, CONF_CHANGES_TEXT), out) !=
        0) {
        return;
    }

    /* Go backwards, because entries are removed on the way. */
    for (uint32_t i = out->overrides; i-- > 0;) {
        if (out->override[i].ms == LONG_AGO_MS) {
            conf_override_remove(out, &out->override[i]);
        }
    }
}

struct conf *local_pause_begin_edit(const struct segment *segment, struct conf_changes *others) {
    const struct ruleset ceiling = caps_ceiling_rules(segment);
    const struct ruleset rules = ceiling.size != 0 ? ceiling : segment_rules(segment, NULL);
    struct conf *conf = NULL;

    *others = (struct conf_changes){0};
    if (ruleset_decompile(&rules, &conf) != 0) {
        return NULL;
    }

    *others = conf->changes;
    local_pause_read(segment, &conf->changes);
    conf_changes_set_time(&conf->changes, time(NULL));

    /* The pauses themselves are not among the others. */
    for (uint32_t i = others->overrides; i-- > 0;) {
        if (conf_override_find(&conf->changes, &others->override[i]) != NULL) {
            conf_override_remove(others, &others->override[i]);
        }
    }
    return conf;
}

bool local_pause_finish_edit(struct conf *conf, const struct conf_changes *others) {
    for (uint32_t i = 0; i < others->overrides; i++) {
        struct conf_override other = others->override[i];
        other.ms = LONG_AGO_MS;

        if (conf_override_find(&conf->changes, &other) != NULL) {
            continue; /* a pause takes its place */
        }
        if (conf_override_put(&conf->changes, &other) == NULL) {
            return false;
        }
    }

    return conf_changes_apply(conf) == 0;
}
