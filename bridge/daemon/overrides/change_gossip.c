/* SPDX-License-Identifier: MIT */
/*
 * Make and gossip the *runtime changes*: the overrides, drains and changes of members that are not
 * in the configuration file.
 *
 * Each member keeps them in a list, `daemon->changes.now`. An entry has a *stamp*, which is a
 * version and the name of the node that made it. Members announce the checksum of their list, send
 * the whole list if the checksums differ, and merge it entry by entry. The later stamp wins, so all
 * converge on the same list. An override that has ended stays for a while, marked as `over`, so
 * that an older list cannot bring it back.
 *
 * Each member appends the list to its file before proposing it, so a runtime change is proposed,
 * promised and committed like an edit of the file. daemon_changes_tick() does what is left to do:
 *
 *     task                   flag         not before          set by
 *     propose the list       due.changes  changes.load_next   propose_list_soon(), or an attempt
 *                                                             that was refused or postponed
 *     send the whole list    due.list     changes.send_next   send_list_soon(), or a member's
 *                                                             checksum that differs
 *
 * due.ceiling makes lower_limits.c enforce the list's lower limits before their commit.
 */
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "base/macros.h"
#include "bridge/daemon/audit/write.h"
#include "bridge/daemon/base/members.h"
#include "bridge/daemon/config/lower_limits.h"
#include "bridge/daemon/config/propose.h"
#include "bridge/daemon/driver/override_list.h"
#include "bridge/daemon/driver/renames.h"
#include "bridge/daemon/overrides/change_gossip.h"
#include "bridge/daemon/overrides/timed_changes.h"
#include "conf/time/hours.h"
#include "shm/monitor/bridge_reply.h"

enum {
    ANNOUNCE_MS = 1000,       /* between messages with the checksum of the list */
    RETRY_MS = 1000,          /* between attempts to propose the list */
    FORGOTTEN_SOON_MS = 5000, /* do not accept entries that others are about to forget */
    LOST_MAX = 100,           /* superseded changes of this node that are remembered */
};

/* A member's list is invalid if its version is ahead of this node's by more than this. */
static const uint64_t version_lead_max = UINT64_C(1) << 40;

/* ---- schedule work for the next tick ---- */

static void send_list_soon(struct daemon *daemon) {
    daemon->due.list = true;
    daemon->changes.send_next = daemon->now;
}

static void propose_list_soon(struct daemon *daemon) {
    daemon->due.changes = true;
    daemon->changes.load_next = daemon->now;
}

static bool proposal_is_due(const struct daemon *daemon) {
    return daemon->due.changes && daemon->now >= daemon->changes.load_next;
}

/* ---- apply changes ---- */

/* Store the stamp of a change in *previous.
 * @return false: *previous was the stamp of another change */
static bool track_change_stamp(const struct conf_stamp **previous, const struct conf_stamp *stamp) {
    const bool same = *previous == NULL || conf_stamp_compare(*previous, stamp) == 0;
    *previous = stamp;
    return same;
}

/* Return the user and reason of the only change that `current` has and `before` lacks. The result
 * is empty if there are several, if an override has ended, or if the day has changed, because one
 * user has not done all of that. */
static struct conf_note note_of_only_new_change(const struct conf_changes *current,
                                                const struct conf_changes *before) {
    const struct conf_stamp *stamp = NULL;
    struct conf_note note = {.user = ""};
    bool is_only_change = current->day_version == before->day_version;

    for (uint32_t i = 0; i < current->overrides; i++) {
        const struct conf_override *override = &current->override[i];
        const struct conf_override *old = conf_override_find(before, override);

        if (old == NULL || conf_stamp_compare(&old->last, &override->last) != 0) {
            if (!track_change_stamp(&stamp, &override->last)) {
                is_only_change = false;
            }
            note = override->note;
        } else if (is_only_change && old->over != override->over) {
            is_only_change = false;
        }
    }

    for (uint32_t i = 0; i < current->nodes; i++) {
        const struct conf_node *node = &current->node[i];
        const struct conf_node *old = conf_find_node_change(before, node->name);

        if (old == NULL || conf_stamp_compare(&old->last, &node->last) != 0) {
            if (!track_change_stamp(&stamp, &node->last)) {
                is_only_change = false;
            }
            note = node->note;
        }
    }

    return is_only_change ? note : (struct conf_note){.user = ""};
}

/* Propose the pending or committed file with the current runtime changes.
 * @param outcome  must have the result RELOAD_REFUSED, which stays after an early failure. Its
 * difference is only what the changes add to that configuration */
