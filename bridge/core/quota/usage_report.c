/* SPDX-License-Identifier: MIT */
/*
 * What the coordinator knows from the members' reports of their quotas. After each commit and each
 * admission, a holder reports all quotas of which it has used more than its base share (rule 55). A
 * holder that has lost its state cannot list what it only assumes. It reports that as one fraction
 * of every quota, its *unlisted fraction* (rule 57). own_report.c has the member's side.
 */
#include "bridge/core/internal.h"

uint32_t fraction_of_limit(int64_t count, int64_t limit) {
    if (count >= limit) {
        return CORE_WHOLE;
    }
    return (uint32_t)((count * CORE_WHOLE + limit - 1) / limit);
}

uint32_t unlisted_fraction_of_member(const struct core *core, const struct peer *peer) {
    if (!peer->holds || peer->lead.report_epoch != core->committed.epoch) {
        return 0;
    }
    return peer->lead.unlisted_fraction;
}

bool any_member_has_unlisted_fraction(const struct core *core) {
    bool any = false;

    for (int i = 0; i < core->peers; i++) {
        if (!any) {
            any = unlisted_fraction_of_member(core, &core->peer[i]) != 0;
        }
    }
    return any;
}

bool member_usage_is_known(const struct core *core, const struct peer *peer) {
    return member_has_reported_quotas(core, peer, CORE_OMITS_NOTHING) ||
           (offline_note_covers_member(core, peer) && core->quota.inherited.reported);
}
