/* SPDX-License-Identifier: MIT */
/* Track the configurations and the connectivity that the other members report in their heartbeats,
 * and decide when they all agree. */
#include "bridge/core/internal.h"

enum { DIFFER_MS = 10000 /* files can differ for this long while operators load them */ };

/* ---- heartbeats ---- */

/* Return the digest of the file that a node has loaded. */
static uint64_t digest_of_loaded_file(uint64_t committed, uint64_t proposed) {
    return proposed != 0 ? proposed : committed;
}

static void warn_if_peer_config_differs(struct core *core, uint64_t now, struct peer *peer) {
    uint64_t theirs = digest_of_loaded_file(peer->last.epoch_digest, peer->last.proposed);

    if (theirs == digest_of_loaded_file(core->committed.digest, core->pending.digest)) {
        peer->differs_since = 0;
        peer->warned = 0;
    } else if (peer->differs_since == 0) {
        peer->differs_since = now;
    } else if (now > peer->differs_since + DIFFER_MS && peer->warned != theirs &&
               (core->committed.epoch == 0 || peer->last.epoch <= core->committed.epoch)) {
        uint64_t epoch = peer->last.proposed != 0 ? 0 : peer->last.epoch;
        if (core_push_action(core, (struct core_action){.type = CORE_WARN_FILE,
                                                        .config = {peer->hash, epoch, theirs}})) {
            peer->warned = theirs;
        }
    }
}

static void learn_members_declared_dead(struct core *core, uint64_t now,
                                        const struct core_heartbeat *heartbeat) {
    for (uint32_t i = 0; i < heartbeat->vouched && heartbeat->epoch == core->committed.epoch; i++) {
        int at = core_find_peer(core, heartbeat->vouched_dead[i]);
        if (at >= 0 && core->peer[at].hash != core->self &&
            !core_in_contact(core, now, &core->peer[at])) {
            core->peer[at].vouched_dead = true;
        }
    }
}

void peers_on_heartbeat(struct core *core, uint64_t now, const struct core_heartbeat *heartbeat) {
    struct peer *peer = &core->peer[core_find_peer(core, heartbeat->from)];

    if (peer->last.boot == heartbeat->boot && heartbeat->sequence <= peer->last.sequence) {
        return; /* an old message */
    }
    peer->received = now;
    peer->vouched_dead = false; /* because it has sent this */
    peer->vouch_until = 0;
    core->election.led = heartbeat->echo_time != peer->last.echo_time ? now : core->election.led;
    peer->last = *heartbeat;
    learn_members_declared_dead(core, now, heartbeat);
    warn_if_peer_config_differs(core, now, peer);
}

bool core_member_state(const struct core *core, uint64_t member, struct core_member_state *out) {
    int at = core_find_peer(core, member);

    if (at < 0) {
        return false;
    }
    const struct peer *peer = &core->peer[at];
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

/* Rule 49. */
void peers_count_links(struct core *core, uint64_t now) {
    int self = core_find_peer(core, core->self);
    uint32_t reach = 1;

    if (self < 0 || !core->peer[self].committed) {
        return;
    }
    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        if (i != self && !core_in_contact(core, now, peer)) {
            core->out.heartbeat.unheard |= peer->bit;
        } else if (i != self && peer->committed && peer->last.epoch == core->committed.epoch) {
            reach += (peer->last.unheard & core->peer[self].bit) == 0 ? 1 : 0;
        }
    }
    /* A promise needs the votes of another configuration, too. */
    bool leads = !core->member.leaving && !core->change.promised &&
                 core->change.foreign.epoch == 0 && !pending_config_removes(core, core->self);
    core->out.heartbeat.reach = leads ? reach : 0;
}

/* A member that has just failed does not count for long, because an election waits for it.
 * Rule 49. */
bool has_better_connected_peer(const struct core *core, uint64_t now) {
    for (int i = 0; core->out.heartbeat.reach != 0 && i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        if (peer->last.reach > core->out.heartbeat.reach &&
            peer->last.epoch == core->committed.epoch &&
            now <= peer->received + core->timers.leader) {
            return true;
        }
    }
    return false;
}

/* ---- agreement ---- */

static bool is_other_member(const struct core *core, const struct peer *peer) {
    return peer->hash != 0 && peer->hash != core->self && !peer->vouched_dead;
}

