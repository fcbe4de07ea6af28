/* SPDX-License-Identifier: MIT */
/*
 * Process heartbeats at the coordinator. A member with a session reports its usage and demand in
 * them, which updates the accounts. A member that this coordinator has not admitted yet sends a
 * *join* instead, which lists all that it holds and asks for a session.
 */
#include "bridge/core/internal.h"

/* ---- which heartbeats count ---- */

/* Return true if the sender has received a recent message of this leadership. Older heartbeats may
 * report slots that others have by now. Rule 14. */
static bool heartbeat_echoes_recent_message(const struct core *core, uint64_t now,
                                            const struct core_heartbeat *heartbeat) {
    return core_compare_terms(&heartbeat->echo_term, &core->election.term) == 0 &&
           heartbeat->echo_time <= now && now - heartbeat->echo_time <= core->timers.fresh;
}

/* Note why a member gets no session, if it asks for one. */
static void refuse_join(struct core *core, const struct core_heartbeat *heartbeat, int rule,
                        const char *reason) {
    if (heartbeat->join != CORE_JOIN_NO) {
        core->refusal = (struct core_refusal){"join", reason, heartbeat->from, rule};
    }
}

/* ---- reports in a session ---- */

static void store_reported_demand(struct core *core, struct account_entry *entry,
                                  const struct peer *peer, const struct core_record *record) {
    bool other = record->limit != core->counter[record->key].limit.slots;

    entry->wants = core_clamp(record->wants);
    entry->first = core_min(core_clamp(record->first), entry->wants);
    entry->in_use = core_clamp(record->in_use);
    entry->cap = core_clamp(record->cap);
    if (core->counter[record->key].usage_stored) {
        /* Inherited events count, even if the member has not seen its newest grant. */
        entry->outstanding = core_max(entry->outstanding, entry->in_use);
    }
    if (record->limit != entry->limit && other && core->pending.epoch == 0) {
        core_push_action(core,
                         (struct core_action){.type = CORE_WARN_LIMIT,
                                              .warn = {peer->hash, record->key, record->limit}});
    }
    entry->limit = record->limit;
}

/* Return the least slots that a member counts with after its report. Without a proposal, its
 * reserve can be lent. But a proposal can be withdrawn, and then the member has back what it had
 * lowered. Only a promise makes this less. Rule 21. */
static int32_t min_slots_after_report(const struct core *core,
                                      const struct core_heartbeat *heartbeat,
                                      const struct account *account, const struct peer *peer) {
    const struct account_entry *entry = account_entry(core, account, peer);

    if (heartbeat->proposed == 0) {
        return 0;
    }
    int32_t reserve = account_reserve(core, account, peer);
    return entry->peer != NULL ? core_min(entry->outstanding, reserve) : reserve;
}

/* Process the records of a member in its session. @return false: they confirm nothing. Rules 15,
 * 21, 23, 45. */
static bool process_member_report(struct core *core, uint64_t now,
                                  const struct core_heartbeat *heartbeat, const struct peer *peer) {
    if (heartbeat->epoch != core->committed.epoch) {
        return false; /* sent under another configuration */
    }
    for (uint32_t i = 0; i < heartbeat->records; i++) {
        const struct core_record *record = &heartbeat->record[i];
        int32_t held = core_clamp(record->held);
        const struct counter *counter = &core->counter[record->key];
        bool rate = local_window_ms(counter) != 0;
        int32_t grant_limit = limit_encoded_in_grant_number(record->grant);
        if (counter->account == NULL && record->wants <= (rate ? record->cap : held) &&
            (grant_limit == 0 || grant_limit == account_next_grant_limit(core, counter)) &&
            held == member_base_share(core, counter, peer->hash, false)) {
            continue; /* at its base share, and content with that: needs no account */
        }
        struct account *account = account_find_or_create(core, now, record->key);
        struct account_entry *entry = account_entry(core, account, peer);
        entry->listed_in = peer->lead.rates_epoch;
        store_reported_demand(core, entry, peer, record);
        if (record->grant >= entry->grant) {
            entry->recorded = entry->grant > peer->lead.grant_proposed;
            /* Do not grant again what a pending file of that member refuses. An earlier file may
             * have refused an earlier grant. */
            if (held < entry->share && peer->lead.proposed != 0 && entry->recorded) {
                entry->pending_cap = held;
            } else if (held > entry->pending_cap) {
                entry->pending_cap = INT32_MAX;
            }
            int32_t floor = min_slots_after_report(core, heartbeat, account, peer);
            if (usage_may_predate_segment(now, counter, peer)) {
                floor = entry->outstanding; /* all of it can be in use */
            }
            entry->outstanding = core_max(held, floor);
            entry->held = held;
            entry->confirmed = true;
            entry->grant_limit = grant_limit;
            entry->share = core_min(entry->share, held);
        }
        account_mark_dirty(core, account);
    }
    return true;
}