static void propose_config_with_changes(struct daemon *daemon, struct reload_outcome *outcome) {
    const struct config_version *from = daemon_latest_config(daemon);
    struct config_version changed;

    if (from->conf == NULL || daemon_copy_config_with_changes(daemon, from, &changed) != 0) {
        config_error_add(&outcome->errors, daemon->config_path,
                         from->conf == NULL ? "there is no configuration yet" : "out of memory");
        return;
    }

    outcome->digest = changed.digest;
    outcome->differences = conf_describe_differences(from->conf, changed.conf, outcome->difference,
                                                     sizeof outcome->difference);
    outcome->note = note_of_only_new_change(&changed.conf->changes, &from->conf->changes);
    outcome->result = daemon_propose_config(daemon, &changed, &outcome->errors);
    config_version_free(&changed);
}

static void log_outcome_of_runtime_changes(const struct daemon *daemon,
                                           const struct reload_outcome *outcome, const char *why) {
    const struct conf_note *note = &outcome->note;
    const bool refused = outcome->result == RELOAD_REFUSED;
    const char *reason = note->reason[0] != '\0' ? note->reason : NULL;

    if (outcome->result == RELOAD_LATER) {
        return; /* logged when it is loaded */
    }

    const enum log_level level = refused ? LOG_LEVEL_ERROR : LOG_LEVEL_NOTICE;
    const char *event = refused ? "changes_not_loaded" : "changes_loaded";
    log_event(daemon->log, level, event, "version",
              log_format_uint(daemon->changes.now.version).text, "why", why, "result",
              daemon_reload_result_name(outcome->result), "changes", outcome->difference, "user",
              !refused && note->user[0] != '\0' ? note->user : NULL, "reason",
              outcome->errors.count > 0 ? outcome->errors.line[0] : reason, NULL);
}

/* Propose the list, and try again after RETRY_MS if that is refused or postponed. */
static void try_to_propose_runtime_changes(struct daemon *daemon, const char *why) {
    struct reload_outcome outcome = {.result = RELOAD_REFUSED};

    propose_config_with_changes(daemon, &outcome);
    daemon->due.changes = outcome.result == RELOAD_LATER || outcome.result == RELOAD_REFUSED;
    daemon->changes.load_next = daemon->now + RETRY_MS;
    if (outcome.result != RELOAD_REFUSED ||
        log_rate_try_take_line(&daemon->changes.bad_rate, daemon->now, COMPLAIN_MS)) {
        log_outcome_of_runtime_changes(daemon, &outcome, why);
    }
    conf_errors_free(&outcome.errors);
}

/* ---- merge changes ---- */

/* Replace the list by a copy into which `more` is merged.
 * @param before  gets the former list, for either roll_back_merge() or finish_merge()
 * @return positive: the list has changed; 0: it has not; negative: the merge has failed */
static int begin_merge(struct changes *changes, const struct conf_changes *more,
                       struct conf_changes *before) {
    *before = changes->now;
    if (conf_changes_copy(&changes->now, before) != 0) {
        return -1;
    }
    return conf_changes_merge(&changes->now, more);
}

static void roll_back_merge(struct changes *changes, struct conf_changes *before) {
    conf_changes_free(&changes->now);
    changes->now = *before;
}

/* Note that a change of `author` has replaced the one with this stamp. That matters only if this
 * node made the older change, and it was not committed yet. Warn if `author` is another node,
 * because two operators have then changed the same thing at the same time. */
static void note_superseded_change(struct daemon *daemon, const struct conf_stamp *change,
                                   const char *target, const char *author) {
    const char *self = daemon->conf->node;
    const struct conf *committed = daemon->configs.committed.conf;

    if (strcmp(change->author, self) != 0 || committed == NULL ||
        change->version <= committed->changes.version) {
        return;
    }

    json_t *lost = daemon->changes.lost;
    (void)json_array_append_new(lost,
                                json_pack("{s:I, s:o}", "version", (json_int_t)change->version,
                                          "by", text_to_json_string(author)));
    if (json_array_size(lost) > LOST_MAX) {
        (void)json_array_remove(lost, 0);
    }
    if (strcmp(author, self) == 0) {
        return;
    }

    log_event(daemon->log, LOG_LEVEL_WARNING, "changes_lost", "version",
              log_format_uint(change->version).text, "of", target, "to", author, "reason",
              "another operator changed the same at the same time", NULL);
}

static bool node_entries_differ(const struct conf_node *a, const struct conf_node *b) {
    return a->drained != b->drained || a->listed != b->listed || strcmp(a->url, b->url) != 0;
}

