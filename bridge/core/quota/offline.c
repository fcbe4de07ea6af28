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
 * member begins with a *downtime note*, of all members that it has not heard from. Its id
 * follows from those members, so the members that run come to confirm the same note.
 *
 * core->quota has three notes:
 *
 *     offline    on each member: the note that it confirms
 *     published  on the coordinator: the note in its last allocation message
 *     inherited  on the coordinator: the note from before its leadership, received in a join
 */
#include "base/macros.h"
#include "bridge/core/internal.h"

/* The numbers of a note are optional counts (see state.h), and this is the highest one. */
enum { MAX_ENCODED_BOUND = CONF_LIMIT_MAX + 1 };
/* Any higher age of a note counts as this one, about 50 days. */
#define MAX_NOTE_AGE_MS UINT32_MAX

static bool is_in_member_set(uint64_t members, const struct peer *peer) {
    return (members & peer->bit) != 0;
}

/* ---- a member ---- */

static void forget_offline_bounds(struct core *core) {
    for (uint32_t i = 0; i < core->watched_count; i++) {
        core->counter[core->watched[i]].offline_bound = COUNT_NONE;
    }
    core->quota.offline.has_numbers = false;
}

void offline_withdraw_confirmation(struct core *core) {
    forget_offline_bounds(core);
    if (core->quota.offline.id != 0) {
        core->notes_dirty = true;
    }
    core->quota.offline = (struct offline){.id = 0};
}

/* The id follows from the members, so all nodes that miss the same members confirm the same note.
 */
static uint64_t downtime_note_id(uint64_t members) {
    return ~members;
}

/* The id of any other note is random. */
static bool is_downtime_note(const struct offline *note) {
    return note->id == downtime_note_id(note->members);
}

/* A heartbeat names the members of a note only if its sender has all numbers of that note. */
static bool sender_has_numbers(const struct core_offline *note) {
    return note->members != 0;
}

/* Confirm a downtime note of the members that this node has not heard from, if there are any. Such
 * a note has no numbers, so its members count with their reserves. They have nothing to report. */
static void confirm_downtime_note(struct core *core) {
    if (core->quota.unheard == 0) {
        return;
    }

    core->quota.offline = (struct offline){.id = downtime_note_id(core->quota.unheard),
                                           .members = core->quota.unheard,
                                           .since = (int64_t)core->created,
                                           .reported = true,
                                           .has_numbers = true};
    core->notes_dirty = true;
}

/* Rule 58: after a long downtime no coordinator has a note, so this node makes one itself. */
void core_report_long_downtime(struct core *core) {
    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        if (peer->hash != core->self && peer->received == 0) {
            core->quota.unheard |= peer->bit;
        }
    }

    /* Keep a note that is already confirmed, because the other members may still confirm it. */
    if (core->quota.offline.id == 0) {
        confirm_downtime_note(core);
    }
}

/* Rule 56: withdraw the confirmation before acting on a message from a listed member. Rule 58: such
 * a message takes only its sender off a downtime note. */
void offline_on_message_from(struct core *core, const struct peer *peer) {
    /* A downtime note that was restored from the disk is not in `unheard` yet. */
    if (is_downtime_note(&core->quota.offline)) {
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
        counter->offline_bound = (int32_t)core_min_u64(bound[i], MAX_ENCODED_BOUND);
        local_update_watched_counter_set(core, now, counter);
    }

    core->quota.offline.has_numbers = true;
    core->quota.offline.at_base_share = note->at_base_share;
    core->quota.offline.reported = note->reported;
    core->quota.offline.since = (int64_t)now - (int64_t)core_min_u64(note->age, MAX_NOTE_AGE_MS);
}

/* Rule 56: a member confirms a note by storing it, and stores its numbers when a message has them
 * all. */
