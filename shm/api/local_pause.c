/* SPDX-License-Identifier: MIT */
#include "shm/api/local_pause.h"

#include <time.h>

#include "shm/limits/caps.h"

enum { LONG_AGO_MS = 1 };

void local_pause_read(const struct segment *segment, struct conf_changes *out) {
    const struct ruleset ceiling = caps_ceiling_rules(segment);
    const struct ruleset_summary about = ruleset_summary(&ceiling);
    *out = (struct conf_changes){0};
    if (ceiling.size == 0 || about.clustered || !segment_is_clustered(segment) ||
        conf_changes_parse(about.changes, strnlen(about.changes, CONF_CHANGES_TEXT), out) != 0) {
        return;
    }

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
        if (conf_override_find(&conf->changes, &other) == NULL &&
            conf_override_put(&conf->changes, &other) == NULL) {
            return false;
        }
    }
    return conf_changes_apply(conf) == 0;
}
