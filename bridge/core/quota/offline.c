/* SPDX-License-Identifier: MIT */
/*
 * Keep quotas usable across an election while a host is down. The current coordinator knows from
 * its accounts how much that host can have sent. Its successor starts with no accounts, and would
 * have to assume for a whole window that the host had used everything that the others have not.
 *
 * So the coordinator publishes an *offline note*. It lists the members without a session, and for
 * each quota the most that they can have used together. The other members pass the note on to the
 * next coordinator.
 *
 * The note becomes wrong when a listed member gets a session again, perhaps from a coordinator that
 * the holder of the note has never heard of. But then some other member has received a message from
 * the listed one, as its coordinator or as its voter. So each member *confirms* a note on its disk,
 * and withdraws the confirmation before it acts on such a message. A coordinator trusts a note only
 * if all members that it does not list still confirm it.
 *
 * The listed members get nothing more, so the numbers of a note stay true however old they are.
 * Members store them, too, and so a note outlasts a restart of all bridges.
 *
 * A cluster that is new, or was off for a window, has no coordinator to publish a note. There each
 * member begins with a *downtime note*, of all members that it has not heard from. Its number
 * follows from those members, so the members that run come to confirm the same note.
 */
#include "bridge/core/internal.h"

static bool is_in_member_set(uint64_t members, const struct peer *peer) {
    return (members & peer->bit) != 0;
}

/* ---- a member ---- */

static void forget_offline_bounds(struct core *core) {
    for (uint32_t i = 0; i < core->watched_count; i++) {
        core->counter[core->watched[i]].offline = 0;
    }
    core->quota.offline.complete = false;
}

void offline_withdraw_confirmation(struct core *core) {
    forget_offline_bounds(core);
    core->notes_dirty = core->notes_dirty || core->quota.offline.id != 0;
    core->quota.offline = (struct offline){.id = 0};
}

static uint64_t downtime_note_id(uint64_t members) {
    return ~members;
}

/* The note has no numbers, so its members count with their reserves. They have nothing to report.
 */
static void confirm_downtime_note(struct core *core) {
    if (core->quota.unheard != 0) {
        core->quota.offline = (struct offline){.id = downtime_note_id(core->quota.unheard),
                                               .members = core->quota.unheard,
                                               .since = (int64_t)core->created,
                                               .reported = true,
                                               .complete = true};
        core->notes_dirty = true;
    }
}

/* Rule 58. */
void core_report_long_downtime(struct core *core) {
    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        core->quota.unheard |= peer->hash != core->self && peer->received == 0 ? peer->bit : 0;
    }
    if (core->quota.offline.id == 0) { /* the others may confirm that note, but not this one */
        confirm_downtime_note(core);
    }
}

/* Rules 56, 58. */
void offline_on_message_from(struct core *core, const struct peer *peer) {
    if (core->quota.offline.id ==
        downtime_note_id(core->quota.offline.members)) { /* also from the disk */
        core->quota.unheard |= core->quota.offline.members;
    }
    core->quota.unheard &= ~peer->bit;
    if (is_in_member_set(core->quota.offline.members, peer)) {
        offline_withdraw_confirmation(core);
        confirm_downtime_note(core);
    }
}

/* Return true if no message of these members has arrived since that time. */
static bool members_are_silent_since(const struct core *core, uint64_t members, uint64_t since) {
    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        if (is_in_member_set(members, peer) &&
            (peer->hash == core->self || peer->received >= since)) {
            return false;
        }
    }
    return true;
}

void offline_set_usage_bounds(struct core *core, uint64_t now, const struct core_offline *note,
                              uint32_t count, const uint32_t *key, const uint32_t *bound) {
    forget_offline_bounds(core);
    for (uint32_t i = 0; i < count; i++) {
        struct counter *counter = &core->counter[key[i]];
        counter->offline = (int32_t)core_earlier(bound[i], CONF_LIMIT_MAX + 1);
        local_update_polled_counter_set(core, now, counter);
    }
    core->quota.offline.complete = true;
    core->quota.offline.at_base_share = note->at_base_share;
    core->quota.offline.reported = note->reported;
    core->quota.offline.since = (int64_t)now - (int64_t)core_earlier(note->age, UINT32_MAX);
}

