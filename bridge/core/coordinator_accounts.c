/* SPDX-License-Identifier: MIT */
/* The accounts of the coordinator: one row for each contended counter, with what each member can
 * hold, and M, what unknown members can hold. They end with its leadership. */
#include "bridge/core/internal.h"

/* ---- what is known of the members ---- */

bool coordinator_complete(const struct core *core) {
    for (int i = 0; i < core->peers; i++) {
        if (core->peer[i].lead.state == PEER_UNKNOWN) {
            return false;
        }
    }
    return true;
}

/* ---- M: what unknown members can hold ---- */

bool row_raises(const struct core *core, const struct counter *counter) {
    return core->memory.raised != 0 && core->memory.raised == core->pending.digest &&
           table_rises(core, counter) && !table_changes(core, counter);
}

bool core_raises(const struct core *core) {
    bool raises = false;

    for (uint32_t key = 0; !raises && key < core->keys; key++) {
        raises = core->counter[key].defined && row_raises(core, &core->counter[key]);
    }
    return raises;
}

/* ---- the basis: the limit of which shares are a part ---- */

/* Rules 47, 50. */
int32_t row_next_basis(const struct core *core, const struct counter *counter) {
    bool lowers = table_lowers(core, counter);

    for (int i = 0; lowers && i < core->peers; i++) {
        const struct lead *lead = &core->peer[i].lead;
        lowers = lead->state != PEER_LIVE || lead->proposed == core->pending.digest;
    }
    return lowers || row_raises(core, counter) ? counter->pending.slots : 0;
}

int32_t row_base_share(const struct core *core, const struct row *row, const struct peer *peer) {
    const struct counter *counter = row->counter;
    int32_t base_share = row_entry(core, row, peer)->base_share;

    if (!table_lowers(core, counter)) {
        return base_share;
    }
    return core_min(base_share, base_share_of(&core->slots.present, peer->hash, counter->hash,
                                              counter->pending.slots));
}

/* Members without a session count with their new reserves, and absent ones with nothing. Unknown
 * members count with their new base shares, and M covers what they have borrowed. Rule 50. */
int64_t row_lowered_free(const struct core *core, const struct row *row) {
    int64_t left = row->basis;

    if (!row_is_lowered(row)) {
        return INT32_MAX;
    }
    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        int32_t held = row->entry[i].held;
        if (peer->lead.state == PEER_UNKNOWN) {
            left -= row_base_share(core, row, peer);
        } else if (peer->lead.state == PEER_LIVE && peer->lead.reported) {
            left -= held;
        } else if (!peer->absent) {
            left -= core_max(held, base_reserve_of(&core->slots.present, peer->hash, row->basis));
        }
    }
    return left;
}

/* Rule 47. */
void row_expect(struct row *row, int32_t most) {
    int32_t before = core_max(row->basis, row->counter->limit.slots);

    if (most > before) {
        row->mass += most - before;
        row->basis = most;
    }
}

/* Return true if the member may join the next coordinator in a session. */
static bool may_have_session(const struct core *core, uint64_t now, const struct lead *lead) {
    bool unknown = lead->state == PEER_UNKNOWN && !lead->was_gone;

    return (unknown || lead->state == PEER_LIVE || (lead->state == PEER_LOST && !lead->left)) &&
           now <= core_last(lead->last_ack, core->since) + core_margin(core->timers.session);
}

/* Return true if each member that can have a session has stored the basis. Rule 47. */
static bool all_know_basis(const struct core *core, uint64_t now, const struct row *row) {
    for (int i = 0; i < core->peers; i++) {
        const struct entry *entry = &row->entry[i];
        if ((!entry->confirmed || entry->basis != row->basis) &&
            may_have_session(core, now, &core->peer[i].lead)) {
            return false;
        }
    }
    return true;
}

void row_number_grant(struct core *core, const struct row *row, struct entry *entry) {
    core->grant_sequence += GRANT_NUMBER_STEP;
    entry->grant = core->grant_sequence - (uint64_t)row->basis;
    entry->pending_cap = entry->basis == row->basis ? entry->pending_cap : INT32_MAX;
    entry->basis = row->basis;
    entry->held = core_max(entry->held, entry->share);
    entry->confirmed = false;
}

/* Rule 44. */
bool row_parts_change(const struct core *core, const struct counter *counter) {
    return table_lingers(counter) != 0 && table_changes(core, counter);
}

int32_t row_after_raise(const struct core *core, const struct row *row, const struct entry *entry) {
    uint64_t member = entry->peer->hash;
    int32_t least = 0;

    if (entry->peer->lead.state != PEER_LIVE) {
        least = table_reserve(core, row->counter, member, true);
    } else if (!entry->recorded) {
        least = table_base_share(core, row->counter, member, true);
    }
    return core_max(entry->out, least);
}

int64_t row_unknown_reserves(const struct core *core, const struct counter *counter, bool pending) {
    int64_t sum = 0;
    for (int i = 0; i < core->peers; i++) {
        if (coordinator_is_unknown(&core->peer[i])) {
            sum += table_reserve(core, counter, core->peer[i].hash, pending);
        }
    }
    return sum;
}

