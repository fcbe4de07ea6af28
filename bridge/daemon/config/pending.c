/* SPDX-License-Identifier: MIT */
/*
 * Watch a pending configuration until its commit (propose.c), which needs all members.
 *
 * This node is ready when its usage *fits*: it is within its base shares in the new configuration.
 * Until then it *drains*. This file checks that for the core. It also says which members are still
 * awaited and why, for the log, the status output, and processes that wait for a segment.
 */
#include "bridge/daemon/config/pending.h"

#include <string.h>

#include "base/macros.h"
#include "bridge/daemon/base/members.h"
#include "bridge/daemon/config/propose.h"
#include "bridge/daemon/driver/commit.h"
#include "bridge/daemon/driver/core_actions.h"

enum {
    FIT_CHECK_MS = 200, /* between checks whether the usage fits the pending configuration */
    FIT_CHECK_PAUSE_FACTOR = 20, /* pause so many times as long as a check has taken */
    WAIT_REASON_MS = 1000,       /* between updates of the reason why there is no segment yet */
};

/* Rule 23: a member is ready for the commit only when it uses no more of any counter than its base
 * share in the new configuration. */
static void check_usage_fits_pending_config(struct daemon *daemon) {
    struct core_config_state state = core_config_state(daemon->core);
    bool counters_are_left = false;

    if (daemon->now < daemon->configs.fits_next) {
        return;
    }

    const bool must_check = daemon_pending_config_stage(daemon) != STAGE_SETTLED && !state.fits;
    if (must_check && (!daemon->serving ||
                       control_usage_fits_pending_config(daemon->control, &counters_are_left))) {
        core_report_usage_fits_config(daemon->core, daemon->now);
        daemon_perform_actions(daemon);
    }

    /* A check reads only a batch of the counters. Continue soon if some are left. */
    const uint64_t took_ms = control_now() - daemon->now;
    const uint64_t pause_ms =
        counters_are_left ? 2 * took_ms + 1 : MAX(took_ms * FIT_CHECK_PAUSE_FACTOR, FIT_CHECK_MS);
    daemon->configs.fits_next = daemon->now + pause_ms;
}

/* Until the files are compared, a member is taken to have the committed one. */
static bool has_other_file(const struct daemon *daemon, const struct member *member) {
    if (member->comparison.file != MEMBER_FILE_UNKNOWN) {
        return member->comparison.file != MEMBER_FILE_SAME;
    }
    return !config_version_same_file(&daemon->configs.pending, &daemon->configs.committed);
}

static bool is_behind_cut_link(const struct daemon *daemon, const struct member *member) {
    const struct problem_list *problems = &daemon->status.problems;
    const char *self = daemon->conf->node;

    return problem_list_find(problems, "cut-link", self, member->name) != NULL ||
           problem_list_find(problems, "cut-link", member->name, self) != NULL;
}

static bool cannot_store_state(const struct daemon *daemon, const struct member *member) {
    return problem_list_find(&daemon->status.problems, "state", member->name, "") != NULL;
}

/* Return why a member delays the commit of the pending configuration; NULL: it does not.
 * @param own    this node's state in the commit
 * @param state  what the member's heartbeats have reported */
static const char *why_member_is_awaited(const struct daemon *daemon, const struct member *member,
                                         const struct core_config_state *own,
                                         const struct core_member_state *state) {
    if (state->vouched_dead) {
        return NULL;
    }
    if (!daemon_has_recent_contact(daemon, state)) {
        return is_behind_cut_link(daemon, member) ? "behind a cut link" : "not connected";
    }
    if (own->committed != 0 && state->epoch == own->committed &&
        state->epoch_digest == own->pending_digest) {
        return "founded the cluster, as this host did: see founded_twice in reference/messages.md";
    }
    if (state->epoch_digest != own->pending_digest && state->proposed != own->pending_digest) {
        return has_other_file(daemon, member) ? "has a different configuration"
                                              : "has not agreed yet";
    }

    const bool is_ready =
        state->ready >= own->promised && state->ready_digest == own->pending_digest;
    if (own->promised != 0 && state->epoch < own->promised && !is_ready) {
        return cannot_store_state(daemon, member) ? "cannot write its state: is its disk full?"
                                                  : "drains";
    }
    return NULL;
}

void daemon_describe_awaited_members(struct daemon *daemon, char *out, size_t size) {
    struct core_config_state own = core_config_state(daemon->core);
    size_t length = 0;

    out[0] = '\0';
    if (daemon_pending_config_stage(daemon) == STAGE_SETTLED) {
        return;
    }

    if (!own.fits) {
        length += (size_t)snprintf(out, size, "%s (drains)", daemon->conf->node);
    }
    daemon_each_member(daemon, member) {
        struct core_member_state state;
        if (length >= size || member->self ||
            !core_member_state(daemon->core, member->hash, &state)) {
            continue;
        }

        const char *why = why_member_is_awaited(daemon, member, &own, &state);
        if (why != NULL) {
            length += (size_t)snprintf(out + length, size - length, "%s%s (%s)",
                                       length > 0 ? ", " : "", member->name, why);
        }
    }
}

/* Show the reason to processes that wait for a segment. */
static void publish_why_segment_is_missing(struct daemon *daemon) {
    struct configs *configs = &daemon->configs;
    char text[sizeof configs->wait_reason];

    if (daemon->serving || daemon->now < configs->wait_reason_next) {
        return;
    }

    daemon_describe_awaited_members(daemon, text, sizeof text);
    configs->wait_reason_next = daemon->now + WAIT_REASON_MS;
    if (strcmp(text, configs->wait_reason) == 0) {
        return;
    }

    memcpy(configs->wait_reason, text, sizeof text);
    control_set_wait_reason(daemon->control, text);
    log_event(daemon->log, LOG_LEVEL_INFO, "waiting", "for",
              *text != '\0' ? text : "the coordinator", NULL);
}

/* Log when the cluster begins to use higher limits before their commit. */
static void log_limits_raised_before_commit(struct daemon *daemon) {
    struct core_config_state state = core_config_state(daemon->core);
    char awaited[1024];

    if (state.raised && !daemon->configs.raised && core_uses_pending_higher_limit(daemon->core)) {
        daemon_describe_awaited_members(daemon, awaited, sizeof awaited);
        daemon_log_config_event(daemon, LOG_LEVEL_NOTICE, "limits_raised", /* epoch = */ 0,
                                state.pending_digest, "without", awaited);
    }
    daemon->configs.raised = state.raised;
}

void daemon_configs_tick(struct daemon *daemon) {
    check_usage_fits_pending_config(daemon);
    log_limits_raised_before_commit(daemon);
    publish_why_segment_is_missing(daemon);
}