/* Rule 56. */
void offline_on_allocation(struct core *core, uint64_t now,
                           const struct core_allocation *allocation, uint64_t answered) {
    const struct core_offline *note = &allocation->offline;

    if (note->id == 0 || allocation->epoch != core->committed.epoch) {
        return;
    }
    if (note->id != core->quota.offline.id) {
        if (answered == 0 || !members_are_silent_since(core, note->members, answered)) {
            return;
        }
        forget_offline_bounds(core);
        core->quota.offline = (struct offline){.id = note->id, .members = note->members};
        core->notes_dirty = true;
    }
    if (!allocation->whole || allocation->incomplete ||
        (allocation->contended != 0 && allocation->offline_held == NULL)) {
        return;
    }
    core->notes_dirty = core->notes_dirty || !core->quota.offline.complete;
    offline_set_usage_bounds(core, now, note, allocation->contended, allocation->contended_key,
                             allocation->offline_held);
}

uint32_t core_offline_usage_bound(const struct core *core, uint32_t key) {
    return key < core->keys ? (uint32_t)core->counter[key].offline : 0;
}

struct core_offline offline_note_for_heartbeat(const struct core *core, uint64_t now) {
    const struct offline *note = &core->quota.offline;

    if (!note->complete) {
        return (struct core_offline){.id = note->id};
    }
    return (struct core_offline){note->id, note->members, note->at_base_share,
                                 (uint64_t)((int64_t)now - note->since), note->reported};
}

/* ---- the next coordinator ---- */

/* Rule 56. */
bool offline_on_heartbeat(struct core *core, uint64_t now, const struct core_heartbeat *heartbeat,
                          struct peer *peer) {
    struct offline *note = &core->quota.inherited;
    uint32_t named = 0;

    peer->lead.confirms = heartbeat->epoch == core->committed.epoch ? heartbeat->offline.id : 0;
    if (peer->lead.confirms != 0 && peer->lead.confirms == core->quota.published.id &&
        heartbeat->offline.members == 0) { /* it lacks the numbers */
        core->lead.whole_due = core_earlier(core->lead.whole_due, now + core->timers.heartbeat);
    }
    if (note->id == 0 || note->complete || core->lead.minority) {
        return false;
    }
    for (int i = 0; i < core->peers; i++) {
        const struct peer *other = &core->peer[i];
        if (is_in_member_set(note->members, other)) {
            named++;
        } else if (other->committed && other->lead.confirms != note->id) {
            return false;
        }
    }
    note->complete = 2 * named <= core->committed.members; /* no majority is within the note */
    return note->complete;
}

void offline_on_join(struct core *core, uint64_t now, const struct core_heartbeat *heartbeat) {
    const struct core_offline *note = &heartbeat->offline;

    if (note->members == 0 || heartbeat->epoch != core->committed.epoch) {
        return;
    }
    const int64_t since = (int64_t)now - (int64_t)core_earlier(note->age, UINT32_MAX);
    if (core->quota.inherited.id == note->id && since < core->quota.inherited.since) {
        core->quota.inherited.since =
            since; /* an age from a disk lacks the time since it was stored */
    }
    if (core->quota.inherited.complete || core->quota.inherited.id == note->id) {
        return;
    }
    core->quota.inherited = (struct offline){.id = note->id,
                                             .members = note->members,
                                             .at_base_share = note->at_base_share,
                                             .since = since,
                                             .reported = note->reported};
    for (uint32_t i = 0; i < core->lead.accounts; i++) {
        const struct core_record *record = core->lead.account[i].joins;
        core->lead.account[i].offline = record != NULL ? core_max(record->offline, 0) : 0;
    }
}

