/* SPDX-License-Identifier: MIT */
#pragma once
/** How much of a limit is used. */
#include "shm/monitor/mail/limits.h"

static inline bool bound_is_per_node(const struct bound *bound) {
    return (bound->flags & SLOTSHARE_DETAIL_PER_NODE) != 0;
}

/* Return how much of a limit is used: on this host if the limit is per node, and otherwise in
 * the cluster, but at least as much as on this host. */
static inline int bound_usage(const struct bound *bound) {
    const bool is_local = bound_is_per_node(bound) || bound->in_use > bound->cluster_in_use;
    return is_local ? bound->in_use : bound->cluster_in_use;
}

/* Nine tenths count as all, because the cluster's sum lags, and the last slots are often on their
 * way between hosts. */
static inline bool bound_is_nearly_used(const struct bound *bound) {
    return INT64_C(10) * bound_usage(bound) >= INT64_C(9) * bound->limit;
}