/* ---- joins ---- */

/* Return what a member in its session reports as its own. Of a rate limit, this is what it can
 * take: it can count events that were made under a higher limit, or never. Rule 42. */
static int32_t slots_reported_by_member(const struct account *account) {
    bool rate = local_window_ms(account->counter) != 0;
    return core_clamp(rate ? account->joins->cap : account->joins->held);
}

/* Return true if a join omits a quota although the member may have lent its base share, before it
 * was restarted. Its session says nothing about that. Rule 42. */
static bool may_have_lent_unlisted_quota(const struct core_heartbeat *heartbeat,
                                         const struct account *account) {
    return heartbeat->grants_only && account->counter->usage_stored && account->joins == NULL;
}

/* Return the slots that are no longer part of `unaccounted` because this member is known. Rules 13,
 * 17. */
static int32_t slots_accounted_for_by_join(const struct core_heartbeat *heartbeat,
                                           const struct account *account,
                                           const struct account_entry *entry) {
    int32_t held = entry->outstanding;
    int32_t reported = account->joins != NULL ? slots_reported_by_member(account) : 0;
    bool rate = local_window_ms(account->counter) != 0;

    if (may_have_lent_unlisted_quota(heartbeat, account)) {
        return 0;
    }
    /* Earlier, it may have reported less than its base share or reserve. Then unknown members may
     * have the rest. */
    if ((heartbeat->proposed != 0 || (rate && account->joins != NULL)) && reported < held) {
        held = reported;
    }
    /* Unknown members may have its reserve, or slots that have drained since its last reading. */
    return heartbeat->join == CORE_JOIN_VALID ? held : 0;
}

/* Remove from `unaccounted` what a member holds that was unknown. Rules 17, 47. */
static void subtract_from_unaccounted(struct core *core, const struct core_heartbeat *heartbeat,
                                      struct account *account, const struct account_entry *entry) {
    /* The other unknown members have at least their reserves. */
    int64_t least_unaccounted = sum_reserves_of_unknown_members(core, account->counter, false) -
                                (peer_is_unknown_to_coordinator(entry->peer) ? entry->reserve : 0);
    int32_t held = slots_accounted_for_by_join(heartbeat, account, entry);

    account->unaccounted -= account->unaccounted_raised;
    account->unaccounted_raised = 0;
    if (heartbeat->join == CORE_JOIN_VALID && account->joins != NULL) {
        account_raise_grant_limit(account, limit_encoded_in_grant_number(account->joins->grant));
    }
    /* Of a rate limit, what has begun under an earlier limit may exceed the present one. */
    bool more = account->counter->limit.observed || local_window_ms(account->counter) != 0;
    if (account->unaccounted < held && !more && !core_any_config_pending(core)) {
        core->stats.unaccounted_negative++;
    }
    account->unaccounted -= held;
    if (account->unaccounted < least_unaccounted) {
        account->unaccounted_raised = (int32_t)least_unaccounted - account->unaccounted;
        account->unaccounted = (int32_t)least_unaccounted;
    }
}