bool offline_note_covers_member(const struct core *core, const struct peer *peer) {
    return core->quota.inherited.complete &&
           is_in_member_set(core->quota.inherited.members, peer) &&
           peer->lead.joined == CORE_JOIN_NO;
}

/* Rule 56. */
void offline_note_ends_for_member(struct core *core, const struct peer *peer) {
    if (peer->holds && offline_note_covers_member(core, peer)) {
        core->quota.starts_known = false;
    }
}

int64_t offline_latest_session_end(const struct core *core, const struct peer *peer) {
    return offline_note_covers_member(core, peer)
               ? core->quota.inherited.since
               : (int64_t)core_later(peer->lead.ended, core->lead.since);
}

bool offline_usage_has_expired(const struct core *core, uint64_t now,
                               const struct counter *counter) {
    return (int64_t)now >
           core->quota.inherited.since + (int64_t)local_drain_timeout_ms(core, counter);
}

/* Rule 56. */
int32_t offline_usage_bound(const struct core *core, uint64_t now, const struct account *account) {
    const struct counter *counter = account->counter;
    int32_t bound = 0;
    bool some = false;

    if (!counter->usage_stored || offline_usage_has_expired(core, now, counter)) {
        return 0;
    }
    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        if (peer->holds && offline_note_covers_member(core, peer)) {
            some = true;
            bound += is_in_member_set(core->quota.inherited.at_base_share, peer)
                         ? account->entry[i].base_share
                         : account->entry[i].reserve;
        }
    }
    return some && account->offline != 0 ? account->offline - 1 : bound;
}

/* ---- the coordinator that publishes a note ---- */

/* Return true if members that have not joined hold at most their base shares of counters without an
 * account. That is so if all others have joined in a session, and thus have kept their own base
 * shares. */
static bool unjoined_are_at_base_share(const struct core *core, uint64_t now) {
    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        if (peer->holds && (peer->lead.joined != CORE_JOIN_VALID || peer->lead.grants_only) &&
            (!peer_is_unknown_to_coordinator(peer) || core_in_contact(core, now, peer))) {
            return false;
        }
    }
    return !core_any_config_pending(core);
}

/* Return true if the accounts say what this member can hold, and it gets no more. */
static bool member_counts_as_offline(const struct core *core, uint64_t now,
                                     const struct peer *peer) {
    const struct coordinator_view *lead = &peer->lead;

    if (lead->state == PEER_NONE) { /* it holds nothing, but it could not confirm the note */
        return peer->committed && peer->hash != core->self && !core_in_contact(core, now, peer);
    }
    /* An inherited note is more exact, so leave time to confirm one. */
    const bool waited = now > core->lead.since + core->timers.session;
    return offline_note_covers_member(core, peer) ||
           (peer_is_unknown_to_coordinator(peer) && waited &&
            unjoined_are_at_base_share(core, now)) ||
           ((lead->state == PEER_LOST || lead->state == PEER_GONE) &&
            lead->joined != CORE_JOIN_NO && !lead->lost_state &&
            !member_has_unlisted_quotas(core, peer) &&
            (peer->last.leaving || !core_in_contact(core, now, peer)));
}

/* Return the members for the note. One that leaves no majority would never count, but would
 * replace the last one. That would happen each time a bridge says that it leaves while a host is
 * off. */
static uint64_t offline_members(const struct core *core, uint64_t now) {
    uint64_t members = 0;
    uint32_t named = 0;

    for (int i = 0; i < core->peers && core->stores && !core->lead.minority; i++) {
        if (member_counts_as_offline(core, now, &core->peer[i])) {
            members |= core->peer[i].bit;
            named++;
        } else if (peer_is_unknown_to_coordinator(&core->peer[i])) {
            return 0; /* it could not confirm this note, and the last one may be about it */
        }
    }
    return 2 * named < core->committed.members ? members : members & core->quota.published.members;
}

