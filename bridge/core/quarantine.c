/* SPDX-License-Identifier: MIT */
/* Keep rate limits safe when a node is added, drained or removed. Its part of each limit then moves
 * to other nodes, but mail that was sent with that part is still in the window. So the part is
 * *quarantined*: nobody may use it yet. This file knows how old each quarantine is, and decides
 * when it can end.
 *
 * A quarantine has two ages. `changed` is the time since the part changed hands. `uncounted` is the
 * time since the node could last send mail that no holder has in its counters now. It is for ever
 * if the node has just been added, or has handed its counts over. Members gossip both, and the
 * highest age wins, so neither an election nor a restart begins the wait again.
 *
 * Example with 600/1d: c has sent 150, and is drained. It hands the 150 to a, which stores them
 * before the commit. After the commit all holders report their counters, and c's part is divided a
 * second later. Had c died instead, its part would have been quarantined for a day. */
#include "bridge/core/internal.h"

static const uint64_t for_ever = UINT64_C(1) << 40;

static uint64_t clamped_age_ms(uint64_t now, int64_t since) {
    return core_earlier((uint64_t)((int64_t)now - since), for_ever);
}

static int find_quarantined_node(const struct core_membership *membership, uint64_t hash) {
    for (uint32_t i = 0; i < membership->quarantined; i++) {
        if (membership->quarantined_hash[i] == hash) {
            return (int)i;
        }
    }
    return -1;
}

/* ---- ages ---- */

void quarantine_start(struct core *core, uint64_t now) {
    for (uint32_t i = 0; i < core->committed.quarantined; i++) {
        core->quarantine[i] = (struct quarantine){(int64_t)now, (int64_t)now};
    }
    core->rates_read = false;
}

void quarantine_ages(const struct core *core, uint64_t now, struct core_quarantine_age *out) {
    for (uint32_t i = 0; i < core->committed.quarantined; i++) {
        out[i] = (struct core_quarantine_age){clamped_age_ms(now, core->quarantine[i].changed),
                                              clamped_age_ms(now, core->quarantine[i].uncounted)};
    }
}

/* @return true: it is older by more than the delay of messages explains */
static bool merge_quarantine_age(const struct core *core, uint64_t now, int64_t *since,
                                 uint64_t age) {
    const uint64_t known = clamped_age_ms(now, *since);

    age = core_earlier(age, for_ever);
    *since = age > known ? (int64_t)now - (int64_t)age : *since;
    return age > core_add_clock_drift(known) + core->timers.session;
}

/* Rule 53. */
void quarantine_merge_ages(struct core *core, uint64_t now,
                           const struct core_quarantine_age *ages) {
    for (uint32_t i = 0; i < core->committed.quarantined; i++) {
        struct quarantine *part = &core->quarantine[i];
        const bool changed = merge_quarantine_age(core, now, &part->changed, ages[i].changed);
        const bool uncounted = merge_quarantine_age(core, now, &part->uncounted, ages[i].uncounted);
        core->notes_dirty = core->notes_dirty || changed || uncounted;
    }
}

/* Rules 53, 54. */
void quarantine_commit(struct core *core, uint64_t now, uint64_t epoch) {
    struct quarantine next[CORE_MEMBERS_MAX];
    const bool follows = core->committed.epoch != 0 && epoch == core->committed.epoch + 1;

    for (uint32_t i = 0; i < core->pending.quarantined; i++) {
        const uint64_t hash = core->pending.quarantined_hash[i];
        const int was = find_quarantined_node(&core->committed, hash),
                  at = core_find_peer(core, hash);
        const struct peer *peer = at >= 0 ? &core->peer[at] : NULL;
        const bool leaves = peer != NULL && peer->holds && !peer->pending_holds;
        next[i] = was >= 0 ? core->quarantine[was]
                           : (struct quarantine){(int64_t)now, (int64_t)now - (int64_t)for_ever};
        if (!follows || leaves) {
            next[i].changed = (int64_t)now;
        }
        if (!follows || (leaves && !peer->inherited)) {
            next[i].uncounted = (int64_t)now;
        }
    }
    memcpy(core->quarantine, next, core->pending.quarantined * sizeof *next);
    core->rates_read = false;
    for (int i = 0; i < core->peers; i++) {
        core->peer[i].inherited = false;
    }
}

/* Return true if the accounts contain all that the holders count. Rule 55. */
static bool all_holders_have_reported(const struct core *core) {
    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        if (peer->holds && peer->lead.rates_epoch != core->committed.epoch) {
            return false;
        }
    }
    return true;
}

/* Rules 53, 55. */
bool quarantine_affects_counter(const struct core *core, uint64_t now,
                                const struct counter *counter) {
    const uint64_t counts = core_add_clock_drift(local_window_ms(counter));

    for (uint32_t i = 0; i < core->committed.quarantined; i++) {
        const struct quarantine *part = &core->quarantine[i];
        const bool counted = counter->usage_stored && clamped_age_ms(now, part->uncounted) > counts;
        if (clamped_age_ms(now, part->changed) <= counts &&
            !(counted && all_holders_have_reported(core))) {
            return true;
        }
    }
    return false;
}

/* Rule 55. */
bool quarantine_all_counted(const struct core *core, uint64_t now) {
    for (uint32_t i = 0; i < core->committed.quarantined; i++) {
        if (clamped_age_ms(now, core->quarantine[i].uncounted) < for_ever) {
            return false;
        }
    }
    return core->committed.quarantined == 0 || all_holders_have_reported(core);
}

/* ---- the hand-over ---- */

uint64_t core_heir(const struct core *core) {
    for (uint32_t i = 0; i < core->committed.members; i++) {
        const struct peer *peer = &core->peer[core_find_peer(core, core->committed.member[i].hash)];
        if (peer->holds && peer->pending_holds) {
            return peer->hash;
        }
    }
    return 0;
}

void core_inherited(struct core *core, uint64_t member) {
    const int at = core_find_peer(core, member);

    if (at >= 0) {
        core->peer[at].inherited = true;
    }
}

/* ---- the end of a quarantine ---- */

void core_rates_read(struct core *core) {
    core->rates_read = true;
    local_resend_records(core);
}

/* A member of an earlier version ends all quarantines together, and cannot merge a list that ends
 * only some. */
static bool all_support_quarantine_ages(const struct core *core) {
    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        if (peer->committed && peer->hash != core->self &&
            (peer->last.epoch != core->committed.epoch || peer->last.quarantined == 0)) {
            return false;
        }
    }
    return true;
}

/* Rules 44, 55. */
uint64_t core_ended_quarantines(const struct core *core, uint64_t now, uint64_t longest,
                                uint64_t unstored) {
    const bool decides =
        core_leading(core, now) && !core->minority && all_support_quarantine_ages(core);
    const bool reported = decides && all_holders_have_reported(core);
    uint64_t parts = 0;
    bool all = true;

    for (uint32_t i = 0; i < core->committed.quarantined && i < 64; i++) {
        const uint64_t changed = clamped_age_ms(now, core->quarantine[i].changed);
        const bool counted =
            reported && clamped_age_ms(now, core->quarantine[i].uncounted) >= longest;
        const bool ends = changed >= longest || (counted && changed >= unstored);
        parts |= ends ? UINT64_C(1) << i : 0;
        all = all && ends;
    }
    return all || decides ? parts : 0;
}