bool row_will_observe(const struct counter *counter, const struct peer *peer) {
    return counter->pending.observed && peer->pending_holds;
}

/* Rule 35. */
int32_t row_reserve(const struct core *core, const struct row *row, const struct peer *peer) {
    int32_t reserve = row_entry(core, row, peer)->reserve;
    bool promised = peer->lead.ready != 0 && peer->lead.ready == core->pending.epoch &&
                    peer->lead.ready_digest == core->pending.digest;

    if (!promised || !table_changes(core, row->counter) || row_will_observe(row->counter, peer)) {
        return reserve;
    }
    return core_min(reserve, table_reserve(core, row->counter, peer->hash, true));
}

/* Rules 39, 45, 50. */
void row_recall(struct core *core, struct row *row, const struct peer *peer) {
    struct entry *entry = row_entry(core, row, peer);
    int32_t reserve = row_reserve(core, row, peer);
    uint64_t due = peer->lead.contact + (uint64_t)LENT_SESSIONS * core->timers.session;

    if (row_raises(core, row->counter)) {
        reserve = core_max(reserve, table_reserve(core, row->counter, peer->hash, true));
    }
    if (entry->peer != NULL && entry->out < reserve) {
        entry->out = reserve;
        row->too_much = true;
    } else if (!row_is_lowered(row)) {
        return;
    }
    row->recall = core_first(row->recall, due);
    row_touch(core, row);
}

/* ---- rates: starts count even if no member reports them ---- */

/* How long after its last acknowledgement can a member have more than its reserve in use? */
static uint64_t row_expiry(const struct core *core, const struct counter *counter) {
    return core_expiry(core) + core_margin(table_lingers(counter));
}

/* Rules 42, 57. */
bool row_is_young(uint64_t now, const struct counter *counter, const struct peer *peer) {
    uint32_t lingers = table_lingers(counter);
    return lingers != 0 && now <= peer->lead.created + core_margin(lingers) &&
           (!counter->starts_stored || peer->lead.lost_state);
}

/* Rule 42. */
bool row_is_new(const struct core *core, uint64_t now, const struct counter *counter) {
    if (counter->starts_stored && core->starts_known) {
        return false;
    }
    uint64_t silent = core->minority ? core_regain_ms(&core->timers) : core_expiry(core);
    return now <= core->since + silent + core_margin(table_lingers(counter));
}

/* Return true if starts of this rate can count that no member has reported in this leadership. They
 * are part of M. Rules 42, 44. */
static bool starts_unknown(const struct core *core, uint64_t now, const struct counter *counter) {
    if (table_lingers(counter) == 0) {
        return false;
    }
    if (quarantine_covers(core, now, counter)) {
        return true;
    }
    if (!row_is_new(core, now, counter)) {
        return false;
    }
    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        bool noted = counter->starts_stored && offline_covers(core, peer);
        if (peer->lead.state != PEER_NONE && !noted &&
            (peer->lead.joined == CORE_JOIN_NO || row_is_young(now, counter, peer))) {
            return true;
        }
    }
    return false;
}

/* Return true if no unknown member can have a part of a higher limit, because all were gone.
 * Rule 48. */
static bool only_gone_unknown(const struct core *core, const struct row *row) {
    bool only = row->basis > row->counter->limit.slots;

    for (int i = 0; only && i < core->peers; i++) {
        only = core->peer[i].lead.state != PEER_UNKNOWN || core->peer[i].lead.was_gone;
    }
    return only;
}

/* Rule 13. */
static void shrink_mass(const struct core *core, uint64_t now, struct row *row) {
    bool known = coordinator_complete(core) || only_gone_unknown(core, row);

    if (known && !starts_unknown(core, now, row->counter)) {
        int64_t most = row_unknown_reserves(core, row->counter, false);
        int32_t noted = offline_bound(core, now, row);
        most = most > noted ? most : noted;
        row->mass = row->mass < most ? row->mass : (int32_t)most;
        row->mass_raised = 0;
    }
}

void row_shrink_all(struct core *core, uint64_t now) {
    for (uint32_t i = 0; i < core->rows; i++) {
        shrink_mass(core, now, &core->row[i]);
        row_touch(core, &core->row[i]);
    }
}

/* Return true if a member can have more than its base share of the lower basis, as a loan. Rule
 * 50. */
static bool has_loans(const struct core *core, const struct row *row) {
    bool lowered = table_lowers(core, row->counter) && row->basis == row->counter->pending.slots;

    for (int i = 0; lowered && i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        if (peer->lead.proposed == core->pending.digest &&
            row->entry[i].held > row_base_share(core, row, peer)) {
            return true;
        }
    }
    return false;
}

/* Rules 47, 50. */
void row_set_basis(struct core *core, uint64_t now, struct row *row, bool fits) {
    int32_t limit = row->counter->limit.slots;
    int32_t next = has_loans(core, row) ? row->basis : row_next_basis(core, row->counter);

    if (next > core_max(row->basis, limit)) {
        row_expect(row, next);
        shrink_mass(core, now, row);
    } else if (fits || row->basis <= limit) {
        row->basis = next;
    }
    if (row->announced >= row->basis || all_know_basis(core, now, row)) {
        row->announced = row->basis;
    }
    core->raised_at = row->basis > limit ? now : core->raised_at;
}