/* Remember which members that have not joined hold at most their base shares. The commit that
 * removes one needs that fact, but unjoined_are_at_base_share() is false once the removal is
 * proposed. Rule 59. */
static void remember_unknown_at_base_share(struct core *core, uint64_t now) {
    for (int i = 0; i < core->peers && core->stores && !core->lead.minority; i++) {
        struct peer *peer = &core->peer[i];
        if (peer_is_unknown_to_coordinator(peer) && !peer->lead.at_base_share) {
            peer->lead.at_base_share =
                offline_note_covers_member(core, peer) || unjoined_are_at_base_share(core, now);
        }
    }
}

static bool has_reported_all_usage(const struct core *core, const struct peer *peer) {
    return member_has_reported_quotas(core, peer, CORE_OMITS_NOTHING) &&
           peer->lead.rates_excess == 0;
}

/* Rule 56. */
void offline_publish_note(struct core *core, uint64_t now) {
    struct core_offline note = {.id = core->quota.published.id,
                                .members = offline_members(core, now),
                                .age = UINT32_MAX,
                                .reported = true};
    bool holders = false;

    remember_unknown_at_base_share(core, now);
    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        const struct coordinator_view *lead = &peer->lead;
        if (peer->holds && is_in_member_set(note.members, peer)) {
            const bool covered = offline_note_covers_member(core, peer);
            const bool at_reserve = lead->left && lead->omits == CORE_OMITS_NOTHING;
            const bool base_share =
                covered ? is_in_member_set(core->quota.inherited.at_base_share, peer)
                        : peer_is_unknown_to_coordinator(peer) || (!at_reserve && lead->ended != 0);
            const int64_t since = offline_latest_session_end(core, peer);
            note.at_base_share |= base_share ? peer->bit : 0;
            note.age = core_earlier(note.age, (uint64_t)((int64_t)now - since));
            note.reported = note.reported && (covered ? core->quota.inherited.reported
                                                      : has_reported_all_usage(core, peer));
            holders = true;
        }
    }
    if (!holders) {
        note = (struct core_offline){.id = 0};
    } else if (note.members != core->quota.published.members) {
        bool same = note.members == core->quota.inherited.members;
        for (int i = 0; i < core->peers; i++) {
            same = same && (!is_in_member_set(note.members, &core->peer[i]) ||
                            offline_note_covers_member(core, &core->peer[i]));
        }
        note.id = same ? core->quota.inherited.id : 1 + core_random(core, UINT64_MAX);
        core->lead.whole_due = 0;
    }
    core->out.allocation.offline = core->quota.published = note;
}

/* Rule 56. */
uint32_t offline_published_usage_bound(const struct core *core, uint64_t now,
                                       const struct account *account) {
    int64_t known = 0, rest = 0, reserves = 0;
    bool noted = false, unknown = false;

    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        const struct account_entry *entry = &account->entry[i];
        if (!peer->holds || !is_in_member_set(core->quota.published.members, peer)) {
            continue;
        }
        if (offline_note_covers_member(core, peer)) {
            noted = true;
            rest += entry->outstanding;
            reserves += entry->reserve;
        } else {
            unknown = unknown || entry->peer == NULL;
            known += entry->outstanding;
        }
    }
    const int32_t before = offline_usage_bound(core, now, account);
    if (noted || unknown) {
        /* `unaccounted` is at most the limit, which can have been lowered below reported usage. */
        rest += core_max(account->unaccounted, core->quota.inherited.reported ? before : 0);
    }
    if (noted && !unknown) {
        /* Soon after an election, `unaccounted` is still far above what the inherited note says. */
        const int64_t most = before > reserves ? before : reserves;
        rest = rest < most ? rest : most;
    }
    return account->counter->usage_stored
               ? (uint32_t)core_earlier((uint64_t)(known + rest), CONF_LIMIT_MAX) + 1
               : 0;
}