/* Rules 23, 29, 39, 60. */
static void account_for_joining_member(struct core *core, uint64_t now,
                                       const struct core_heartbeat *heartbeat,
                                       const struct peer *peer, bool new_boot,
                                       struct account *account) {
    struct account_entry *entry = account_entry(core, account, peer);
    const struct core_record *record = account->joins;
    bool valid = heartbeat->join == CORE_JOIN_VALID;
    int32_t held = record != NULL ? core_clamp(record->held)
                   : valid        ? entry->base_share
                                  : entry->reserve;
    int32_t has = record != NULL ? held : valid ? account_base_share(core, account, peer) : 0;

    int32_t floor = valid ? min_slots_after_report(core, heartbeat, account, peer) : entry->reserve;
    bool behind = valid && heartbeat->epoch != core->committed.epoch;
    if (behind && floor < entry->base_share) {
        floor = entry->base_share; /* it has promised this configuration, and goes to its base share
                                when it learns of the commit */
    }
    held = core_max(held, floor); /* it may be about to learn of a commit */
    if (!valid && join_may_omit_counter(peer, account->counter)) {
        held = core_max(held, peer->lead.omits >= CORE_OMITS_ANY
                                  ? core_max(entry->outstanding, entry->base_share)
                                  : entry->base_share);
    }
    if (!valid && heartbeat->epoch != core->committed.epoch &&
        local_window_ms(account->counter) != 0) {
        held = core_max(held, entry->outstanding); /* it omits what is within its old reserve */
    }
    entry->recorded = false;
    if (entry->peer == NULL) {
        entry->peer = peer;
        entry->outstanding = held;
        entry->held = has;
        subtract_from_unaccounted(core, heartbeat, account, entry);
    } else {
        if (!valid) {
            account_reclaim_lent_reserve(core, account, peer);
        }
        /* Its session has certainly ended, so this is all that it holds. */
        bool over = new_boot || peer->lead.state == PEER_LOST || peer->lead.state == PEER_GONE ||
                    heartbeat->leaving;
        bool more =
            held <= entry->outstanding && usage_may_predate_segment(now, account->counter, peer);
        entry->outstanding =
            (over && !more) || held > entry->outstanding ? held : entry->outstanding;
        entry->held = over ? has : core_max(entry->held, has);
    }
    entry->lingers = false;
    /* The join may report slots that have drained since, or a reserve that others still have. */
    account->too_much = account->too_much || account_free_slots(core, account) < 0;
    if (record != NULL) {
        store_reported_demand(core, entry, peer, record);
    }
    account_mark_dirty(core, account);
}

/* Count what a member holds of all contended counters, and of those that it reports. */
static void count_slots_held_by_member(struct core *core, uint64_t now,
                                       const struct core_heartbeat *heartbeat,
                                       const struct peer *peer, bool new_boot) {
    for (uint32_t i = 0; i < core->lead.accounts; i++) {
        core->lead.account[i].joins = NULL;
    }
    for (uint32_t i = 0; i < heartbeat->records; i++) {
        account_find_or_create(core, now, heartbeat->record[i].key)->joins = &heartbeat->record[i];
    }
    for (uint32_t i = 0; i < core->lead.accounts; i++) {
        account_for_joining_member(core, now, heartbeat, peer, new_boot, &core->lead.account[i]);
    }
}

/* Return the part of its reserve that the member has in its session. Others may have the rest.
 * Rule 39. */
static int32_t reserve_not_lent_out(const struct core_heartbeat *heartbeat,
                                    const struct account *account,
                                    const struct account_entry *entry) {
    int32_t held = account->joins != NULL ? slots_reported_by_member(account) : entry->base_share;

    if (heartbeat->join != CORE_JOIN_VALID) {
        return 0; /* what it reports may have drained since */
    }
    return may_have_lent_unlisted_quota(heartbeat, account) ? 0 : core_min(held, entry->reserve);
}

/* Return the most that an admission gives of a lower grant limit: the new base share, if that is
 * free. In a session, the member keeps what it has, unless too much is out. Rule 50. */
static int32_t admission_share_under_lower_limit(const struct core *core,
                                                 const struct account *account,
                                                 const struct peer *peer) {
    int32_t held = account_entry(core, account, peer)->held,
            base_share = account_base_share(core, account, peer);
    int32_t own = peer->lead.reported ? core_min(held, base_share) : 0;
    int64_t most = held + free_slots_under_lower_limit(core, account);

    return core_max(own, core_min((int32_t)most, core_max(held, base_share)));
}

/* A member that has lost its state counts all that it may have used as sent, which its admission
 * names. If it was unknown, that is all of `unaccounted`. Rule 57. */
static void assume_usage_of_lost_state(const struct account *account, struct account_entry *entry) {
    if (entry->peer->lead.joined == CORE_JOIN_FRESH) {
        entry->outstanding = core_max(entry->outstanding, account->unaccounted);
    }
}