/* Log what the new list has ended or replaced, and free the former list. */
static void finish_merge(struct daemon *daemon, struct conf_changes *before) {
    const struct conf_changes *current = &daemon->changes.now;

    for (uint32_t i = 0; i < before->overrides; i++) {
        const struct conf_override *old = &before->override[i];
        const struct conf_override *after = conf_override_find(current, old);
        char section[CONF_SECTION_TEXT];

        if (after == NULL) {
            continue;
        }

        const bool same = conf_stamp_compare(&old->last, &after->last) == 0;
        if (same && after->over && !old->over) {
            daemon_log_override_ended(daemon, after); /* it has ended sooner on another member */
        } else if (!same && !conf_override_is_back_off(old)) {
            note_superseded_change(daemon, &old->last, conf_override_format_target(old, section),
                                   after->last.author);
        }
    }

    for (uint32_t i = 0; i < before->nodes; i++) {
        const struct conf_node *old = &before->node[i];
        const struct conf_node *after = conf_find_node_change(current, old->name);
        if (after != NULL && node_entries_differ(after, old)) {
            note_superseded_change(daemon, &old->last, old->name, after->last.author);
        }
    }
    conf_changes_free(before);
}

/* ---- changes from this node ---- */

struct conf_stamp daemon_new_change_version_stamp(const struct daemon *daemon) {
    const uint64_t clock = (uint64_t)time(NULL);
    const uint64_t next = daemon->changes.now.version + 1;
    struct conf_stamp stamp = {.version = MAX(clock, next)};

    (void)snprintf(stamp.author, sizeof stamp.author, "%s", daemon->conf->node);
    return stamp;
}

int32_t daemon_apply_local_changes(struct daemon *daemon, const struct conf_changes *made,
                                   const char *why, struct reload_outcome *outcome) {
    struct changes *changes = &daemon->changes;
    struct conf_changes before;
    int32_t former_limit = LIMIT_UNKNOWN;

    if (made->overrides > 0) {
        former_limit = daemon_section_limit_in_force(daemon, made->override);
    }

    *outcome = (struct reload_outcome){.result = RELOAD_REFUSED};
    const bool merged = begin_merge(changes, made, &before) >= 0;
    if (!merged ||
        (made->nodes > 0 && conf_find_node_change(&changes->now, made->node[0].name) == NULL)) {
        config_error_add(&outcome->errors, daemon->config_path,
                         "out of memory, or too many overrides or changed hosts");
    } else {
        propose_config_with_changes(daemon, outcome);
    }

    if (outcome->result == RELOAD_REFUSED) {
        roll_back_merge(changes, &before);
    } else {
        daemon_audit_changes(daemon, made, &before, former_limit);
        finish_merge(daemon, &before);
        daemon->due.changes = outcome->result == RELOAD_LATER;
        daemon_enforce_queued_lower_limits(daemon);
        send_list_soon(daemon);
    }

    log_outcome_of_runtime_changes(daemon, outcome, why);
    return former_limit;
}

bool daemon_apply_and_gossip_changes(struct daemon *daemon, const struct conf_changes *made,
                                     const char *why) {
    struct reload_outcome outcome;

    (void)daemon_apply_local_changes(daemon, made, why, &outcome);
    conf_errors_free(&outcome.errors);
    return outcome.result != RELOAD_REFUSED;
}

/* ---- changes from members ---- */

bool daemon_another_sending_node_remains(const struct conf *conf,
                                         const struct conf_changes *changes, const char *except) {
    for (uint32_t i = 0; i < conf->members; i++) {
        const struct conf_member *member = &conf->member[i];
        if (!member->witness && !conf_node_is_drained(changes, member->name) &&
            strcmp(member->name, except) != 0) {
            return true;
        }
    }
    return false;
}

/* If operators have drained all nodes at the same time, undo the latest drain. All members choose
 * the same one. */
static void undrain_last_node(struct daemon *daemon) {
    const struct conf *conf = daemon->configs.committed.conf;
    struct conf_changes *current = &daemon->changes.now;
    struct conf_node *latest = NULL;

    if (conf == NULL || daemon_another_sending_node_remains(conf, current, /* except = */ "")) {
        return;
    }

    for (uint32_t i = 0; i < conf->members; i++) {
        struct conf_node *node = conf_find_node_change(current, conf->member[i].name);
        if (conf->member[i].witness || node == NULL) {
            continue;
        }
        if (latest == NULL || conf_stamp_compare(&node->last, &latest->last) > 0) {
            latest = node;
        }
    }
    if (latest != NULL) {
        latest->drained = false;
    }
}

static bool is_too_far_ahead(uint64_t version, uint64_t own_version) {
    return version > own_version && version - own_version > version_lead_max;
}

/* Merge the changes of a member. @return NULL; or what is wrong with them. */
static const char *merge_member_changes(struct daemon *daemon, struct conf_changes *received) {
    struct changes *changes = &daemon->changes;
    const uint64_t newest = conf_changes_highest_version(received);
    struct conf_changes before;

    if (newest > received->version || is_too_far_ahead(newest, changes->now.version)) {
        return "impossible version";
    }

    daemon_set_override_end_times(daemon, received);
    conf_changes_expire_tombstones(received, daemon->now + FORGOTTEN_SOON_MS);
    const int merged = begin_merge(changes, received, &before);
    if (merged < 0) {
        roll_back_merge(changes, &before);
        return "out of memory, or too many overrides";
    }

    if (merged > 0) {
        undrain_last_node(daemon);
        propose_list_soon(daemon);
        daemon->due.ceiling = true;
    }

    finish_merge(daemon, &before);
    return NULL;
}