void offline_on_allocation(struct core *core, uint64_t now,
                           const struct core_allocation *allocation, uint64_t answered) {
    const struct core_offline *note = &allocation->offline;

    if (note->id == 0 || allocation->epoch != core->committed.epoch) {
        return;
    }

    /* Confirm a new note only if the message answers a heartbeat, and no listed member was heard
     * since that heartbeat was sent. */
    if (note->id != core->quota.offline.id) {
        if (answered == 0 || !members_are_silent_since(core, note->members, answered)) {
            return;
        }
        forget_offline_bounds(core);
        core->quota.offline = (struct offline){.id = note->id, .members = note->members};
        core->notes_dirty = true;
    }

    const bool lacks_numbers = allocation->contended != 0 && allocation->offline_held == NULL;
    if (!allocation->whole || allocation->incomplete || lacks_numbers) {
        return;
    }

    if (!core->quota.offline.has_numbers) {
        core->notes_dirty = true;
    }
    offline_set_usage_bounds(core, now, note, allocation->contended, allocation->contended_key,
                             allocation->offline_held);
}

uint32_t core_offline_usage_bound(const struct core *core, uint32_t key) {
    return key < core->keys ? (uint32_t)core->counter[key].offline_bound : COUNT_NONE;
}

struct core_offline offline_note_for_heartbeat(const struct core *core, uint64_t now) {
    const struct offline *note = &core->quota.offline;

    if (!note->has_numbers) {
        return (struct core_offline){.id = note->id};
    }
    return (struct core_offline){.id = note->id,
                                 .members = note->members,
                                 .at_base_share = note->at_base_share,
                                 .age = (uint64_t)((int64_t)now - note->since),
                                 .reported = note->reported};
}

/* ---- the next coordinator ---- */

/* Store which note a member confirms. */
static void record_confirmation(struct core *core, uint64_t now,
                                const struct core_heartbeat *heartbeat, struct peer *peer) {
    peer->lead.confirms = heartbeat->epoch == core->committed.epoch ? heartbeat->offline.id : 0;

    /* A member that confirms the published note but lacks its numbers needs a whole list soon. */
    const bool confirms_published =
        peer->lead.confirms != 0 && peer->lead.confirms == core->quota.published.id;
    if (confirms_published && !sender_has_numbers(&heartbeat->offline)) {
        core->lead.whole_due = core_earlier(core->lead.whole_due, now + core->timers.heartbeat);
    }
}

/* Rule 56: a coordinator trusts an inherited note only if all unlisted members still confirm it.
 * @return true if this call has made it trusted */
static bool try_to_trust_inherited_note(struct core *core) {
    struct inherited_note *note = &core->quota.inherited;

    if (note->id == 0 || note->is_trusted || core->lead.minority) {
        return false;
    }

    uint32_t listed = 0;
    for (int i = 0; i < core->peers; i++) {
        const struct peer *other = &core->peer[i];
        if (is_in_member_set(note->members, other)) {
            listed++;
        } else if (other->committed && other->lead.confirms != note->id) {
            return false;
        }
    }

    /* A majority within the note could have had sessions without any other member knowing. */
    note->is_trusted = 2 * listed <= core->committed.members;
    return note->is_trusted;
}

/* Process what a heartbeat says about notes.
 * @return true if the inherited note has just become trusted, so that `unaccounted` can shrink */
bool offline_on_heartbeat(struct core *core, uint64_t now, const struct core_heartbeat *heartbeat,
                          struct peer *peer) {
    record_confirmation(core, now, heartbeat, peer);
    return try_to_trust_inherited_note(core);
}

/* Return the note's number in a join's record, as an optional count. A negative one is invalid, and
 * counts as none. */
static int32_t offline_bound_in_record(const struct core_record *record) {
    _Static_assert(COUNT_NONE == 0, "the maximum below must turn negative numbers into COUNT_NONE");

    return record != NULL ? core_max(record->offline, COUNT_NONE) : COUNT_NONE;
}