/* Rules 17, 39, 47. */
static void start_member_session(struct core *core, uint64_t now,
                                 const struct core_heartbeat *heartbeat, struct peer *peer) {
    peer->lead.state = PEER_LIVE;
    peer->lead.last_ack = now;
    peer->lead.left = false;
    peer->lead.processed = 0;
    peer->lead.reported = heartbeat->join == CORE_JOIN_VALID;
    peer->lead.session = ++core->lead.session_number;
    peer->lead.grant_floor = core->lead.grant_sequence;
    for (uint32_t i = 0; i < core->lead.accounts; i++) {
        struct account_entry *entry = account_entry(core, &core->lead.account[i], peer);
        int64_t room = account_grantable_slots(core, &core->lead.account[i]);
        /* Without a session, `outstanding` can be the reserve of a higher limit. */
        bool has_session = heartbeat->join == CORE_JOIN_VALID;
        int64_t left = has_session ? account_free_slots(core, &core->lead.account[i]) : room;
        int64_t up = entry->base_share - entry->outstanding;
        up = up < room ? up : room;
        if (up > 0) {
            entry->outstanding += (int32_t)up;
        }
        entry->share = entry->outstanding;
        if (left < 0) {
            /* Others have a part of what this member reports: they have borrowed it, or it has
             * drained and was granted again. So count it, but do not grant it. In a session, the
             * member keeps what it has of its reserve. */
            int64_t less = entry->outstanding + left;
            int32_t own = reserve_not_lent_out(heartbeat, &core->lead.account[i], entry);
            less = less > own ? less : own;
            entry->share = less < entry->outstanding ? (int32_t)less : entry->outstanding;
        }
        if (account_has_lower_grant_limit(&core->lead.account[i])) {
            entry->share =
                core_min(entry->share,
                         admission_share_under_lower_limit(core, &core->lead.account[i], peer));
        }
        if (account_max_for_live_members(core, &core->lead.account[i]) != INT32_MAX) {
            /* Its base share is a part of the whole limit, and others may have all that is left.
             * Rule 20.
             */
            bool keeps = heartbeat->join == CORE_JOIN_VALID && core->lead.account[i].joins != NULL;
            entry->share = core_min(entry->share,
                                    keeps ? slots_reported_by_member(&core->lead.account[i]) : 0);
        }
        if (peer->lead.lost_state && core->lead.account[i].counter->usage_stored) {
            assume_usage_of_lost_state(&core->lead.account[i], entry);
        }
        account_assign_grant_number(core, &core->lead.account[i], entry);
        entry->resend = CORE_NEVER; /* sent with the admission */
    }
    peer->lead.admit = true;
    peer->lead.ack = heartbeat->sequence;
    schedule_broadcast_at(core, now);
    core->stats.admissions++;
}

/* Just after a take-over, return true if the member may have borrowed from others that have not
 * joined yet. Rule 40. */
static bool join_must_await_lenders(const struct core *core, uint64_t now,
                                    const struct peer *peer) {
    if (coordinator_knows_all_members(core) || now >= core->lead.since + core->timers.heartbeat) {
        return false;
    }
    for (uint32_t i = 0; i < core->lead.accounts; i++) {
        const struct account_entry *entry = account_entry(core, &core->lead.account[i], peer);
        if (entry->outstanding > entry->reserve &&
            account_free_slots(core, &core->lead.account[i]) < 0) {
            return true;
        }
    }
    return false;
}

/* Note which members the coordinator before has named as gone. Rule 48. */
static void learn_gone_members(struct core *core, const struct core_heartbeat *heartbeat) {
    if (heartbeat->join != CORE_JOIN_VALID || heartbeat->epoch != core->committed.epoch ||
        core->lead.minority) {
        return;
    }
    for (int i = 0; i < core->peers; i++) {
        struct peer *peer = &core->peer[i];
        peer->lead.was_gone = peer->lead.was_gone || (heartbeat->gone & peer->bit) != 0;
    }
}

/* Return true if a member in a session can still report this one as gone. Rule 48. */
static bool may_be_reported_gone(const struct core *core, uint64_t now, const struct peer *peer) {
    uint64_t named = peer->lead.named;
    bool recent = named != 0 && now <= named + core_add_clock_drift(core->timers.session);

    for (int i = 0; recent && i < core->peers; i++) {
        const struct coordinator_view *lead = &core->peer[i].lead;
        if ((lead->state == PEER_LIVE || lead->state == PEER_LOST) && lead->contact <= named) {
            return true;
        }
    }
    return false;
}