/* Return true if this is so for all other members that are not declared dead. */
static bool is_true_for_all_other_members(const struct core *core, uint64_t now,
                                          bool (*is_so)(const struct core *, uint64_t,
                                                        const struct peer *)) {
    bool all = true;

    for (int i = 0; all && i < core->peers; i++) {
        all = !is_other_member(core, &core->peer[i]) || is_so(core, now, &core->peer[i]);
    }
    return all;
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

/* Rule 46. */
bool peers_all_propose_pending_config(const struct core *core, uint64_t now) {
    return core->pending.members != 0 && !core->change.partial &&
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
    return peer->hash != core->self && core_in_contact(core, now, peer) ? peer->last.proposed : 0;
}

/* Rule 45. */
bool peers_outvote_own_proposal(const struct core *core, uint64_t now) {
    uint64_t digest = 0;
    uint32_t votes = 0;

    if (core->pending.members == 0 || core->pending.same_file || core->change.promised) {
        return false;
    }
    /* The majority vote of Boyer and Moore finds the only candidate, which is then counted. */
    for (int i = 0; i < core->peers; i++) {
        if (core->peer[i].committed) {
            const uint64_t proposed = digest_proposed_by_peer(core, now, &core->peer[i]);
            digest = votes == 0 ? proposed : digest;
            votes = proposed == digest ? votes + 1 : votes - 1;
        }
    }
    votes = 0;
    for (int i = 0; i < core->peers; i++) {
        votes +=
            core->peer[i].committed && digest_proposed_by_peer(core, now, &core->peer[i]) == digest;
    }
    return digest != 0 && digest != core->pending.digest && 2 * votes > core->committed.members;
}

/* Return true if a raise can begin, because all members that lack it are not expected to propose it
 * soon (`gone`). Rule 45. */
static bool may_raise_limits_before_commit(const struct core *core, int have, int gone,
                                           int members) {
    return coordinator_knows_all_members(core) && have + gone >= members && have < members;
}

/* A raise that has begun goes on while most members have the file. So a member that returns with an
 * old file does not end it, and neither does a new coordinator. Rule 45. */
bool peers_allow_raise_before_commit(const struct core *core, uint64_t now) {
    int members = 0, have = 0, gone = 0;

    if (core->pending.members == 0 || core->committed.epoch == 0 || core->lead.minority) {
        return false;
    }
    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        bool contact = peer->hash == core->self || core_in_contact(core, now, peer);
        bool same = peer->hash == core->self || peer->last.proposed == core->pending.digest;
        bool drains = peer->lead.state == PEER_LIVE || peer->lead.state == PEER_LOST;
        if (peer->hash != 0 && !peer->vouched_dead) {
            members++;
            have += contact && same ? 1 : 0;
            gone +=
                (!contact && !drains) || (contact && !same && peer_has_different_file(core, peer))
                    ? 1
                    : 0;
        }
    }
    bool most = 2 * have > members;
    return most && (core->persistent.raised == core->pending.digest ||
                    may_raise_limits_before_commit(core, have, gone, members));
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
 * but its newer file is never committed. */

/* Return another member that has promised a configuration and not committed it. It must be in
 * contact. Only one content can be promised, except by a new node, because the others can agree on
 * a file without it. So a new node counts only if no other member has promised. @return NULL: there
 * is none. Rule 22. */
static const struct peer *find_peer_with_open_promise(const struct core *core, uint64_t now) {
    const struct peer *found = NULL;

    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        if (is_other_member(core, peer) && core_in_contact(core, now, peer) &&
            peer->last.ready > core->committed.epoch && (found == NULL || found->last.epoch == 0)) {
            found = peer;
        }
    }
    return found;
}

uint64_t peers_promised_digest(const struct core *core, uint64_t now) {
    bool open = core->pending.members != 0 && !core->change.promised;
    const struct peer *other = open ? find_peer_with_open_promise(core, now) : NULL;

    return other != NULL && other->last.ready_digest == core->pending.digest ? core->pending.digest
                                                                             : 0;
}

/* Return the digest that another member has promised. Members that this node does not know are
 * reported by others. @return 0: there is none. */
static uint64_t digest_promised_by_peer(const struct core *core, uint64_t now) {
    const struct peer *other = find_peer_with_open_promise(core, now);

    for (int i = 0; other == NULL && i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        bool behind = peer->last.epoch != 0 && peer->last.epoch < core->committed.epoch;
        if (is_other_member(core, peer) && !behind && core_in_contact(core, now, peer) &&
            peer->last.ready == 0 && peer->last.ready_digest != 0) {
            other = peer;
        }
    }
    return other != NULL ? other->last.ready_digest : 0;
}

bool core_peer_promised_our_proposal(const struct core *core, uint64_t now) {
    return core->pending.members != 0 && !core->change.promised &&
           digest_promised_by_peer(core, now) == core->pending.digest;
}

uint64_t core_other_promised_digest(const struct core *core, uint64_t now) {
    bool bound = core->change.promised || core->change.overtaken;
    uint64_t digest = bound ? 0 : digest_promised_by_peer(core, now);

    return digest != core->pending.digest ? digest : 0;
}

/* Rule 22. */
static bool peer_has_not_committed(const struct core *core, uint64_t now, const struct peer *peer) {
    return core_in_contact(core, now, peer) && peer->last.epoch_digest != core->pending.digest;
}

static bool peer_proposes_pending_config(const struct core *core, uint64_t now,
                                         const struct peer *peer) {
    (void)now;
    return peer->last.proposed == core->pending.digest;
}

/* Several members can have returned to a proposal, and then its only promise is lost with a disk.
 * So members that only propose it do not keep it alive, unless all do. One of them can have
 * promised it without being ready. Then this node returns to it later. */
bool core_pending_is_replaceable(const struct core *core, uint64_t now) {
    return core->pending.members != 0 && !core->change.promised && !core->change.overtaken &&
           digest_promised_by_peer(core, now) == 0 &&
           is_true_for_all_other_members(core, now, peer_has_not_committed) &&
           !is_true_for_all_other_members(core, now, peer_proposes_pending_config);
}
