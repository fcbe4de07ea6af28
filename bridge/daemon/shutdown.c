/* SPDX-License-Identifier: MIT */
/*
 * End the bridge in an orderly way, so that the other members can use its shares at once.
 *
 * A shutdown goes through these phases. A termination signal starts it, and shutdown_advance() and
 * shutdown_is_complete() do the rest:
 *
 *     phase            who                            until
 *     awaits removal   a node that joined by itself   the others have removed it (auto_join.c)
 *     awaits note      any other member               leave_from
 *     returns shares   both, afterwards               that is confirmed, or leave_until
 *
 * The note is the offline note about a member that has just left, which the others must store.
 * A single host goes straight to the last phase, and ends at once.
 */
#include "bridge/daemon/shutdown.h"

#include <signal.h>

#include "base/macros.h"
#include "bridge/daemon/driver/core_actions.h"
#include "bridge/daemon/driver/notes.h"
#include "bridge/daemon/overrides/auto_join.h"

enum {
    LEAVE_MS = 3000,      /* time to confirm returned shares, even for a new coordinator */
    LEAVE_ALONE_MS = 500, /* the same without any connected member */
};

bool shutdown_is_returning_shares(const struct daemon *daemon) {
    return daemon->leave_until != 0;
}

static bool awaits_own_removal(const struct daemon *daemon) {
    return daemon->joins.step_deadline != 0 && !shutdown_is_returning_shares(daemon);
}

/* This stays true in the last phase. */
static bool has_awaited_note(const struct daemon *daemon) {
    return daemon->leave_from != 0;
}

static bool any_member_is_connected(const struct daemon *daemon) {
    bool connected = false;

    for (uint32_t i = 0; i < CORE_MEMBERS_MAX; i++) {
        if (!connected) {
            connected = net_member_is_connected(daemon->net, i);
        }
    }
    return connected;
}

static void begin_returning_shares(struct daemon *daemon) {
    if (shutdown_is_returning_shares(daemon)) {
        return;
    }

    const bool connected = any_member_is_connected(daemon);
    daemon->leave_until = daemon->now + (connected ? LEAVE_MS : LEAVE_ALONE_MS);
    core_begin_leaving_cluster(daemon->core, daemon->now);
    daemon_perform_actions(daemon);
}

static void end_wait_for_note_if_due(struct daemon *daemon) {
    if (has_awaited_note(daemon) && daemon->now >= daemon->leave_from) {
        begin_returning_shares(daemon);
    }
}

static void begin_wait_for_note(struct daemon *daemon) {
    const uint64_t note_stored = daemon_when_offline_note_is_stored(daemon);

    daemon->leave_from = MAX(note_stored, daemon->now);
    end_wait_for_note_if_due(daemon);
}

void shutdown_on_signal(struct daemon *daemon, const struct signalfd_siginfo *info) {
    if (!daemon->conf->clustered) {
        daemon->leave_until = daemon->now;
        return;
    }

    const char *name = info->ssi_signo == SIGTERM ? "SIGTERM" : "SIGINT";
    log_event(daemon->log, LOG_LEVEL_NOTICE, "leaving", "signal", name, NULL);
    if (has_awaited_note(daemon)) {
        return;
    }

    const bool asks_for_removal = daemon_leave_begin(daemon);
    if (!asks_for_removal) {
        begin_wait_for_note(daemon);
    }
}

void shutdown_advance(struct daemon *daemon) {
    if (awaits_own_removal(daemon) && !daemon_leave_continue(daemon)) {
        begin_returning_shares(daemon);
    }
    end_wait_for_note_if_due(daemon);
}

bool shutdown_is_complete(const struct daemon *daemon, bool clustered) {
    if (!shutdown_is_returning_shares(daemon)) {
        return false;
    }
    if (!clustered) {
        return true;
    }

    const bool has_left = core_has_left_cluster(daemon->core) && !daemon->quota_report.reads;
    return has_left || daemon->now >= daemon->leave_until;
}
