/* SPDX-License-Identifier: MIT */
#pragma once
/** Whether an override of a section or of one counter limits anything. */
#include "conf/conf.h"
#include "conf/ruleset/ruleset.h"

/** @param rules  compiled from `conf`
 * @return a clause about the configuration; NULL: the override has an effect */
static inline const char *conf_why_override_limits_nothing(const struct conf *conf,
                                                           const struct ruleset *rules,
                                                           const struct conf_override *override) {
    struct ruleset_match match;

    if (override->counter[0] == '\0') {
        return conf_why_override_is_ineffective(conf, override);
    }
    if (ruleset_resolve_written(rules, override->counter, &match) != SLOTSHARE_OK ||
        match.limit < 0) {
        return "no limit has that counter";
    }
    return NULL;
}
