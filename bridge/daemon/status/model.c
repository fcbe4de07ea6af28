/* SPDX-License-Identifier: MIT */
/*
 * Fill the status model from the protocol core, the usage table and the health reports: the state
 * of each member, and the overrides and throttles that have not ended.
 *
 * A member is seen in two ways. Its `contact` is what this node itself receives from it. Its
 * `condition` follows from the health reports of all nodes, so that they all show the same: a
 * member is down only if none of them receives from it. Only the listed members get a condition,
 * which are this node and those of the committed configuration.
 */
#include "bridge/daemon/status/model.h"

#include <stdlib.h>
#include <string.h>

#include "bridge/daemon/base/members.h"
#include "bridge/daemon/config/pending.h"
#include "bridge/daemon/internal.h"
#include "bridge/daemon/status/health_reports.h"
#include "conf/overrides/pause.h"

enum { UNKNOWN = -1 }; /* in place of a number of slots */

/* ---- members, as this node sees them ---- */

static const char *role_of_member(const struct daemon *daemon, const struct member *member,
                                  bool is_witness) {
    if (is_witness) {
        return "witness";
    }
    return member->hash == daemon_coordinator(daemon) ? "coordinator" : "";
}

static enum member_contact contact_with_member(const struct daemon *daemon,
                                               const struct member *member,
                                               const struct core_member_state *state) {
    if (member->self) {
        return CONTACT_SELF;
    }
    if (state->received == 0) {
        return CONTACT_NEVER;
    }
    return daemon->now > state->received + SILENT_MS ? CONTACT_SILENT : CONTACT_CONNECTED;
}

static void fill_member_status(const struct daemon *daemon, struct member *member,
                               struct member_status *out) {
    const struct conf_member *entry =
        conf_member_find(daemon->configs.committed.conf, member->name);

    *out = (struct member_status){
        .member = member, .witness = entry != NULL && entry->witness, .usage.share = UNKNOWN};
    out->role = role_of_member(daemon, member, out->witness);

    (void)core_member_state(daemon->core, member->hash, &out->protocol);
    out->contact = contact_with_member(daemon, member, &out->protocol);

    out->session = member->self ? daemon_in_session(daemon)
                                : !usage_member_state(daemon->totals, member->place).no_session;
    out->usage_known = usage_sum_of_member(daemon->totals, member->place, daemon->now, &out->usage);
}

/* ---- members, as the cluster sees them ---- */

/* Return whether this node receives from a member, or knows of a node that does. */
static bool any_node_receives_from_member(const struct status *status,
                                          const struct member *member) {
    bool reachable = member->self;

    status_each_member(status, other) {
        if (!reachable && other->member != member && other->member->report != NULL) {
            reachable = !health_reports_silence(other->member, member).lasts;
        }
    }
    return reachable;
}

/* Return whether one report of a member's silence says more than another. A node that has once
 * received from the member knows more than one that has started later. */
static bool is_better_report(const struct silence *silence, const struct silence *best) {
    const bool began_later = silence->since > best->since;

    if (!best->lasts) {
        return true;
    }
    if (silence->never != best->never) {
        return !silence->never;
    }

    /* Prefer the latest message, or if there was none, the node that has listened longest. */
    return silence->never ? !began_later : began_later;
}

/* Return the best of the silences that the nodes report of a member. */
static struct silence best_reported_silence(const struct status *status,
                                            const struct member *member) {
    struct silence best = {.url = ""};

    for (size_t i = 0; i < status->listed_count; i++) {
        const struct silence silence = health_reports_silence(status->listed[i]->member, member);
        if (silence.lasts && is_better_report(&silence, &best)) {
            best = silence;
        }
    }
    return best;
}

/* Set the fields of a member that follow from the reports of all nodes. */
static void classify_member_health(const struct daemon *daemon, struct member_status *out) {
    const struct member *member = out->member;
    struct reported_usage usage = {
        .session = out->session, .connections = out->usage.in_use, .wants = out->usage.wants};

    if (!any_node_receives_from_member(&daemon->status, member)) {
        out->condition = CONDITION_DOWN;
        out->silence = best_reported_silence(&daemon->status, member);
        out->wants = UNKNOWN;
        out->connections = UNKNOWN;
        return;
    }

    /* Prefer what the member reports to what this node has summed up. */
    health_reports_usage_of(member, &usage);
    if (conf_node_is_drained(&daemon->changes.now, member->name)) {
        out->condition = CONDITION_DRAINED;
    } else if (usage.session || out->witness) {
        out->condition = CONDITION_WORKS;
    } else {
        out->condition = CONDITION_NO_SESSION;
    }
    out->silence = (struct silence){.url = ""};
    out->connections = usage.connections;
    out->wants = usage.wants;
}