void offline_on_join(struct core *core, uint64_t now, const struct core_heartbeat *heartbeat) {
    const struct core_offline *note = &heartbeat->offline;

    if (!sender_has_numbers(note) || heartbeat->epoch != core->committed.epoch) {
        return;
    }

    const int64_t since = (int64_t)now - (int64_t)core_min_u64(note->age, MAX_NOTE_AGE_MS);
    /* The highest age wins, because one from a disk lacks the time since it was stored. */
    if (core->quota.inherited.id == note->id && since < core->quota.inherited.since) {
        core->quota.inherited.since = since;
    }
    if (core->quota.inherited.is_trusted || core->quota.inherited.id == note->id) {
        return;
    }

    core->quota.inherited = (struct inherited_note){.id = note->id,
                                                    .members = note->members,
                                                    .at_base_share = note->at_base_share,
                                                    .since = since,
                                                    .reported = note->reported};
    for (uint32_t i = 0; i < core->lead.accounts; i++) {
        const struct core_record *record = core->lead.account[i].join_record;
        core->lead.account[i].offline_bound = offline_bound_in_record(record);
    }
}

bool offline_note_covers_member(const struct core *core, const struct peer *peer) {
    return core->quota.inherited.is_trusted &&
           is_in_member_set(core->quota.inherited.members, peer) &&
           peer->lead.joined == CORE_JOIN_NO;
}

/* Rule 56: once the note no longer covers a member, its usage is unknown until it is admitted or,
 * after a partial list, until it reports that quota. */
void offline_note_ends_for_member(struct core *core, const struct peer *peer) {
    if (peer->holds && offline_note_covers_member(core, peer)) {
        core->quota.usage_known = false;
    }
}

int64_t offline_latest_session_end(const struct core *core, const struct peer *peer) {
    if (offline_note_covers_member(core, peer)) {
        return core->quota.inherited.since;
    }
    return (int64_t)core_later(peer->lead.drains_from, core->lead.since);
}

bool offline_usage_has_expired(const struct core *core, uint64_t now,
                               const struct counter *counter) {
    return (int64_t)now >
           core->quota.inherited.since + (int64_t)local_drain_timeout_ms(core, counter);
}

/* Rule 56: the note has a number for each quota that was contended. Of any other quota, each of its
 * members holds at most its base share or its reserve. */
int32_t offline_usage_bound(const struct core *core, uint64_t now, const struct account *account) {
    const struct counter *counter = account->counter;

    if (!counter->usage_stored || offline_usage_has_expired(core, now, counter)) {
        return 0;
    }

    int32_t default_bound = 0;
    bool covers_any = false;
    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        if (!peer->holds || !offline_note_covers_member(core, peer)) {
            continue;
        }

        covers_any = true;
        if (is_in_member_set(core->quota.inherited.at_base_share, peer)) {
            default_bound += account->entry[i].base_share;
        } else {
            default_bound += account->entry[i].reserve;
        }
    }

    if (covers_any && account->offline_bound != COUNT_NONE) {
        return decode_optional_count(account->offline_bound);
    }
    return default_bound;
}

/* ---- the coordinator that publishes a note ---- */

/* Return true if members that have not joined hold at most their base shares of counters without an
 * account. That is so if all others have joined in a session, and thus have kept their own base
 * shares. */
static bool unjoined_are_at_base_share(const struct core *core, uint64_t now) {
    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        const bool kept_base_shares =
            peer->lead.joined == CORE_JOIN_VALID && !peer->lead.grants_only;
        if (!peer->holds || kept_base_shares) {
            continue;
        }
        if (!peer_is_unknown_to_coordinator(peer) || core_in_contact(core, now, peer)) {
            return false;
        }
    }
    return !core_any_config_pending(core);
}

/* Return true if the note can list this member: the accounts cover all that it can hold, and it
 * is granted nothing more. */
static bool member_counts_as_offline(const struct core *core, uint64_t now,
                                     const struct peer *peer) {
    const struct coordinator_view *lead = &peer->lead;

    /* A member that holds no shares is listed only because it could not confirm the note. */
    if (lead->state == PEER_NONE) {
        return peer->committed && peer->hash != core->self && !core_in_contact(core, now, peer);
    }

    /* An inherited note is more exact, so leave time to confirm one. */
    const bool has_waited = now > core->lead.since + core->timers.session;
    if (offline_note_covers_member(core, peer)) {
        return true;
    }
    if (peer_is_unknown_to_coordinator(peer) && has_waited &&
        unjoined_are_at_base_share(core, now)) {
        return true;
    }

    if (lead->state != PEER_LOST && lead->state != PEER_GONE) {
        return false;
    }
    if (lead->joined == CORE_JOIN_NO || lead->lost_state || member_has_omitted_quotas(core, peer)) {
        return false; /* the accounts may lack some of its usage */
    }
    return peer->last.leaving || !core_in_contact(core, now, peer);
}