static void process_join_request(struct core *core, uint64_t now,
                                 const struct core_heartbeat *heartbeat, struct peer *peer,
                                 bool new_boot) {
    bool valid = heartbeat->join == CORE_JOIN_VALID;
    enum peer_state was = peer->lead.state;

    learn_gone_members(core, heartbeat);
    peer->lead.omits = heartbeat->omits;
    if (heartbeat->omits != CORE_OMITS_NOTHING && peer->lead.ended == 0) {
        peer->lead.ended = now; /* what it omits can count for a window from now */
    }
    count_slots_held_by_member(core, now, heartbeat, peer, new_boot);
    note_quota_report(core, heartbeat, peer);
    offline_on_join(core, now, heartbeat);
    if (heartbeat->lost_state) {
        offline_note_ends_for_member(core, peer);
    }
    if (peer->lead.joined == CORE_JOIN_NO) {
        peer->lead.joined = heartbeat->join;
        peer->lead.grants_only = heartbeat->grants_only;
    }
    if (peer_is_unknown_to_coordinator(peer)) {
        peer->lead.state = valid ? PEER_LIVE : PEER_GONE;
        peer->lead.last_ack = now;
        accounts_shrink_unaccounted(core, now);
    }
    if (heartbeat->leaving) {
        /* What it has in use above its reserve drains, as for a lost member. It has at most its
         * reserve of counters that it does not report. */
        peer->lead.state = PEER_LOST;
        peer->lead.left = true;
        peer->lead.processed |= 1;
        peer->lead.session = 0;
        peer->lead.ended = now;
        peer->lead.ack = heartbeat->sequence;
        peer->lead.admit = false;
        schedule_broadcast_at(core, now);
        return;
    }
    if (!valid && !coordinator_knows_all_members(core)) {
        if (was != PEER_LIVE) {
            peer->lead.state = PEER_GONE;
        }
        refuse_join(core, heartbeat, 13, "not all members are known since the take-over");
        return;
    }
    if (may_be_reported_gone(core, now, peer)) {
        peer->lead.last_ack = now; /* so it is not named any more */
        refuse_join(core, heartbeat, 48, "a member can still report it as gone");
        return;
    }
    if (valid && join_must_await_lenders(core, now, peer)) {
        refuse_join(core, heartbeat, 40, "it may have borrowed from members that have not joined");
        return;
    }
    bool given_up = was == PEER_UNKNOWN_GONE || was == PEER_LOST || was == PEER_GONE;
    core->stats.valid_gone += valid && given_up ? 1 : 0;
    start_member_session(core, now, heartbeat, peer);
}

/* ---- configurations of the sender, and the whole heartbeat ---- */

/* Return true if a new node could take the committed configuration for the newest one. What this
 * node has promised may be committed elsewhere, after an operator declared that new node's name
 * dead. So it gets no answer. Rule 25. */
static bool committed_config_may_be_stale(const struct core *core, const struct peer *peer) {
    bool bound = core->change.promised || core->change.promising;
    return peer->lead.is_new && bound && core->committed.epoch != 0 &&
           peer->lead.proposed != core->pending.digest;
}

/* A member confirms an offline note only in a message that answers its heartbeat, and one that
 * holds no shares gets no acknowledgements. Rule 56. */
static bool needs_answer_to_confirm_note(const struct core *core,
                                         const struct core_heartbeat *heartbeat,
                                         const struct peer *peer) {
    return peer->committed && !peer->holds && core->quota.published.id != 0 &&
           heartbeat->offline.id != core->quota.published.id;
}

/* Note what a member reports about its configurations. */
static void store_reported_configs(struct core *core, uint64_t now,
                                   const struct core_heartbeat *heartbeat, struct peer *peer) {
    peer->lead.ready = heartbeat->ready;
    peer->lead.ready_digest = heartbeat->ready_digest;
    bool newest = peer->last.boot == heartbeat->boot && peer->last.sequence == heartbeat->sequence;
    if (!newest && peer->hash != core->self) {
        return;
    }
    if (peer->lead.proposed != heartbeat->proposed) {
        peer->lead.grant_proposed = core->lead.grant_sequence;
        for (uint32_t i = 0; i < core->lead.accounts; i++) {
            struct account_entry *entry = account_entry(core, &core->lead.account[i], peer);
            entry->pending_cap = INT32_MAX;
            entry->recorded = false;
            account_mark_dirty(core, &core->lead.account[i]);
        }
    }
    peer->lead.proposed = heartbeat->proposed;
    peer->lead.is_new = heartbeat->epoch == 0;
    peer->lead.proposed_at = now;
    bool differs = core->pending.members != 0 || heartbeat->proposed != 0 ||
                   heartbeat->epoch != core->committed.epoch;
    if (heartbeat->proposed != core->pending.digest) {
        core->refusal = (struct core_refusal){"proposal", "its file is not that of the coordinator",
                                              heartbeat->from, 22};
    }
    const bool asks = differs || needs_answer_to_confirm_note(core, heartbeat, peer);
    if (asks && !committed_config_may_be_stale(core, peer)) {
        peer->lead.hello = heartbeat->sequence;
    }
}