static int compare_members_by_name(const void *one, const void *other) {
    const struct member_status *const *a = one;
    const struct member_status *const *b = other;

    return strcmp((*a)->member->name, (*b)->member->name);
}

void status_classify_members(struct daemon *daemon) {
    struct status *status = &daemon->status;
    const struct member *self = daemon_member(daemon, daemon->self);
    size_t not_down = 0;

    status->listed_count = 0;
    if (self == NULL || self->report == NULL) {
        return;
    }

    status_each_member(status, each) {
        const bool is_committed = each->member->position >= 0;
        if (is_committed || each->member->self) {
            status->listed[status->listed_count++] = each;
        }
    }

    qsort(status->listed, status->listed_count, sizeof(struct member_status *),
          compare_members_by_name);

    for (size_t i = 0; i < status->listed_count; i++) {
        /* This is status->listed[i], without its const. */
        struct member_status *each = &status->member[status->listed[i] - status->member];
        classify_member_health(daemon, each);
        if (each->condition != CONDITION_DOWN) {
            not_down++;
        }
    }
    status->majority = 2 * not_down > status->listed_count;
}

/* ---- overrides ---- */

/* Append the overrides of the runtime changes that have not ended to status->override. Pauses are
 * read from the segment instead (shm/monitor/pauses.h). */
static void list_overrides(struct daemon *daemon) {
    struct status *status = &daemon->status;
    const struct conf *committed = daemon->configs.committed.conf;
    const struct conf_changes *changes = &daemon->changes.now;

    for (uint32_t i = 0; i < changes->overrides && i < CONF_OVERRIDES_CAPACITY; i++) {
        const struct conf_override *override = &changes->override[i];
        const bool is_throttle = override->counter[0] != '\0' && !override->is_raise;
        if (override->over || conf_override_is_pause(override)) {
            continue;
        }

        const bool may_lack_effect = committed != NULL && !is_throttle;
        status->override[status->overrides++] = (struct override_status){
            .override = override,
            .throttle = is_throttle,
            .author = is_throttle ? override->lowered.node : override->last.author,
            .without_effect =
                may_lack_effect ? conf_why_override_is_ineffective(committed, override) : NULL,
        };
    }
}

/* Append the throttles of the segment that have an effect to status->override. The entries point
 * to copies in status->throttle. */
static void list_throttles(struct daemon *daemon) {
    struct status *status = &daemon->status;
    struct conf_override *copy = status->throttle;
    struct throttle_entry found;
    uint32_t cursor = 0;

    while (copy < status->throttle + THROTTLES_MAX &&
           control_next_throttle(daemon->control, &cursor, &found)) {
        const int32_t limit = control_counter_limit(daemon->control, found.override.counter);
        if (throttle_is_effective(&found.override, limit)) {
            *copy = found.override;
            control_throttle_as_written(daemon->control, copy);
            status->override[status->overrides++] = (struct override_status){
                .override = copy, .throttle = true, .author = copy->lowered.node};
            copy++;
        }
    }
}

void status_refresh(struct daemon *daemon) {
    struct status *status = &daemon->status;

    if (!daemon->conf->clustered) {
        return; /* a single host has no members, and its overrides are only in the segment */
    }

    status->overrides = 0;
    status->members = 0;
    daemon_each_member(daemon, member) {
        struct member_status *entry = &status->member[status->members++];
        fill_member_status(daemon, member, entry);
    }

    status_classify_members(daemon);

    list_overrides(daemon);
    if (daemon->serving) {
        list_throttles(daemon);
    }

    status->raises =
        daemon->configs.pending.conf != NULL && core_uses_pending_higher_limit(daemon->core);
    daemon_describe_awaited_members(daemon, status->waits_for, sizeof status->waits_for);
}
