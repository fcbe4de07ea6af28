/* SPDX-License-Identifier: MIT */
/*
 * Build the allocation message that the coordinator broadcasts. It carries the new shares (grants)
 * of each member, acknowledges the members' heartbeats, and lists the counters whose usage they
 * must report.
 */
#include "bridge/core/internal.h"

/* @return false: the message is full. */
static bool add_grant_to_message(struct core *core, struct core_part *part, uint32_t *used,
                                 const struct account *account, const struct account_entry *entry) {
    /* Such an admission names usage, and the share follows in a grant. Rule 57. */
    const bool assumes =
        part->admission && entry->peer->lead.lost_state && account->counter->usage_stored;

    if (*used == 2 * core->keys) {
        return false;
    }
    core->out.grant[*used] = (struct core_grant){
        account->counter->key, assumes ? entry->outstanding : entry->share, entry->grant};
    part->grants++;
    (*used)++;
    return true;
}

/* Add the records of an admission: all counters with a grant in this leadership. The others are at
 * their base shares. */
static bool fill_grants_of_admission(struct core *core, const struct peer *peer,
                                     struct core_part *part, uint32_t *used) {
    part->admission = true;
    part->grant_floor = peer->lead.grant_floor;
    for (uint32_t i = 0; i < core->lead.accounts; i++) {
        struct account_entry *entry = account_entry(core, &core->lead.account[i], peer);
        if (entry->peer == NULL || entry->grant == 0) {
            continue;
        }
        if (!add_grant_to_message(core, part, used, &core->lead.account[i], entry)) {
            return false;
        }
        entry->resend = CORE_NEVER;
    }
    return true;
}

/* Rule 15. */
static void fill_unconfirmed_grants(struct core *core, uint64_t now, const struct peer *peer,
                                    struct core_part *part, uint32_t *used) {
    for (uint32_t i = 0; i < core->lead.accounts; i++) {
        const struct account *account = &core->lead.account[i];
        struct account_entry *entry = account_entry(core, account, peer);
        if (account->granting && entry->peer != NULL && !entry->confirmed && entry->resend <= now &&
            add_grant_to_message(core, part, used, account, entry)) {
            entry->resend = now + RESEND_MS;
        }
    }
}

/* Rule 39. */
static bool fill_reply_to_member(struct core *core, uint64_t now, struct peer *peer,
                                 struct core_part *part, uint32_t *used) {
    uint32_t before = *used;

    if (peer->lead.held_back && !peer->lead.admit) {
        peer->lead.ack = 0;
    }
    peer->lead.held_back = false; /* until schedule_resend_of_grants() finds that again */
    *part = (struct core_part){.to = peer->hash,
                               .boot = peer->lead.boot,
                               .ack = peer->lead.ack,
                               .processed = peer->lead.processed,
                               .session = {core->election.term, peer->lead.session},
                               .grant = &core->out.grant[before]};
    if (peer->lead.ack != 0 && peer->lead.admit) {
        if (!fill_grants_of_admission(core, peer, part, used)) {
            *used = before; /* the member joins again */
            return false;
        }
    } else if (peer->lead.state == PEER_LIVE) {
        fill_unconfirmed_grants(core, now, peer, part, used);
    }
    if (peer->lead.ack != 0) {
        peer->lead.last_ack =
            now; /* its session can now last until T after it sent that heartbeat */
    } else if (part->grants == 0) {
        if (peer->lead.hello == 0) {
            return false;
        }
        part->ack = peer->lead.hello;
        part->processed = 0;
        part->boot = peer->last.boot;
        part->session = (struct core_session){.number = 0};
    }
    peer->lead.ack = peer->lead.hello = 0;
    peer->lead.admit = false;
    return true;
}

/* If the message is full, the next one begins with the next member. Otherwise members whose shares
 * change all the time could keep the last ones from getting any grant. Rule 15. */
static void fill_replies_to_members(struct core *core, uint64_t now) {
    uint32_t used = 0;
    int first = core->lead.part_first;

    for (int i = 0; i < core->peers; i++) {
        int at = (first + i) % core->peers;
        bool room = used < 2 * core->keys;
        bool filled = fill_reply_to_member(core, now, &core->peer[at],
                                           &core->out.part[core->out.allocation.parts], &used);
        core->out.allocation.parts += filled ? 1 : 0;
        if (room && used == 2 * core->keys) {
            core->lead.part_first = at + 1;
        }
    }
}

/* Return true if a live member has not reported the counter since its account was made. */
static bool some_member_has_not_reported(const struct core *core, const struct account *account) {
    for (int i = 0; i < core->peers; i++) {
        const struct account_entry *entry = &account->entry[i];
        if (entry->peer != NULL && entry->peer->lead.state == PEER_LIVE && entry->limit < 0) {
            return true;
        }
    }
    return false;
}

/* Return true if the message must name this new account, because some members have not reported it.
 * Rule 33. */
static bool poll_for_usage_reports_if_due(struct core *core, uint64_t now,
                                          struct account *account) {
    bool due = account->ask_due <= now;
    bool ask = due && account->asks < ASKS_MAX && some_member_has_not_reported(core, account);

    if (due) {
        account->ask_due = ask ? now + RESEND_MS : CORE_NEVER;
        account->asks++;
    }
    schedule_broadcast_at(core, account->ask_due);
    return ask;
}

