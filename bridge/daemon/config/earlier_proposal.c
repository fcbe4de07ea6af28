/* SPDX-License-Identifier: MIT */
/*
 * Return to an earlier proposal that other members have promised.
 *
 * A configuration changes by a two-phase commit (propose.c): all members propose it, then promise
 * it, and then commit it. A member may promise a proposal just when a newer file or an operator's
 * change replaces it here. Then nothing else can be committed. So this node requests the promised
 * configuration from that member (daemon->files), and proposes it again. The newer one waits in
 * configs.queued, or among the runtime changes, and is proposed after the commit.
 *
 * Each check, in daemon_proposals_tick(), goes through this state:
 *
 *     due.proposal         a heartbeat or a received file has asked for a check
 *     files.promised       the digest that config_diff.c requests, until the next check
 *     files.found          the configuration that it has received, which the check uses up
 *     proposals.wanted     the digest that was requested last, to which proposals.warn_next belongs
 */
#include "bridge/daemon/config/earlier_proposal.h"

#include "bridge/daemon/config/propose.h"
#include "bridge/daemon/config/reload.h"
#include "bridge/daemon/driver/commit.h"

enum {
    RECHECK_MS = 5000,       /* limits the cost if a member keeps changing what it has promised */
    PROMISE_WAIT_MS = 20000, /* time to receive the file */
};

/* config_diff.c sends the request with each of its ticks. */
static void start_requesting_file(struct daemon *daemon, uint64_t digest) {
    daemon->files.promised = digest;
}

static void stop_requesting_file(struct daemon *daemon) {
    daemon->files.promised = 0;
}

/* Request the configuration from the members. If none sends it, warn, provided that it concerns
 * this node. */
static void request_promised_config(struct daemon *daemon, uint64_t digest,
                                    bool concerns_this_node) {
    struct proposals *proposals = &daemon->proposals;

    if (proposals->wanted != digest) {
        proposals->wanted = digest;
        proposals->warn_next = daemon->now + PROMISE_WAIT_MS;
    }

    if (concerns_this_node && daemon->now >= proposals->warn_next) {
        proposals->warn_next = daemon->now + COMPLAIN_MS;
        daemon_log_config_event(
            daemon, LOG_LEVEL_WARNING, "proposal_lost", /* epoch = */ 0, digest, "reason",
            "other members have promised another file: load that here, then yours");
    }
    start_requesting_file(daemon, digest);
}

/* Choose what to propose in order to follow a promise. If only the runtime changes differ, that is
 * this node's file with the promised changes. Otherwise *promised is moved to *proposal, and this
 * node's own configuration is queued for after the commit.
 *
 * A new node never switches to another file by itself: if the members that have promised that file
 * were lost, nobody could withdraw it.
 * @param proposal  is always set, if only to an empty version; the caller frees it
 * @return false: this new node may not propose it */
static bool choose_proposal(struct daemon *daemon, struct config_version *promised,
                            struct config_version *proposal, bool *changes_only) {
    struct configs *configs = &daemon->configs;
    const struct config_version *latest = daemon_latest_config(daemon);

    *changes_only = config_version_with_changes(proposal, latest, &promised->conf->changes) == 0 &&
                    proposal->digest == promised->digest;

    const bool is_new_node = configs->epoch == 0;
    if (is_new_node && (!*changes_only || proposal->conf->self == CONF_SELF_NONE)) {
        return false;
    }

    if (!*changes_only) {
        config_version_move(proposal, promised);
        if (configs->queued.conf == NULL) {
            (void)config_version_copy(&configs->queued, latest);
        }
    }
    return true;
}

static void make_proposal(struct daemon *daemon, struct config_version *proposal,
                          bool changes_only) {
    log_event(daemon->log, LOG_LEVEL_NOTICE, changes_only ? "changes_later" : "config_later",
              "reason", "other members have promised an earlier proposal, which is committed first",
              NULL);
    (void)daemon_propose_config(daemon, proposal, /* errors = */ NULL);

    /* The proposal has the promised runtime changes, so this node's, if any, must follow later. */
    const bool has_runtime_changes = daemon->changes.now.version != 0;
    if (has_runtime_changes) {
        daemon->due.changes = true;
    }
}

/* Propose what other members have promised. This may leave *promised empty.
 * @return false: this new node may not propose it; true: it has tried, which may have failed */
static bool propose_promised_config(struct daemon *daemon, struct config_version *promised) {
    struct config_version proposal;
    bool changes_only;

    const bool may_propose = choose_proposal(daemon, promised, &proposal, &changes_only);
    if (may_propose) {
        make_proposal(daemon, &proposal, changes_only);
    }
    config_version_free(&proposal);
    return may_propose;
}

void daemon_check_heartbeat_for_promise(struct daemon *daemon,
                                        const struct core_heartbeat *heartbeat) {
    const struct configs *configs = &daemon->configs;
    const bool has_promised_another =
        heartbeat->ready_digest != 0 && heartbeat->ready_digest != configs->pending.digest;

    if (has_promised_another || configs->queued.conf != NULL) {
        daemon->due.proposal = true;
    }
}

/* Propose the configuration that another member has promised, or request it first. */
static void follow_promise_of_member(struct daemon *daemon, uint64_t digest) {
    struct config_version *received = &daemon->files.found;

    if (received->digest == digest && propose_promised_config(daemon, received)) {
        daemon->proposals.wanted = 0;
    } else {
        const bool lists_this_node =
            received->digest == digest && received->conf->self != CONF_SELF_NONE;
        request_promised_config(daemon, digest, lists_this_node || daemon->configs.epoch != 0);
    }
    config_version_free(received);
}

void daemon_proposals_tick(struct daemon *daemon) {
    struct proposals *proposals = &daemon->proposals;

    if (!daemon->due.proposal || daemon->now < proposals->check_next) {
        return;
    }
    daemon->due.proposal = false;

    const uint64_t digest = core_other_promised_digest(daemon->core, daemon->now);
    stop_requesting_file(daemon);
    if (digest != 0) {
        proposals->check_next = daemon->now + RECHECK_MS;
        follow_promise_of_member(daemon, digest);
    } else if (daemon->configs.queued.conf != NULL &&
               core_pending_is_replaceable(daemon->core, daemon->now)) {
        proposals->check_next = daemon->now + RECHECK_MS; /* a file with errors waits again */
        daemon_reload_file(daemon, /* sender = */ NULL);
    }
}
