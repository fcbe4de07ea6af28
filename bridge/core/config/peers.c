/* SPDX-License-Identifier: MIT */
/*
 * Draw conclusions from what the other members report in their heartbeats:
 * - Which file each one has loaded. Files are compared by their digests, and 0 means none.
 * - Which members each one hears, so that the best connected one becomes the coordinator.
 * - Whether all propose the same file, so that they can promise it (config/change.c), or whether
 *   enough do to use its higher limits before the commit.
 * - Which members an operator has declared dead (`vouched_dead`). Nobody waits for those.
 * - Whether another member has promised a file, after which no other one can be committed.
 *
 * peer->last is the newest heartbeat of a member, and its `ready` the epoch that the member has
 * promised and fits. peer->lead is filled only on the coordinator. "Rule N" refers to
 * docs/internals/protocol-rules.md.
 */
#include "bridge/core/internal.h"

enum { DIFFER_MS = 10000 /* files can differ for this long while operators load them */ };

/* ---- heartbeats ---- */

/* Return the digest of the file that a node has loaded. */
static uint64_t digest_of_loaded_file(uint64_t committed, uint64_t proposed) {
    return proposed != 0 ? proposed : committed;
}

/* Ask the driver for a warning if a member has had another file than this node for DIFFER_MS.
 * There is one warning for each such file. */
static void warn_if_peer_config_differs(struct core *core, uint64_t now, struct peer *peer) {
    const uint64_t their_digest =
        digest_of_loaded_file(peer->last.epoch_digest, peer->last.proposed);
    const uint64_t our_digest = digest_of_loaded_file(core->committed.digest, core->pending.digest);

    if (their_digest == our_digest) {
        peer->differs_since = 0;
        peer->warned = 0;
        return;
    }
    if (peer->differs_since == 0) {
        peer->differs_since = now;
        return;
    }
    if (now <= peer->differs_since + DIFFER_MS || peer->warned == their_digest) {
        return;
    }
    if (core->committed.epoch != 0 && peer->last.epoch > core->committed.epoch) {
        return; /* CORE_FOREIGN_CONFIG reports a commit that this node has missed */
    }

    const uint64_t epoch = peer->last.proposed != 0 ? 0 : peer->last.epoch;
    if (core_push_action(
            core, (struct core_action){
                      .type = CORE_WARN_FILE,
                      .config = {.member = peer->hash, .epoch = epoch, .digest = their_digest}})) {
        peer->warned = their_digest;
    }
}

/* Rule 27: accept that a member was declared dead, unless this node has heard from it lately. A
 * declaration counts only under the same epoch. */
static void learn_members_declared_dead(struct core *core, uint64_t now,
                                        const struct core_heartbeat *heartbeat) {
    for (uint32_t i = 0; i < heartbeat->vouched && heartbeat->epoch == core->committed.epoch; i++) {

        int index = core_find_peer(core, heartbeat->vouched_dead[i]);
        if (index >= 0 && core->peer[index].hash != core->self &&
            !core_in_contact(core, now, &core->peer[index])) {
            core->peer[index].vouched_dead = true;
        }
    }
}

/* The sender must be a peer. core_on_heartbeat() has dropped the messages of others. */
void peers_on_heartbeat(struct core *core, uint64_t now, const struct core_heartbeat *heartbeat) {
    struct peer *peer = &core->peer[core_find_peer(core, heartbeat->from)];

    if (peer->last.boot == heartbeat->boot && heartbeat->sequence <= peer->last.sequence) {
        return; /* an old message */
    }

    peer->received = now;
    peer->vouched_dead = false; /* because it has sent this */
    peer->vouch_until = 0;
    if (heartbeat->echo_time != peer->last.echo_time) {
        core->election.others_last_led = now;
    }
    peer->last = *heartbeat;

    learn_members_declared_dead(core, now, heartbeat);
    warn_if_peer_config_differs(core, now, peer);
}

