/* SPDX-License-Identifier: MIT */
/*
 * How complete the members' reports of their quotas are. After each commit and each admission, a
 * holder reports all quotas of which it has used more than its base share (rule 55). A holder that
 * has lost its state cannot list what it only assumes. It reports that *unlisted usage* as one
 * fraction of every quota, `rates_excess` (rule 57).
 *
 * The coordinator asks here what it knows from these reports. A member prepares its own in
 * core_report_quotas_read().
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

/* A fraction of 0 would say that all usage is listed. */
enum { SMALLEST_FRACTION = 1 };

/* Note by which fraction of a limit this node's base share among `lost_among`, the holders when it
 * lost its state, can exceed that among the present `holders`. */
static void set_unlisted_fraction(struct core *core, const struct share_holders *lost_among,
                                  const struct share_holders *holders) {
    const int32_t old_fraction =
        (int32_t)fraction_of_limit(1, share_holders_min_recent_count(lost_among));
    const int32_t new_fraction = CORE_WHOLE / (int32_t)holders->count;
    core->quota.unlisted_fraction =
        (uint32_t)core_max(old_fraction - new_fraction, SMALLEST_FRACTION);

    /* If parts were quarantined, it may have inherited usage that it never reported. */
    if (share_holders_min_recent_count(lost_among) < lost_among->count) {
        core->quota.unlisted_fraction = CORE_WHOLE;
    }
}

/* Rule 57: a node that has lost its state cannot list the quotas whose usage it only assumes. If
 * its base shares have fallen since, it reports the difference as a fraction of a limit. */
void core_report_quotas_read(struct core *core, const struct share_holders *lost_among,
                             enum core_omits omits) {
    const struct share_holders *holders = &core->rates.committed;

    core->quota.unlisted_fraction = 0;
    if (lost_among != NULL && !share_holders_keep_base_shares(lost_among, holders)) {
        set_unlisted_fraction(core, lost_among, holders);
    }

    core->quota.report_is_ready = true;
    core->quota.assumes_usage = lost_among != NULL;
    core->quota.report_omits = omits;
    reset_leave_acknowledgement(core);
    local_resend_records(core);
}