/* Rule 41. */
void row_let_go(const struct core *core, uint64_t now, const struct row *row,
                const struct peer *peer) {
    struct entry *entry = row_entry(core, row, peer);
    uint64_t until = peer->lead.ended + row_expiry(core, row->counter);

    entry->lingers = table_lingers(row->counter) != 0 && now <= until;
    if (!entry->lingers) {
        entry->out = core_min(entry->out, entry->reserve);
    }
    entry->share = entry->out;
    entry->held = 0;
}

void row_age(struct core *core, uint64_t now, struct row *row) {
    for (int i = 0; i < core->peers; i++) {
        if (core->peer[i].lead.state == PEER_GONE && row->entry[i].lingers) {
            row_let_go(core, now, row, &core->peer[i]);
        }
    }
    if (row->mass > 0 && table_lingers(row->counter) != 0) {
        shrink_mass(core, now, row);
    }
}

/* ---- rows: contended counters ---- */

void row_touch(struct core *core, struct row *row) {
    row->dirty = true;
    core->dirty = true;
}

/* The member has reported nothing about this counter. Can it have its base share in use? Otherwise
 * it has at most its reserve. Rule 41. */
static bool was_at_base_share(const struct core *core, uint64_t now, const struct counter *counter,
                              const struct peer *peer) {
    if (peer->lead.state == PEER_GONE) { /* its starts may still count */
        return table_lingers(counter) != 0 && peer->lead.ended != 0 && !peer->lead.left &&
               now <= peer->lead.ended + row_expiry(core, counter);
    }
    return peer->lead.state == PEER_LIVE || (peer->lead.state == PEER_LOST && !peer->lead.left);
}

/* Return the part of a rate that nobody else has used lately, because the member knows what it had
 * lent. A host that has restarted does not know that. Rule 42. */
static int32_t own_starts(const struct entry *entry) {
    enum core_join joined = entry->peer->lead.joined;

    return joined == CORE_JOIN_VALID     ? entry->base_share
           : joined == CORE_JOIN_EXPIRED ? entry->reserve
                                         : 0;
}

/* Count a member that has reported nothing about this counter, like all others.
 * @return the slots that are not part of M Rule 13. */
static int32_t count_unreported(const struct core *core, uint64_t now,
                                const struct counter *counter, struct entry *entry) {
    bool base_share = was_at_base_share(core, now, counter, entry->peer);

    entry->lingers = base_share && entry->peer->lead.state == PEER_GONE;
    entry->out = entry->share = base_share ? entry->base_share : entry->reserve;
    entry->wants = entry->out; /* until it reports, keep what it may use */
    entry->first = 0;
    /* Unknown members may have what a proposal has lowered, and a reserve without a session. */
    int32_t known = base_share && entry->peer->lead.proposed == 0 ? entry->out : 0;
    bool new = table_lingers(counter) != 0 && row_is_new(core, now, counter);
    return new ? core_min(own_starts(entry), known) : known;
}

struct row *row_make(struct core *core, uint64_t now, uint32_t key) {
    struct counter *counter = &core->counter[key];

    if (counter->row != NULL) {
        return counter->row;
    }
    int32_t basis = row_next_basis(core, counter);
    int64_t mass = core_max(basis, counter->limit.slots);
    struct row *row = counter->row = &core->row[core->rows++];
    *row = (struct row){.counter = counter,
                        .entry = &core->entry[(size_t)key * CORE_MEMBERS_MAX],
                        .basis = basis,
                        .calm_since = CORE_NEVER,
                        .all_first = now,
                        .recall = CORE_NEVER};
    publish_at(core, 0); /* row->ask_due is 0: ask for records at once */
    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        struct entry *entry = &row->entry[i];
        *entry = (struct entry){
            .confirmed = true, .pending_cap = INT32_MAX, .limit = -1, .resend = CORE_NEVER};
        if (peer->lead.state != PEER_NONE) {
            entry->base_share = table_base_share(core, counter, peer->hash, false);
            entry->reserve = table_reserve(core, counter, peer->hash, false);
            entry->peer = coordinator_is_unknown(peer) ? NULL : peer;
            mass -= entry->peer != NULL ? count_unreported(core, now, counter, entry) : 0;
            entry->held = core_min(entry->out, row_base_share(core, row, peer));
        }
    }
    row->mass = mass > 0 ? (int32_t)mass : 0;
    shrink_mass(core, now, row);
    row_touch(core, row);
    return row;
}

void row_drop(struct core *core, struct row *row) {
    struct row *last = &core->row[--core->rows];

    last->counter->row = row;
    row->counter->row = NULL;
    *row = *last;
}

void coordinator_step_down(struct core *core) {
    while (core->rows > 0) {
        row_drop(core, &core->row[core->rows - 1]);
    }
    core->leading = false;
}