bool core_member_state(const struct core *core, uint64_t member, struct core_member_state *out) {
    int index = core_find_peer(core, member);

    if (index < 0) {
        return false;
    }

    const struct peer *peer = &core->peer[index];
    enum peer_state state = peer->lead.state;
    *out = (struct core_member_state){
        .received = peer->received,
        .epoch = peer->last.epoch,
        .epoch_digest = peer->last.epoch_digest,
        .proposed = peer->last.proposed,
        .ready = peer->last.ready,
        .ready_digest = peer->last.ready_digest,
        .committed = peer->committed,
        .pending = peer->pending,
        .gone = core->lead.leading && (state == PEER_GONE || state == PEER_UNKNOWN_GONE),
        .vouched_dead = peer->vouched_dead,
        .leaving = peer->last.leaving,
    };
    return true;
}

/* ---- links ---- */

/* Return true if this node could lead now. One that has promised a configuration would also need
 * the votes of that configuration. */
static bool can_lead_now(const struct core *core) {
    if (core->member.leaving || core->change.promised || core->change.foreign.epoch != 0) {
        return false;
    }
    return !config_pending_removes(core, core->self);
}

/* Rule 49: a heartbeat lists the members that its sender does not hear, and counts those with which
 * it is in contact in both directions. */
void peers_count_links(struct core *core, uint64_t now) {
    const int self = core_find_peer(core, core->self);

    if (self < 0 || !core->peer[self].committed) {
        return;
    }

    uint32_t reach = 1; /* this node itself */
    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        if (i == self) {
            continue;
        }

        if (!core_in_contact(core, now, peer)) {
            core->out.heartbeat.unheard |= peer->bit;
        } else if (peer->committed && peer->last.epoch == core->committed.epoch) {
            const bool hears_this_node = (peer->last.unheard & core->peer[self].bit) == 0;
            if (hears_this_node) {
                reach++;
            }
        }
    }
    core->out.heartbeat.reach = can_lead_now(core) ? reach : 0;
}

/* Rule 49: candidates wait for a member with a higher connectivity. That member counts only for
 * one lease after its last message, so that it does not delay an election for long if it has
 * just failed. */
bool peers_have_better_connected(const struct core *core, uint64_t now) {
    if (core->out.heartbeat.reach == 0) {
        return false;
    }

    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        const bool reaches_more = peer->last.reach > core->out.heartbeat.reach &&
                                  peer->last.epoch == core->committed.epoch;
        if (reaches_more && now <= peer->received + core->timers.leader) {
            return true;
        }
    }
    return false;
}

/* ---- agreement ---- */

/* Return true if this entry of the peers is in use, for another node that is not declared dead. */
static bool is_other_member(const struct core *core, const struct peer *peer) {
    return peer->hash != 0 && peer->hash != core->self && !peer->vouched_dead;
}

typedef bool (*peer_test)(const struct core *core, uint64_t now, const struct peer *peer);

/* Return true if all other members pass the test, apart from those that are declared dead. */
static bool is_true_for_all_other_members(const struct core *core, uint64_t now, peer_test passes) {
    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        if (is_other_member(core, peer) && !passes(core, now, peer)) {
            return false;
        }
    }
    return true;
}

static bool peer_is_ready_to_bootstrap(const struct core *core, uint64_t now,
                                       const struct peer *peer) {
    return core_in_contact(core, now, peer) && peer->last.epoch == 0 &&
           peer->last.proposed == core->pending.digest;
}

bool peers_are_ready_to_bootstrap(const struct core *core, uint64_t now) {
    return core->pending.members != 0 &&
           is_true_for_all_other_members(core, now, peer_is_ready_to_bootstrap);
}

/* Return true if this member has the same proposal, and was in contact lately. This is also enough
 * for a new node. */
static bool peer_has_same_proposal(const struct core *core, uint64_t now, const struct peer *peer) {
    return peer->lead.proposed == core->pending.digest &&
           now <= peer->lead.proposed_at + core_add_clock_drift(core->timers.session);
}

/* Rule 46: a proposal with absent members is never promised, so it never counts as agreed. */
bool peers_all_propose_pending_config(const struct core *core, uint64_t now) {
    return core->pending.members != 0 && !core->change.has_absent &&
           is_true_for_all_other_members(core, now, peer_has_same_proposal);
}

