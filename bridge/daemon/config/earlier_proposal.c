/* SPDX-License-Identifier: MIT */
/*
 * Return to an earlier proposal that other members have promised.
 *
 * A configuration changes by a two-phase commit (propose.c): all members propose it, then promise
 * it, and then commit it. A member may promise a proposal just when a newer file or an operator's
 * change replaces it here. Then nothing else can be committed. So this node requests the promised
 * configuration from that member (daemon->files), and proposes it again. The newer one waits in
 * configs.queued, or among the runtime changes, and is proposed after the commit.
 */
#include "bridge/daemon/config/earlier_proposal.h"

#include "bridge/daemon/config/propose.h"
#include "bridge/daemon/driver/commit.h"

enum {
    RECHECK_MS = 5000,       /* limits the cost if a member keeps changing what it has promised */
    PROMISE_WAIT_MS = 20000, /* time to receive the file */
};

/* Request the configuration from the members. If none sends it, warn, provided that it concerns
 * this node. */
static void request_promised_config(struct daemon *daemon, uint64_t digest,
                                    bool concerns_this_node) {
    struct proposals *proposals = &daemon->proposals;

    if (proposals->wanted != digest) {
        proposals->wanted = digest;
        proposals->lost = daemon->now + PROMISE_WAIT_MS;
    }

    if (concerns_this_node && daemon->now >= proposals->lost) {
        proposals->lost = daemon->now + COMPLAIN_MS;
        daemon_log_config_event(
            daemon, LOG_LEVEL_WARNING, "proposal_lost", /* epoch = */ 0, digest, "reason",
            "other members have promised another file: load that here, then yours");
    }
    daemon->files.promised = digest;
}

/* Propose what other members have promised. If only the runtime changes differ, keep the text of
 * this node's file. Otherwise take over *promised, and queue this node's own configuration for
 * after the commit. A new node never switches to another file by itself: if the members that
 * have promised that file were lost, nobody could withdraw it.
 * @return false: this new node may not propose it; true: it has tried, which may have failed */
static bool propose_promised_config(struct daemon *daemon, struct config_version *promised) {
    struct configs *configs = &daemon->configs;
    const struct config_version *latest = daemon_latest_config(daemon);
    struct config_version proposal;

    const bool changes_only =
        config_version_with_changes(&proposal, latest, &promised->conf->changes) == 0 &&
        proposal.digest == promised->digest;

    if (configs->epoch == 0 && (!changes_only || proposal.conf->self == CONF_SELF_NONE)) {
        config_version_free(&proposal);
        return false;
    }

    if (!changes_only) {
        config_version_move(&proposal, promised);
        if (configs->queued.conf == NULL) {
            (void)config_version_copy(&configs->queued, latest);
        }
    }

    log_event(daemon->log, LOG_LEVEL_NOTICE, changes_only ? "changes_later" : "config_later",
              "reason", "other members have promised an earlier proposal, which is committed first",
              NULL);
    (void)daemon_propose_config(daemon, &proposal, /* errors = */ NULL);
    if (daemon->changes.now.version != 0) {
        daemon->due.changes = true;
    }
    config_version_free(&proposal);
    return true;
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
    daemon->files.promised = 0;
    if (digest != 0) {
        proposals->check_next = daemon->now + RECHECK_MS;
        follow_promise_of_member(daemon, digest);
    } else if (daemon->configs.queued.conf != NULL &&
               core_pending_is_replaceable(daemon->core, daemon->now)) {
        proposals->check_next = daemon->now + RECHECK_MS; /* a file with errors waits again */
        daemon_reload_file(daemon, /* sender = */ NULL);
    }
}
