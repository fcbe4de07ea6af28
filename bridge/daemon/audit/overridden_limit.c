/* SPDX-License-Identifier: MIT */
/*
 * Find the limit that is in force for the section of an override. The audit log records it as the
 * limit before a change, and compares it with the override to see whether that applies already.
 *
 * It is the limit of the committed configuration, unless that of the pending one is lower, or is
 * higher and already in use.
 */
#include "bridge/daemon/audit/write_internal.h"
#include "conf/base/parser.h"

/* Return the limit that applies to an override's section in this configuration, or else to its
 * counter in these rules; LIMIT_UNKNOWN: neither has one. */
static int32_t find_overridden_limit(const struct conf *conf, struct ruleset rules,
                                     const struct conf_override *override) {
    const struct conf_limit wanted = conf_override_to_limit(override);
    struct ruleset_match match;
    char counter[SLOTSHARE_COUNTER_MAX + 1];
    const struct conf_limit *found = section_find(conf, conf->limits, &wanted);

    daemon_audit_format_counter_name(override, counter);
    if (found != NULL && !override->is_raise) {
        return found->limit;
    }
    if (rules.size > 0 && ruleset_resolve_written(&rules, counter, &match) == SLOTSHARE_OK) {
        return match.limit;
    }
    return LIMIT_UNKNOWN;
}

int32_t daemon_section_limit_in_force(const struct daemon *daemon,
                                      const struct conf_override *override) {
    const struct configs *configs = &daemon->configs;

    if (!daemon->serving || configs->committed.conf == NULL) {
        return LIMIT_UNKNOWN;
    }

    const int32_t committed =
        find_overridden_limit(configs->committed.conf, control_rules(daemon->control), override);
    int32_t pending = committed;
    if (configs->pending.conf != NULL) {
        pending = find_overridden_limit(configs->pending.conf,
                                        control_pending_rules(daemon->control), override);
    }

    /* A lower limit applies before its commit. Compare unsigned numbers, so that "unlimited" and
     * LIMIT_UNKNOWN are the highest. */
    const bool is_lower = (uint32_t)pending < (uint32_t)committed;
    if (is_lower || core_uses_pending_higher_limit(daemon->core)) {
        return pending;
    }
    return committed;
}