/* Return true if a member cannot propose what this node does, because its own file differs from
 * the committed one. Rule 45. */
static bool peer_has_different_file(const struct core *core, const struct peer *peer) {
    return core->pending.same_file && peer->last.proposed != 0;
}

/* Return what another member proposes; 0: nothing, or it is not in contact. */
static uint64_t digest_proposed_by_peer(const struct core *core, uint64_t now,
                                        const struct peer *peer) {
    if (peer->hash == core->self || !core_in_contact(core, now, peer)) {
        return 0;
    }
    return peer->last.proposed;
}

/* Return the only digest that a majority of the members can have proposed. This is the majority
 * vote of Boyer and Moore, so the caller must still count its votes. */
static uint64_t find_majority_candidate(const struct core *core, uint64_t now) {
    uint64_t candidate = 0;
    uint32_t margin = 0;

    for (int i = 0; i < core->peers; i++) {
        if (!core->peer[i].committed) {
            continue;
        }

        const uint64_t proposed = digest_proposed_by_peer(core, now, &core->peer[i]);
        if (margin == 0) {
            candidate = proposed;
        }
        if (proposed == candidate) {
            margin += 1;
        } else {
            margin -= 1;
        }
    }
    return candidate;
}

/* Rule 45: a minority with a different file must not delay the higher limits of the majority. */
bool peers_outvote_own_proposal(const struct core *core, uint64_t now) {
    if (core->pending.members == 0 || core->pending.same_file || core->change.promised) {
        return false;
    }

    const uint64_t digest = find_majority_candidate(core, now);
    uint32_t votes = 0;
    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        if (peer->committed && digest_proposed_by_peer(core, now, peer) == digest) {
            votes++;
        }
    }
    return digest != 0 && digest != core->pending.digest && 2 * votes > core->committed.members;
}

/* Rule 45: return true if a raise can begin before its commit, because some members lack the
 * proposal, and none of these is expected to propose it soon. */
static bool may_raise_limits_before_commit(const struct core *core, int proposers, int not_expected,
                                           int members) {
    return coordinator_knows_all_members(core) && proposers + not_expected >= members &&
           proposers < members;
}

/* A raise that has begun goes on while most members have the file. So a member that returns with an
 * old file does not end it, and neither does a new coordinator. Rule 45. */
bool peers_allow_raise_before_commit(const struct core *core, uint64_t now) {
    if (core->pending.members == 0 || core->committed.epoch == 0 || core->lead.minority) {
        return false;
    }

    int members = 0;
    int proposers = 0;
    int not_expected = 0;
    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        const bool in_contact = peer->hash == core->self || core_in_contact(core, now, peer);
        const bool has_proposal =
            peer->hash == core->self || peer->last.proposed == core->pending.digest;
        const bool may_hold_shares = peer->lead.state == PEER_LIVE || peer->lead.state == PEER_LOST;
        if (peer->hash == 0 || peer->vouched_dead) {
            continue;
        }

        members++;
        if (in_contact && has_proposal) {
            proposers++;
        } else if (in_contact && peer_has_different_file(core, peer)) {
            not_expected++;
        }
        if (!in_contact && !may_hold_shares) {
            not_expected++;
        }
    }

    if (2 * proposers <= members) {
        return false;
    }
    return core->persistent.raised == core->pending.digest ||
           may_raise_limits_before_commit(core, proposers, not_expected, members);
}

/* ---- members that an operator has declared dead ---- */

uint32_t peers_list_dead(struct core *core, uint64_t now) {
    uint32_t count = 0;

    for (int i = 0; i < core->peers; i++) {
        if (now < core->peer[i].vouch_until) {
            core->change.vouched[count++] = core->peer[i].hash;
        }
    }
    return count;
}

/* ---- promises of others ----
 *
 * Another member may have promised a proposal just when a newer file replaced it here (rule 22).
 * Then nothing else can be committed. If the driver ignores these functions, no limit is exceeded,
 * but its newer file is never committed.
 *
 * A heartbeat's `ready_digest` names a promise of one of two kinds. With an epoch in `ready`, it is
 * the sender's own. With `ready` 0, the sender only *relays* that of a third member. */

