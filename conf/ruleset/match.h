/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Turn a rule that a lookup has found into a *match* (struct ruleset_match): its limit, and the
 * name of the counter that the connection counts against. The rule can be damaged, so each value is
 * brought into its valid range. Only resolve.c and match.c use this header.
 */
#include <stdbool.h>
#include <stdint.h>

#include "conf/ruleset/connection_names.h"
#include "conf/ruleset/format.h"

static inline enum conf_option rule_option(const struct compiled_rule *rule) {
    const uint32_t option = load32(&rule->option);
    return option < CONF_OPTIONS ? (enum conf_option)option : CONF_OPEN;
}

/** If the rule is damaged, return 0, which refuses everything. */
static inline int32_t rule_limit(const struct compiled_rule *rule) {
    const int32_t limit = __atomic_load_n(&rule->limit, __ATOMIC_RELAXED);
    const bool is_valid = limit >= SLOTSHARE_UNLIMITED && limit <= CONF_LIMIT_MAX;
    return is_valid ? limit : 0;
}

/** Return whether a rule refuses nothing, as conf_is_observe_only() does for a limit. */
static inline bool rule_is_observe_only(uint32_t flags, int32_t limit) {
    return (flags & COMPILED_OBSERVED) != 0 && (flags & COMPILED_OVERRIDDEN) == 0 && limit >= 0;
}

/** Fill in a limit and its counter.
 * @param rule  NULL: no section sets the option, so there is no limit */
void match_fill(const struct compiled *compiled, const struct connection_names *names,
                const struct compiled_rule *rule, enum conf_option option,
                struct ruleset_match *out);

/** Move the last match to its place in the order of struct ruleset_matches. */
void match_sort_last_into_place(struct ruleset_matches *matches);
