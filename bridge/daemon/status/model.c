/* SPDX-License-Identifier: MIT */
#include "bridge/daemon/status/model.h"

#include <stdlib.h>
#include <string.h>

#include "bridge/daemon/base/members.h"
#include "bridge/daemon/config/propose.h"
#include "bridge/daemon/internal.h"
#include "bridge/daemon/status/health_reports.h"

/* ---- members, as this node sees them ---- */

static void fill_member_status(const struct daemon *daemon, struct member *member,
                               struct member_status *out) {
    const struct conf_member *entry =
        conf_member_find(daemon->configs.committed.conf, member->name);
    *out = (struct member_status){
        .member = member, .witness = entry != NULL && entry->witness, .usage.share = -1};
    out->role = out->witness                                 ? "witness"
                : member->hash == daemon_coordinator(daemon) ? "coordinator"
                                                             : "";
    (void)core_member_state(daemon->core, member->hash, &out->protocol);
    out->contact = member->self                                       ? CONTACT_SELF
                   : out->protocol.received == 0                      ? CONTACT_NEVER
                   : daemon->now > out->protocol.received + SILENT_MS ? CONTACT_SILENT
                                                                      : CONTACT_CONNECTED;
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
        reachable = reachable || (other->member != member && other->member->report != NULL &&
                                  !health_reported_silence_duration(other->member, member).lasts);
    }
    return reachable;
}

/* Return the shortest silence of a member that any node reports. A node that has once received
 * from it knows more than one that has started later. */
static struct silence shortest_reported_silence(const struct status *status,
                                                const struct member *member) {
    struct silence best = {.url = ""};
    for (size_t i = 0; i < status->listed_count; i++) {
        const struct silence one =
            health_reported_silence_duration(status->listed[i]->member, member);
        const bool later = one.since > best.since;
        if (one.lasts &&
            (!best.lasts || (one.never != best.never ? !one.never : later != one.never))) {
            best = one;
        }
    }
    return best;
}

static void classify_member_health(const struct daemon *daemon, struct member_status *out) {
    const struct member *member = out->member;
    struct reported_usage usage = {out->session, out->usage.in_use, out->usage.wants};
    if (!any_node_receives_from_member(&daemon->status, member)) {
        out->condition = CONDITION_DOWN;
        out->silence = shortest_reported_silence(&daemon->status, member);
        out->connections = out->wants = -1;
        return;
    }
    reported_usage_of(member, &usage);
    out->condition = conf_node_is_drained(&daemon->changes.now, member->name) ? CONDITION_DRAINED
                     : usage.session || out->witness                          ? CONDITION_WORKS
                                                     : CONDITION_NO_SESSION;
    out->silence = (struct silence){.url = ""};
    out->connections = usage.connections;
    out->wants = usage.wants;
}

static int compare_members_by_name(const void *one, const void *other) {
    return strcmp((*(const struct member_status *const *)one)->member->name,
                  (*(const struct member_status *const *)other)->member->name);
}

void status_classify_members(struct daemon *daemon) {
    struct status *status = &daemon->status;
    const struct member *self = daemon_member(daemon, daemon->self);
    size_t up = 0;
    status->listed_count = 0;
    if (self == NULL || self->report == NULL) {
        return;
    }
    status_each_member(status, each) {
        if (each->member->position >= 0 || each->member->self) {
            status->listed[status->listed_count++] = each;
        }
    }
    qsort(status->listed, status->listed_count, sizeof(struct member_status *),
          compare_members_by_name);
    for (size_t i = 0; i < status->listed_count; i++) {
        struct member_status *each = &status->member[status->listed[i] - status->member];
        classify_member_health(daemon, each);
        up += each->condition != CONDITION_DOWN;
    }
    status->majority = 2 * up > status->listed_count;
}

/* ---- overrides ---- */

static void list_overrides(struct daemon *daemon) {
    struct status *status = &daemon->status;
    const struct conf *committed = daemon->configs.committed.conf;
    const struct conf_changes *now = &daemon->changes.now;
    for (uint32_t i = 0; i < now->overrides && i < CONF_OVERRIDES_ROOM; i++) {
        const struct conf_override *override = &now->override[i];
        const bool throttle = override->counter[0] != '\0';
        if (!override->over) {
            status->override[status->overrides++] = (struct override_status){
                .override = override,
                .throttle = throttle,
                .author = throttle ? override->lowered.node : override->last.author,
                .without_effect = committed != NULL && !throttle
                                      ? conf_why_override_is_ineffective(committed, override)
                                      : NULL};
        }
    }
}

static void list_throttles(struct daemon *daemon) {
    struct status *status = &daemon->status;
    struct conf_override *copy = status->throttle;
    struct throttle_entry found;
    for (uint32_t next = 0; copy < status->throttle + THROTTLES_MAX &&
                            control_next_throttle(daemon->control, &next, &found);) {
        if (throttle_is_effective(&found.override,
                                  control_counter_limit(daemon->control, found.override.counter))) {
            *copy = found.override;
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
    status->members = status->overrides = 0;
    daemon_each_member(daemon, member) {
        fill_member_status(daemon, member, &status->member[status->members++]);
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