static bool has_own_open_promise(const struct core *core, const struct peer *peer) {
    return peer->last.ready > core->committed.epoch;
}

static bool names_relayed_promise(const struct peer *peer) {
    return peer->last.ready == 0 && peer->last.ready_digest != 0;
}

/* Return another member in contact that has promised a configuration and not committed it, or NULL.
 * Rule 22: all members promise the same content, except for a new node, because the others can
 * agree on a file without it. So a new node counts only if no other member has promised. */
static const struct peer *find_peer_with_open_promise(const struct core *core, uint64_t now) {
    const struct peer *found = NULL;

    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        if (!is_other_member(core, peer) || !core_in_contact(core, now, peer)) {
            continue;
        }

        const bool has_open_promise = has_own_open_promise(core, peer);
        if (has_open_promise && (found == NULL || found->last.epoch == 0)) {
            found = peer;
        }
    }
    return found;
}

/* Return the digest that this node relays in its heartbeats, or 0. It relays only a direct promise
 * of its own proposal. */
uint64_t peers_promised_digest(const struct core *core, uint64_t now) {
    if (core->pending.members == 0 || core->change.promised) {
        return 0;
    }

    const struct peer *peer = find_peer_with_open_promise(core, now);
    if (peer == NULL || peer->last.ready_digest != core->pending.digest) {
        return 0;
    }
    return core->pending.digest;
}

/* Return true if a member in contact says that a third one has promised its proposal. */
static bool peer_relays_promise(const struct core *core, uint64_t now, const struct peer *peer) {
    const bool is_behind = peer->last.epoch != 0 && peer->last.epoch < core->committed.epoch;

    if (!is_other_member(core, peer) || is_behind || !core_in_contact(core, now, peer)) {
        return false;
    }
    return names_relayed_promise(peer);
}

/* Return the digest that another member has promised, or 0. If this node does not know that member,
 * it learns of the promise from the others. */
static uint64_t digest_of_direct_or_relayed_promise(const struct core *core, uint64_t now) {
    const struct peer *source = find_peer_with_open_promise(core, now);

    for (int i = 0; source == NULL && i < core->peers; i++) {
        if (peer_relays_promise(core, now, &core->peer[i])) {
            source = &core->peer[i];
        }
    }
    return source != NULL ? source->last.ready_digest : 0;
}

bool core_peer_promised_our_proposal(const struct core *core, uint64_t now) {
    return core->pending.members != 0 && !core->change.promised &&
           digest_of_direct_or_relayed_promise(core, now) == core->pending.digest;
}

uint64_t core_other_promised_digest(const struct core *core, uint64_t now) {
    if (core->change.promised || core->change.overtaken) {
        return 0;
    }

    const uint64_t digest = digest_of_direct_or_relayed_promise(core, now);
    return digest != core->pending.digest ? digest : 0;
}

/* Return true if the member is in contact, and has not committed the pending configuration. */
static bool peer_has_not_committed(const struct core *core, uint64_t now, const struct peer *peer) {
    return core_in_contact(core, now, peer) && peer->last.epoch_digest != core->pending.digest;
}

static bool peer_proposes_pending_config(const struct core *core, uint64_t now,
                                         const struct peer *peer) {
    (void)now;
    return peer->last.proposed == core->pending.digest;
}

/* Rule 22: several members can have returned to a proposal because one member had promised it,
 * and that member can then lose its disk. So members that merely propose the file do not keep
 * this node from replacing it, unless all of them do. One of those members may have promised the
 * file without being ready yet. This node then learns of the promise later, and returns to the
 * file. */
bool core_pending_is_replaceable(const struct core *core, uint64_t now) {
    if (core->pending.members == 0 || core->change.promised || core->change.overtaken) {
        return false;
    }
    if (digest_of_direct_or_relayed_promise(core, now) != 0) {
        return false;
    }
    return is_true_for_all_other_members(core, now, peer_has_not_committed) &&
           !is_true_for_all_other_members(core, now, peer_proposes_pending_config);
}