/* A note needs a coordinator that stores the usage of quotas, and has a majority. */
static bool can_publish_notes(const struct core *core) {
    return core->stores && !core->lead.minority;
}

/* Return the set of members for the note, which is empty if this node cannot publish notes, or
 * while an unknown member cannot be listed. If the unlisted members would be no majority, add none
 * to the last note: the larger note would never be trusted, but would replace one that is. That
 * would happen each time a bridge shuts down while a host is off. */
static uint64_t offline_members(const struct core *core, uint64_t now) {
    uint64_t members = 0;
    uint32_t listed = 0;

    for (int i = 0; i < core->peers && can_publish_notes(core); i++) {
        if (member_counts_as_offline(core, now, &core->peer[i])) {
            members |= core->peer[i].bit;
            listed++;
        } else if (peer_is_unknown_to_coordinator(&core->peer[i])) {
            return 0; /* the member could not confirm this note, and the last one may list it */
        }
    }

    if (2 * listed >= core->committed.members) {
        return members & core->quota.published.members;
    }
    return members;
}

/* Remember which members that have not joined hold at most their base shares. The commit that
 * removes one needs that fact, but unjoined_are_at_base_share() is false once the removal is
 * proposed. Rule 59. */
static void remember_unknown_at_base_share(struct core *core, uint64_t now) {
    for (int i = 0; i < core->peers && can_publish_notes(core); i++) {
        struct peer *peer = &core->peer[i];
        if (peer_is_unknown_to_coordinator(peer) && !peer->lead.at_base_share) {
            peer->lead.at_base_share =
                offline_note_covers_member(core, peer) || unjoined_are_at_base_share(core, now);
        }
    }
}

static bool has_reported_all_usage(const struct core *core, const struct peer *peer) {
    return member_has_reported_quotas(core, peer, CORE_OMITS_NOTHING) &&
           peer->lead.unlisted_fraction == 0;
}

/* Return true if an offline member that no inherited note covers can hold its base share of a quota
 * without an account. Otherwise it holds only its reserve. */
static bool may_hold_base_share(const struct peer *peer) {
    const struct coordinator_view *lead = &peer->lead;
    const bool left_at_reserve = lead->left && lead->omits == CORE_OMITS_NOTHING;

    return peer_is_unknown_to_coordinator(peer) || (!left_at_reserve && lead->drains_from != 0);
}

/* Add to the note what is known of a listed member that holds shares. */
static void describe_member_in_note(const struct core *core, uint64_t now, const struct peer *peer,
                                    struct core_offline *note) {
    const struct inherited_note *inherited = &core->quota.inherited;
    const bool is_covered = offline_note_covers_member(core, peer);
    const bool at_base_share =
        is_covered ? is_in_member_set(inherited->at_base_share, peer) : may_hold_base_share(peer);
    const int64_t session_end = offline_latest_session_end(core, peer);

    if (at_base_share) {
        note->at_base_share |= peer->bit;
    }
    note->age = core_min_u64(note->age, (uint64_t)((int64_t)now - session_end));
    if (note->reported) {
        note->reported = is_covered ? inherited->reported : has_reported_all_usage(core, peer);
    }
}

/* Return the id for a note whose members have changed. It is that of the inherited note if that
 * lists the same members, and still covers them all. */
static uint64_t choose_note_id(struct core *core, const struct core_offline *note) {
    bool is_inherited = note->members == core->quota.inherited.members;

    for (int i = 0; i < core->peers; i++) {
        if (is_inherited && is_in_member_set(note->members, &core->peer[i])) {
            is_inherited = offline_note_covers_member(core, &core->peer[i]);
        }
    }

    if (is_inherited) {
        return core->quota.inherited.id;
    }
    return 1 + core_random(core, UINT64_MAX); /* 0 would mean that there is no note */
}