void daemon_changes_receive(struct daemon *daemon, const struct member *member,
                            const struct wire_changes *message) {
    struct changes *changes = &daemon->changes;
    struct conf_changes received = {.version = 0};
    const char *problem = NULL;
    size_t size = strnlen(message->text, CONF_CHANGES_TEXT);

    if (size == CONF_CHANGES_TEXT ||
        (size > 0 && conf_changes_parse(message->text, size, &received) != 0)) {
        problem = "invalid; maybe from another version of slotshare-bridge";
    } else if (size > 0) {
        problem = merge_member_changes(daemon, &received);
    }
    if (size > 0 && problem == NULL && daemon_renames_learn(daemon, member, received.renamed)) {
        propose_list_soon(daemon);
        daemon->due.ceiling = true;
    }

    conf_changes_free(&received);
    daemon_audit_receive(daemon, message->journal);
    if (problem == NULL) {
        /* If the lists still differ, the member lacks something of this one. */
        if (!daemon->due.list) {
            daemon->due.list = message->sum != conf_changes_checksum(&changes->now) ||
                               daemon_renames_are_due_for(daemon, member);
        }
    } else if (log_rate_try_take_line(&changes->bad_rate, daemon->now, COMPLAIN_MS)) {
        log_event(daemon->log, LOG_LEVEL_WARNING, "changes_refused", "member", member->name,
                  "reason", problem, NULL);
    }
}

/* ---- timed work ---- */

/* Send the checksum of the changes, or the whole list after a change or if a member has another
 * one. */
static void gossip_runtime_changes(struct daemon *daemon) {
    struct changes *changes = &daemon->changes;
    struct wire_message message = {.kind = WIRE_CHANGES};
    struct conf_changes snapshot = {0};
    char *text = NULL;

    changes->send_next = daemon->now + ANNOUNCE_MS;
    if (daemon->due.list && daemon_changes_snapshot(daemon, &snapshot) == 0 &&
        daemon_renames_add_latest(daemon, &snapshot)) {
        text = conf_changes_serialize(&snapshot, /* all = */ true);
    }

    if (text != NULL) {
        daemon->due.list = false;
    }
    message.changes = (struct wire_changes){.text = text != NULL ? text : "",
                                            .sum = conf_changes_checksum(&changes->now)};
    daemon_broadcast_to_members(daemon, &message);
    conf_changes_free(&snapshot);
    free(text);
}

static void advance_warm_up_day(struct daemon *daemon) {
    const uint32_t day = daemon_next_warm_up_day(daemon);

    if (day != 0) {
        const struct conf_changes change = {
            .day = day, .day_version = daemon_new_change_version_stamp(daemon).version};
        (void)daemon_apply_and_gossip_changes(daemon, &change, "a new day for warm_up");
    }
}

static void propose_new_opening_hours(struct daemon *daemon) {
    struct changes *changes = &daemon->changes;

    if (changes->now.version == 0) {
        changes->now.version = 1; /* so that the minute is written */
    }
    daemon->due.ceiling = true;
    send_list_soon(daemon);
    try_to_propose_runtime_changes(daemon, "hours begin or end");
}

/* End the overrides whose time is over, or else the quarantines.
 * @return what has ended, for the log; NULL: nothing */
static const char *end_timed_changes(struct daemon *daemon) {
    if (daemon_end_expired_overrides(daemon)) {
        return "an override has ended";
    }
    if (daemon_end_quarantines(daemon)) {
        return "the mail of former members has left the window";
    }
    return NULL;
}

void daemon_changes_tick(struct daemon *daemon) {
    struct changes *changes = &daemon->changes;

    advance_warm_up_day(daemon);
    if (daemon_advance_clock_for_opening_hours(daemon)) {
        propose_new_opening_hours(daemon);
    }

    if (changes->now.version == 0 && !daemon->due.list) {
        return; /* nothing was ever changed */
    }
    conf_changes_expire_tombstones(&changes->now, daemon->now);

    const char *why = end_timed_changes(daemon);
    if (why != NULL) {
        send_list_soon(daemon);
    } else if (proposal_is_due(daemon)) {
        why = "received from a member"; /* also for the retry of a local change */
    }
    if (why != NULL) {
        try_to_propose_runtime_changes(daemon, why);
    }

    if (daemon->now >= changes->send_next) {
        gossip_runtime_changes(daemon);
    }
}