/* Return true if the member has committed or promised the configuration that is committed here.
 * Rule 25. */
static bool member_has_same_config(const struct core *core,
                                   const struct core_heartbeat *heartbeat) {
    return heartbeat->epoch == core->committed.epoch ||
           (heartbeat->ready == core->committed.epoch &&
            heartbeat->ready_digest == core->committed.digest);
}

/* A member without the committed configuration cannot be admitted. But a new node holds nothing,
 * and another one at most its reserve after that time. So it is known, and does not delay later
 * commits. */
static void note_config_mismatch(struct core *core, uint64_t now,
                                 const struct core_heartbeat *heartbeat, struct peer *peer) {
    const struct core_heartbeat nothing = {.join = CORE_JOIN_EXPIRED};

    if (peer->lead.state == PEER_UNKNOWN_GONE ||
        (peer->lead.state == PEER_UNKNOWN && heartbeat->epoch == 0)) {
        count_slots_held_by_member(core, now, &nothing, peer, false);
        peer->lead.state = PEER_GONE;
        accounts_shrink_unaccounted(core, now);
    }
}

/* Rule 39. */
void coordinator_on_heartbeat(struct core *core, uint64_t now,
                              const struct core_heartbeat *heartbeat) {
    if (!core_is_coordinator(core, now) ||
        core_compare_terms(&heartbeat->term, &core->election.term) != 0) {
        return;
    }
    int at = core_find_peer(core, heartbeat->from);
    if (at < 0) {
        refuse_join(core, heartbeat, 25, "it is not a member here");
        return;
    }
    struct peer *peer = &core->peer[at];
    bool known = peer->lead.boot != 0, same_boot = peer->lead.boot == heartbeat->boot;
    if ((known && same_boot && heartbeat->sequence <= peer->lead.sequence) ||
        !heartbeat_echoes_recent_message(core, now, heartbeat)) {
        refuse_join(core, heartbeat, 14,
                    "its heartbeat is old, or it does not receive the coordinator's messages");
        return;
    }
    store_reported_configs(core, now, heartbeat, peer);
    if (offline_on_heartbeat(core, now, heartbeat, peer)) {
        accounts_shrink_unaccounted(core, now);
    }
    if (peer->lead.state == PEER_NONE) {
        return;
    }
    if (!member_has_same_config(core, heartbeat)) {
        note_config_mismatch(core, now, heartbeat, peer);
        refuse_join(core, heartbeat, 25, "it has committed another configuration");
        return;
    }
    if (known && !same_boot && heartbeat->join != CORE_JOIN_FRESH) {
        refuse_join(core, heartbeat, 14, "its heartbeat is from another boot of its host");
        return;
    }
    bool joins = heartbeat->join != CORE_JOIN_NO;
    if (joins && heartbeat->incomplete) {
        core->stats.ignored++;
        refuse_join(
            core, heartbeat, 31,
            "it has counters that this host has no limit for, or that do not fit into its table");
        return;
    }
    uint64_t since = heartbeat->sequence - peer->lead.sequence;
    peer->lead.processed = known && same_boot && since < 64 ? peer->lead.processed << since : 0;
    peer->lead.created = now > heartbeat->age ? now - heartbeat->age : 0;
    peer->lead.boot = heartbeat->boot;
    peer->lead.lost_state = heartbeat->lost_state;
    peer->lead.sequence = heartbeat->sequence;
    if (heartbeat->join == CORE_JOIN_VALID) {
        peer->lead.contact = heartbeat->echo_time;
    }
    if (joins) {
        process_join_request(core, now, heartbeat, peer, known && !same_boot);
        return;
    }
    struct core_session session = {core->election.term, peer->lead.session};
    if (peer->lead.state == PEER_LIVE && peer->lead.session != 0 &&
        core_same_session(&session, &heartbeat->session)) {
        peer->lead.contact = heartbeat->echo_time;
        peer->lead.reported = true;
        note_quota_report(core, heartbeat, peer);
        peer->lead.processed |= process_member_report(core, now, heartbeat, peer) ? 1 : 0;
        peer->lead.ack = heartbeat->sequence;
        peer->lead.admit = false;
        schedule_broadcast_at(core, now + ACK_MS);
    }
}