/* Rule 56: the note lists the members without a session, for how long they have had none, and
 * whether they had reported their quotas. */
void offline_publish_note(struct core *core, uint64_t now) {
    struct core_offline note = {.id = core->quota.published.id,
                                .members = offline_members(core, now),
                                .age = MAX_NOTE_AGE_MS,
                                .reported = true};
    bool lists_holders = false;

    remember_unknown_at_base_share(core, now);
    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        if (peer->holds && is_in_member_set(note.members, peer)) {
            describe_member_in_note(core, now, peer, &note);
            lists_holders = true;
        }
    }

    if (!lists_holders) {
        note = (struct core_offline){.id = 0};
    } else if (note.members != core->quota.published.members) {
        note.id = choose_note_id(core, &note);
        core->lead.whole_due = AT_ONCE; /* the numbers travel with the whole list of counters */
    }
    core->quota.published = note;
    core->out.allocation.offline = core->quota.published;
}

/* What the entries of one account say about the members in the published note. A member is either
 * *covered* by the inherited note, or *added* by this coordinator. */
struct listed_usage {
    int64_t covered_usage, added_usage; /* the sums of their `outstanding` */
    int64_t covered_reserves;
    bool any_covered;
    bool any_unknown; /* an added member has not joined, so `unaccounted` stands for its usage */
};

static bool entry_is_of_unknown_member(const struct account_entry *entry) {
    return entry->peer == NULL;
}

static void sum_listed_usage(const struct core *core, const struct account *account,
                             struct listed_usage *sum) {
    sum->added_usage = 0;
    sum->covered_usage = 0;
    sum->covered_reserves = 0;
    sum->any_covered = false;
    sum->any_unknown = false;

    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        const struct account_entry *entry = &account->entry[i];
        if (!peer->holds || !is_in_member_set(core->quota.published.members, peer)) {
            continue;
        }

        if (offline_note_covers_member(core, peer)) {
            sum->any_covered = true;
            sum->covered_usage += entry->outstanding;
            sum->covered_reserves += entry->reserve;
        } else {
            if (!sum->any_unknown) {
                sum->any_unknown = entry_is_of_unknown_member(entry);
            }
            sum->added_usage += entry->outstanding;
        }
    }
}

/* Return the most that the listed members which have not joined this coordinator can have used. */
static int64_t usage_of_unjoined_members(const struct core *core, uint64_t now,
                                         const struct account *account,
                                         const struct listed_usage *listed) {
    const int32_t inherited_bound = offline_usage_bound(core, now, account);
    int64_t usage = listed->covered_usage;

    /* `unaccounted` stands for all members that have not joined. It is at most the limit, which can
     * have been lowered below reported usage. */
    if (listed->any_covered || listed->any_unknown) {
        const int32_t reported = core->quota.inherited.reported ? inherited_bound : 0;
        usage += core_max(account->unaccounted, reported);
    }

    /* If the inherited note covers them all, it is a second bound. Soon after an election,
     * `unaccounted` is still far above what that note says. */
    if (listed->any_covered && !listed->any_unknown) {
        const int64_t ceiling = MAX(inherited_bound, listed->covered_reserves);
        usage = MIN(usage, ceiling);
    }
    return usage;
}

/* Rule 56: the number covers all that the listed members can have used. It does not rise above that
 * of the inherited note, except by the usage of members that this coordinator has added. */
uint32_t offline_published_usage_bound(const struct core *core, uint64_t now,
                                       const struct account *account) {
    struct listed_usage listed;

    sum_listed_usage(core, account, &listed);
    const int64_t unjoined_usage = usage_of_unjoined_members(core, now, account, &listed);
    if (!account->counter->usage_stored) {
        return COUNT_NONE; /* only quotas have a number */
    }

    const uint64_t usage =
        core_min_u64((uint64_t)(listed.added_usage + unjoined_usage), CONF_LIMIT_MAX);
    return (uint32_t)usage + 1; /* as an optional count */
}