/* Note whether members have to confirm grants of this account, and when to send these again. */
static void schedule_resend_of_grants(struct core *core, uint64_t now, struct account *account) {
    bool waiting = false;

    for (int i = 0; account->granting && i < core->peers; i++) {
        const struct account_entry *entry = &account->entry[i];
        struct coordinator_view *lead = &core->peer[i].lead;
        if (lead->state == PEER_LIVE && entry->peer != NULL && !entry->confirmed) {
            waiting = true;
            lead->held_back = lead->held_back || account->recall <= now;
            schedule_broadcast_at(core, entry->resend > now ? entry->resend : now + RESEND_MS);
        }
    }
    account->granting = waiting;
}

static void list_contended_counters(struct core *core, uint64_t now) {
    core->out.allocation.whole = now >= core->lead.whole_due;
    core->out.allocation.contended_key = core->out.contended_key;
    bool notes = core->out.allocation.whole && core->out.allocation.offline.id != 0;
    core->out.allocation.offline_held = notes ? core->out.offline_held : NULL;
    for (uint32_t i = 0; i < core->lead.accounts; i++) {
        if (poll_for_usage_reports_if_due(core, now, &core->lead.account[i]) ||
            core->out.allocation.whole) {
            core->out.offline_held[core->out.allocation.contended] =
                notes ? offline_published_usage_bound(core, now, &core->lead.account[i]) : 0;
            core->out.contended_key[core->out.allocation.contended++] =
                core->lead.account[i].counter->key;
        }
        schedule_resend_of_grants(core, now, &core->lead.account[i]);
    }
    if (core->out.allocation.whole) {
        core->lead.whole_due = now + WHOLE_MS;
    }
}

/* Return true if all members have reported their events of quotas, and have confirmed shares
 * that allow for them. Rules 42, 44. */
static bool knows_all_quota_usage(struct core *core, uint64_t now) {
    if (core->committed.epoch == 0) {
        return false; /* others can have founded the cluster already */
    }
    if (!core->quota.starts_known && !quarantined_usage_is_accounted(core, now)) {
        return false; /* former members report nothing */
    }
    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        if (offline_note_covers_member(core, peer) && coordinator_knows_all_members(core)) {
            continue; /* `unaccounted` has its events */
        }
        if (peer->lead.lost_state || member_has_unlisted_quotas(core, peer)) {
            return false;
        }
        if (peer->lead.state != PEER_NONE && peer->lead.joined == CORE_JOIN_NO) {
            return false;
        }
    }
    for (uint32_t i = 0; i < core->lead.accounts; i++) {
        const struct account *account = &core->lead.account[i];
        if (account->counter->usage_stored &&
            (account->granting || account_free_slots(core, account) < 0)) {
            return false;
        }
    }
    core->quota.starts_known = true; /* from now on, the accounts contain them all */
    return true;
}

/* Return the members that hold only their reserves, while shares can be parts of a higher limit.
 * Rule 48. */
static uint64_t gone_members_mask(struct core *core, uint64_t now) {
    uint64_t gone = 0, expiry = core_drain_timeout_ms(core);
    bool raised = core->change.raised_at != 0 && now <= core->change.raised_at + expiry &&
                  !core->lead.minority;

    for (int i = 0; raised && i < core->peers; i++) {
        struct coordinator_view *lead = &core->peer[i].lead;
        if ((lead->state == PEER_UNKNOWN && lead->was_gone) || lead->state == PEER_UNKNOWN_GONE ||
            (lead->state == PEER_GONE &&
             now > core_later(lead->last_ack, core->lead.since) + expiry)) {
            gone |= core->peer[i].bit;
            lead->named = now;
        }
    }
    return gone;
}

bool broadcast_if_due(struct core *core, uint64_t now) {
    if (!core_is_coordinator(core, now) || core->out.queued[CORE_SEND_ALLOCATION] ||
        now < core->lead.publish_next ||
        (now < core->lead.publish_due && now < core->lead.whole_due)) {
        return false;
    }
    core->lead.publish_due = now + core->timers.heartbeat;
    core->out.allocation = (struct core_allocation){
        .from = core->self,
        .term = core->election.term,
        .time = now,
        .since = core->lead.since,
        .epoch = core->committed.epoch,
        .epoch_digest = core->committed.digest,
        .gone = gone_members_mask(core, now),
        .served = members_that_held_shares(core),
        .minority = core->lead.minority,
        .partial_lists = true,
        .starts_known = !core->lead.minority && knows_all_quota_usage(core, now),
        .part = core->out.part};
    core->out.allocation.agreed_digest = core->persistent.raised;
    if (!core->lead.minority && peers_all_propose_pending_config(core, now)) {
        core->out.allocation.agreed = core->pending.epoch;
        core->out.allocation.agreed_digest = core->pending.digest;
    }
    offline_publish_note(core, now);
    list_contended_counters(core, now);
    fill_replies_to_members(core, now);
    core->lead.publish_next = next_rate_limited_send_time(core, core->lead.publish_next, now);
    if (!core_push_action(core, (struct core_action){.type = CORE_SEND_ALLOCATION,
                                                     .allocation = &core->out.allocation})) {
        return false;
    }
    return true;
}
