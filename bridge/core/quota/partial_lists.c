/* SPDX-License-Identifier: MIT */
/*
 * The coordinator's side of lists that omit quotas; own_report.c has the member's. A *quota* is a
 * rate limit with a long window, whose usage each host stores. A join (the request for a session)
 * lists every counter above the reserve, and the *report* after a commit lists every quota above
 * the base share. A daily quota for each domain can have more of those than any table or message
 * holds, and a member that could not join would hold up all of its mail for a day.
 *
 * So the member lists what fits, and says how much it can have used of the rest (enum
 * core_omits, whose values rise from NOTHING to ANY). If that is at most its base share, the
 * coordinator counts the base share, as for any member in a session. If it can be more, the
 * coordinator knows a quota's usage only when the member has sent its record, which each member
 * does as soon as the quota is contended. "Rule N" refers to docs/internals/protocol-rules.md.
 */
#include "bridge/core/internal.h"

bool partial_list_may_omit_counter(const struct peer *peer, const struct counter *counter) {
    return peer->lead.omits != CORE_OMITS_NOTHING &&
           (counter->limit.stored || counter->pending.stored);
}

bool member_has_omitted_quotas(const struct core *core, const struct peer *peer) {
    return peer->lead.omits >= CORE_OMITS_ANY && !core->quota.usage_known;
}

/* Rule 60: the usage of an omitted quota stays in `unaccounted` until the member sends its record.
 */
bool account_lacks_record_of(const struct core *core, const struct account *account,
                             const struct peer *peer) {
    return account_entry(core, account, peer)->listed_in != core->committed.epoch;
}

bool member_has_reported_quotas(const struct core *core, const struct peer *peer,
                                enum core_omits max_omits) {
    return peer->lead.report_epoch == core->committed.epoch && peer->lead.report_omits <= max_omits;
}

/* Rules 55 and 60: after each commit and admission, a member reports its quotas in one heartbeat,
 * and says how much it has left out. */
void partial_list_note_quota_report(const struct core *core, const struct core_heartbeat *heartbeat,
                                    struct peer *peer) {
    struct coordinator_view *lead = &peer->lead;

    if (!heartbeat->all_rates || heartbeat->epoch != core->committed.epoch) {
        return;
    }

    lead->report_epoch = heartbeat->epoch;
    lead->unlisted_fraction = (uint32_t)core_min_u64(heartbeat->rates_excess, CORE_WHOLE);
    lead->report_omits = heartbeat->incomplete ? CORE_OMITS_ANY : heartbeat->omits;

    /* A complete report lists all quotas above their base shares, also those that the join omitted.
     */
    if (lead->report_omits == CORE_OMITS_NOTHING && lead->omits >= CORE_OMITS_ANY) {
        lead->omits = CORE_OMITS_WITHIN_BASE_SHARE;
    }
}
