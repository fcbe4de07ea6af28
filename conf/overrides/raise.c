/* SPDX-License-Identifier: MIT */
/*
 * A *raise* gives one sender a higher rate under a [limit] that counts each sender. It is an
 * override with `is_raise` and the name of the sender's counter:
 *
 *     [override counter "limit:each,sender:bob@a.example,recipients"]
 *
 * The counter keeps its name, and so what it has counted. A raise is part of the digest, so a
 * cluster commits it like any higher limit. It never lowers a limit, and never opens one that hours
 * or an override have closed.
 */
#include <stdlib.h>

#include "conf/base/parser.h"
#include "conf/overrides/apply_steps.h"

static const struct conf_limit *find_limit_of_raise(const struct conf *conf,
                                                    const struct conf_override *raise) {
    const struct conf_limit wanted = conf_override_to_limit(raise);
    return section_find(conf, conf->limits, &wanted);
}

const char *changes_why_raise_is_ineffective(const struct conf *conf,
                                             const struct conf_override *raise) {
    const struct conf_limit *limit = find_limit_of_raise(conf, raise);

    if (limit == NULL || !conf_counts_per_sender(limit)) {
        return "the configuration has no [limit] of this name that counts each sender";
    }
    if (conf_is_per_node(limit->option)) {
        return "each host has this limit by itself, so only the file can raise it";
    }
    if (raise->limit < 0) {
        return "one sender can get a higher number, but not 'unlimited'";
    }
    return NULL;
}

int changes_apply_raises(struct conf *conf) {
    const struct conf_changes *changes = &conf->changes;
    conf->raises = 0;

    for (uint32_t i = 0; i < changes->overrides; i++) {
        const struct conf_override *raise = &changes->override[i];
        if (!raise->is_raise || raise->over ||
            changes_why_raise_is_ineffective(conf, raise) != NULL) {
            continue;
        }

        const int32_t for_others = find_limit_of_raise(conf, raise)->limit;
        if (for_others <= 0 || raise->limit <= for_others) {
            continue;
        }

        struct conf_raise *list = reallocarray(conf->raise, conf->raises + 1, sizeof *list);
        if (list == NULL) {
            return -1;
        }
        conf->raise = list;

        struct conf_raise *added = &list[conf->raises++];
        *added = (struct conf_raise){.limit = raise->limit, .until = raise->until};
        memcpy(added->counter, raise->counter, sizeof added->counter);
    }
    return 0;
}
