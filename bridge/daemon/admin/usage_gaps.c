/* SPDX-License-Identifier: MIT */
/* Find why the usage of a member can be missing: see usage_gaps.h. */
#include "bridge/daemon/admin/usage_gaps.h"

#include "bridge/daemon/admin/reply.h"
#include "bridge/daemon/status/health_tables.h"

enum gap { GAP_NONE, GAP_SILENT, GAP_STARTING, GAP_CUT, GAP_TABLE_FULL };

static const struct {
    const char *cause;
    const char *why; /* what follows the name of the host in a sentence */
} gaps[] = {
    [GAP_SILENT] = {"silent", "is not in contact, so what it has sent can be missing"},
    [GAP_STARTING] = {"starting",
                      "has not yet reported all that it has sent: ask again in some seconds"},
    [GAP_CUT] = {"table-full",
                 "has so many senders that it may report only the most used: ask there for others"},
    [GAP_TABLE_FULL] = {"table-full",
                        "has reported senders for which this host has no room: ask there for them"},
};

static enum gap gap_of_member(const struct daemon *daemon, const struct member_status *status) {
    const struct member *member = status->member;

    if (member->self || status->witness) {
        return GAP_NONE;
    }
    if (status_is_silent(status)) {
        return GAP_SILENT;
    }
    if (!usage_member_state(daemon->totals, member->place).is_known) {
        return GAP_STARTING;
    }
    if (health_member_may_omit_rates(daemon, member)) {
        return GAP_CUT;
    }
    return usage_table_row_count(daemon->totals) == USAGE_COUNTERS_MAX ? GAP_TABLE_FULL : GAP_NONE;
}

enum usage_coverage usage_coverage_of_member(const struct daemon *daemon,
                                             const struct member_status *status, bool is_reported) {
    const enum gap gap = gap_of_member(daemon, status);

    if (gap == GAP_SILENT) {
        return USAGE_BOUNDED;
    }
    return gap == GAP_NONE || is_reported ? USAGE_COMPLETE : USAGE_PARTIAL;
}

json_t *usage_gaps_json(const struct daemon *daemon) {
    json_t *list = json_array();

    status_each_member(&daemon->status, each) {
        const enum gap gap = gap_of_member(daemon, each);
        if (gap == GAP_NONE) {
            continue;
        }

        char text[PROBLEM_PART_MAX];
        (void)snprintf(text, sizeof text, "%s %s", each->member->name, gaps[gap].why);
        /* clang-format off */
        (void)json_array_append_new(list, json_pack("{s:o, s:s, s:o}",
            "host", text_to_json_string(each->member->name),
            "cause", gaps[gap].cause,
            "text", text_to_json_string(text)));
        /* clang-format on */
    }
    return list;
}
