/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Find the longest windows among the rate limits of a cluster, which decide how long mail that was
 * sent can still count.
 */
#include "conf/conf.h"

/** The longest windows of the rate limits that members share, in seconds; 0: there is none. */
struct conf_windows {
    uint32_t longest;
    /** The longest window up to CONF_SECONDS_STORED, in seconds; no bridge stores its usage. */
    uint32_t unstored;
};

static inline struct conf_windows conf_longest_rate_windows(const struct conf *conf) {
    struct conf_windows windows = {0, 0};
    for (size_t i = 0; i < conf->limits; i++) {
        const uint32_t seconds =
            conf_is_per_node(conf->limit[i].option) ? 0 : conf->limit[i].seconds;
        if (seconds > windows.longest) {
            windows.longest = seconds;
        }
        if (seconds > windows.unstored && seconds <= CONF_SECONDS_STORED) {
            windows.unstored = seconds;
        }
    }
    return windows;
}

/** Return whether members share a quota: a rate limit whose usage they store. */
static inline bool conf_has_quota(const struct conf *conf) {
    return conf != NULL && conf_longest_rate_windows(conf).longest > CONF_SECONDS_STORED;
}
