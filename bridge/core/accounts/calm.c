/* SPDX-License-Identifier: MIT */
/*
 * End the account of a counter that is no longer contended.
 *
 * An account is *calm* while no member wants more than its share, or than its *base share*, which
 * it has without an account. When that has lasted for the timer `calm`, the base shares replace the
 * targets of each division (allocate.c). Once all members have confirmed them, the account is
 * dropped.
 *
 * "Rule N" refers to docs/internals/protocol-rules.md.
 */
#include "bridge/core/accounts/targets.h"
#include "bridge/core/internal.h"

/* Return its base share, or less if a pending file of the member allows less. */
static int32_t effective_base_share(const struct demand *demand) {
    return core_min(demand->base_share, demand->entry->pending_cap);
}

static bool wants_more_than_a_share(const struct demand *demand) {
    return demand->entry->wants > demand->entry->share || demand->entry->wants > demand->base_share;
}

static bool has_confirmed_base_share(const struct account *account, const struct demand *demand) {
    const struct account_entry *entry = demand->entry;

    return entry->outstanding == effective_base_share(demand) && entry->confirmed &&
           entry->grant_limit == account->grant_limit;
}

static bool lacks_session(const struct peer *peer) {
    return peer->lead.state != PEER_NONE && !has_confirmed_session(peer);
}

static bool all_members_have_session(const struct core *core) {
    bool all = true;

    for (int i = 0; i < core->peers; i++) {
        if (all && lacks_session(&core->peer[i])) {
            all = false;
        }
    }
    return all;
}

/* What the members' shares and demands say about a return to the base shares. */
struct calm_survey {
    bool needs_account;         /* the base shares would not do */
    bool all_at_base_share;     /* each member has confirmed its base share, and holds no more */
    int64_t beyond_base_shares; /* table.total, less the base shares */
};

static void survey_calm(const struct core *core, const struct account *account,
                        const struct table *table, struct calm_survey *survey) {
    int64_t beyond_base_shares = table->total;
    /* The base shares are parts of the configured limit, and would exceed a lower one. */
    bool needs_account = account_limit_to_allocate(core, account) < account->counter->limit.slots ||
                         account_max_for_live_members(core, account) != NO_CAP;
    bool all_at_base_share = true;

    for (int i = 0; i < table->count; i++) {
        const struct demand *demand = &table->demand[i];
        if (!needs_account && wants_more_than_a_share(demand)) {
            needs_account = true;
        }
        if (all_at_base_share && !has_confirmed_base_share(account, demand)) {
            all_at_base_share = false;
        }
        beyond_base_shares -= demand->entry->base_share;
    }

    survey->needs_account = needs_account;
    survey->all_at_base_share = all_at_base_share;
    survey->beyond_base_shares = beyond_base_shares;
}

/* Start, continue or stop the time for which the account has been calm.
 * @return true if that time exceeds the timer `calm` */
static bool run_calm_timer(const struct core *core, uint64_t now, struct account *account,
                           bool needs_account) {
    if (needs_account) {
        account->calm_since = CORE_NEVER;
        return false;
    }

    if (account->calm_since == CORE_NEVER) {
        account->calm_since = now;
    }
    return now - account->calm_since > core->timers.calm;
}

static void set_targets_to_base_shares(struct table *table) {
    for (int i = 0; i < table->count; i++) {
        table->demand[i].target = effective_base_share(&table->demand[i]);
    }
}

/* Rules 19 and 44: if no member has wanted more than its share or its base share for `calm`, return
 * all shares to the base shares, and then drop the account. Until all members have confirmed
 * them, the base shares replace the targets.
 * @return true if the account was dropped, so that the caller must not use it any more */
bool account_wind_down_if_calm(struct core *core, uint64_t now, struct account *account,
                               struct table *table) {
    struct calm_survey survey;

    survey_calm(core, account, table, &survey);
    if (!run_calm_timer(core, now, account, survey.needs_account)) {
        return false; /* the targets stay */
    }

    /* `unaccounted` can include events of former members. A new account would not know of them. */
    const bool would_forget_usage = survey.beyond_base_shares < 0;
    if (all_members_have_session(core) && survey.all_at_base_share && !would_forget_usage) {
        account_drop(core, account);
        core->lead.whole_due = core_earlier(core->lead.whole_due, now + WHOLE_LESS_MS);
        return true;
    }

    set_targets_to_base_shares(table);
    return false;
}
