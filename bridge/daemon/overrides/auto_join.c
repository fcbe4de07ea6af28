/* SPDX-License-Identifier: MIT */
/*
 * Automatic membership, for hosts that are started and stopped by an autoscaler. Joining and
 * leaving are ordinary runtime changes (change_gossip.h), as if an operator had run `slotshare
 * member`.
 *
 * To join, a new node whose name a `member` pattern allows lists itself as a member, and connects.
 * The coordinator then adds it. If that is not committed within JOIN_S, the coordinator withdraws
 * the change, because it holds up all others.
 *
 * Such a node leaves when its bridge shuts down, in these stages (daemon->joins):
 *
 *     stage     event                                                  next
 *     STAYING   a signal arrives, and a removal can be committed       CLOSING
 *     CLOSING   its last connection has ended, and it removes itself   REMOVING
 *               CONNECTIONS_END_MS pass, or the removal is refused     shut down as a member
 *     REMOVING  all members have committed the removal                 shut down
 *               LEAVE_MS pass; unless removed, it adds itself again    shut down
 *
 * No file names these nodes, so the entry CONF_LISTED_IN_FILE, "as the file says", removes one.
 */
#include <string.h>
#include <time.h>

#include "bridge/daemon/base/members.h"
#include "bridge/daemon/driver/override_list.h"
#include "bridge/daemon/overrides/auto_join.h"
#include "bridge/daemon/overrides/change_gossip.h"

enum {
    POLL_MS = 500,
    SILENCE_MAX_MS = 3000,     /* a change waits for all members, so begin none if one is silent */
    JOIN_S = 60,               /* a node that has not joined by then holds up other changes */
    REJOIN_S = 300,            /* such a node is not added again for this time */
    CONNECTIONS_END_MS = 5000, /* at a shutdown, time for this host's last connections to end */
    LEAVE_MS = 20000,          /* time for the others to agree to this node's removal */
};

/* ---- the list of members ---- */

static bool is_member(const struct conf *conf, const char *name) {
    return conf_member_find(conf, name) != NULL;
}

/* @param conf  NULL: there is no such configuration, so the answer is no
 * @param url   unless NULL, gets the node's address: CONF_URL_MAX + 1 bytes */
static bool node_may_auto_join(const struct conf *conf, const char *name, char *url) {
    return conf != NULL && conf_node_may_auto_join(conf->join, conf->joins, name, url);
}

static struct conf_node make_membership_change(const struct daemon *daemon, const char *name,
                                               enum conf_listed listed, const char *url) {
    struct conf_node entry = {.listed = listed, .last = daemon_new_change_version_stamp(daemon)};

    (void)snprintf(entry.name, sizeof entry.name, "%s", name);
    (void)snprintf(entry.url, sizeof entry.url, "%s", url);
    return entry;
}

/* Make and gossip a runtime change of one member.
 * @param why  for the log
 * @return false: it was refused, which is logged */
static bool change_member_list(struct daemon *daemon, const char *name, enum conf_listed listed,
                               const char *url, const char *why) {
    const struct conf_changes change = {
        .nodes = 1, .node = {make_membership_change(daemon, name, listed, url)}};
    return daemon_apply_and_gossip_changes(daemon, &change, why);
}

/* Versions are seconds of the wall clock, which may have been ahead when the change was made. So
 * the age is at least the time for which this node has known the change. */
static uint64_t change_age_seconds(const struct daemon *daemon, const struct conf_node *entry) {
    const uint64_t clock = (uint64_t)time(NULL);
    const uint64_t known_s = (daemon->now - entry->known) / 1000;

    if (clock > entry->last.version + known_s) {
        return clock - entry->last.version;
    }
    return known_s;
}

static bool all_members_in_contact(const struct daemon *daemon) {
    const struct conf *committed = daemon->configs.committed.conf;

    for (uint32_t i = 0; i < committed->members; i++) {
        const char *name = committed->member[i].name;
        struct core_member_state state;

        if (strcmp(name, daemon->conf->node) == 0) {
            continue;
        }
        if (!daemon_member_state(daemon, name, &state) ||
            daemon->now > state.received + SILENCE_MAX_MS) {
            return false;
        }
    }
    return true;
}

/* ---- a new node ---- */

void daemon_auto_join_start(struct daemon *daemon, const struct conf *file) {
    struct conf_changes *changes = &daemon->changes.now;
    char url[CONF_URL_MAX + 1];

    if (daemon->configs.committed.conf != NULL || file->self != CONF_SELF_NONE) {
        return;
    }
    if (!node_may_auto_join(file, file->node, url)) {
        return;
    }

    const struct conf_node entry =
        make_membership_change(daemon, file->node, CONF_LISTED_MEMBER, url);
    changes->version = entry.last.version;
    (void)conf_put_node_change(changes, &entry);
}

/* The runtime changes of the others may say that this node has left, or could not join. A new node
 * must not propose that, so it adds itself again. */
static void request_own_membership_again(struct daemon *daemon) {
    const struct conf_node *entry = conf_find_node_change(&daemon->changes.now, daemon->conf->node);
    const bool in_file = daemon->conf->self != CONF_SELF_NONE;
    char url[CONF_URL_MAX + 1];

    if (entry == NULL) {
        return;
    }

    const bool is_unlisted =
        entry->listed == CONF_LISTED_REMOVED || (entry->listed == CONF_LISTED_IN_FILE && !in_file);
    if (is_unlisted && node_may_auto_join(daemon->configs.pending.conf, daemon->conf->node, url)) {
        (void)change_member_list(daemon, daemon->conf->node, CONF_LISTED_MEMBER, url,
                                 "this host returns");
    }
}

/* ---- the coordinator ---- */

static bool is_overdue_joiner(const struct daemon *daemon, const struct conf *committed,
                              const struct conf_node *entry) {
    if (entry->listed != CONF_LISTED_MEMBER || is_member(committed, entry->name)) {
        return false;
    }
    return change_age_seconds(daemon, entry) > JOIN_S &&
           node_may_auto_join(committed, entry->name, /* url = */ NULL);
}

/* Start the time that change_age_seconds() takes as the entry's least age. */
static void note_when_first_seen(const struct daemon *daemon, struct conf_node *entry) {
    if (entry->known == 0) {
        entry->known = daemon->now;
    }
}

/* Note when each entry was first seen, up to the first node that has not joined in time, because it
 * has ended or has another file. Remove that node. Later entries wait for the next poll.
 * @return true: one was removed */
static bool review_joiners(struct daemon *daemon) {
    const struct conf *committed = daemon->configs.committed.conf;

    for (uint32_t i = 0; i < daemon->changes.now.nodes; i++) {
        struct conf_node *entry = &daemon->changes.now.node[i];

        note_when_first_seen(daemon, entry);
        if (is_overdue_joiner(daemon, committed, entry)) {
            char name[SLOTSHARE_BINDING_MAX + 1];
            memcpy(name, entry->name, sizeof name);
            return change_member_list(
                daemon, name, CONF_LISTED_IN_FILE, /* url = */ "",
                "this host has not loaded the same file in time. It can try again in 5 minutes");
        }
    }
    return false;
}

/* Return whether to add this node. One that an operator has removed stays away. */
static bool should_add_node(struct daemon *daemon, const char *name) {
    const struct conf_node *entry = conf_find_node_change(&daemon->changes.now, name);

    if (is_member(daemon->configs.committed.conf, name) ||
        is_member(daemon->configs.pending.conf, name)) {
        return false;
    }
    if (entry == NULL) {
        return true;
    }
    if (entry->listed != CONF_LISTED_MEMBER && strcmp(entry->last.author, name) == 0) {
        return true; /* it has left by itself */
    }

    return entry->listed != CONF_LISTED_REMOVED && change_age_seconds(daemon, entry) >= REJOIN_S;
}

void daemon_auto_join_tick(struct daemon *daemon) {
    char name[SLOTSHARE_BINDING_MAX + 1];
    char url[CONF_URL_MAX + 1];

    if (daemon->configs.epoch == 0) {
        request_own_membership_again(daemon);
        return;
    }
    if (daemon->now < daemon->joins.next) {
        return;
    }

    daemon->joins.next = daemon->now + POLL_MS;

    if (!core_is_coordinator(daemon->core, daemon->now) ||
        !daemon_may_make_runtime_changes(daemon)) {
        return;
    }

    const bool has_removed = review_joiners(daemon);
    if (has_removed || !all_members_in_contact(daemon)) {
        return;
    }

    for (size_t i = 0; net_get_node_wanting_to_join(daemon->net, i, name); i++) {
        if (should_add_node(daemon, name) &&
            node_may_auto_join(daemon->configs.committed.conf, name, url)) {
            (void)change_member_list(daemon, name, CONF_LISTED_MEMBER, url,
                                     "this host has connected, and may join by itself");
        }
    }
}

/* ---- leaving ---- */

static bool has_begun_leaving(const struct joins *joins) {
    return joins->step_deadline != 0;
}

static bool has_requested_removal(const struct joins *joins) {
    return joins->removing;
}

static bool stage_has_time_left(const struct daemon *daemon) {
    return daemon->now < daemon->joins.step_deadline;
}

static void enter_closing_stage(struct daemon *daemon) {
    daemon->joins.step_deadline = daemon->now + CONNECTIONS_END_MS;
}

/* Ask the others to remove this node. @return false: that was refused */
static bool enter_removing_stage(struct daemon *daemon, const char *self) {
    struct joins *joins = &daemon->joins;

    joins->step_deadline = daemon->now + LEAVE_MS;
    /* No file names this node, so "as in the file" removes it. If the list of changed nodes is
     * full, such an entry can be dropped. */
    joins->removing = change_member_list(daemon, self, CONF_LISTED_IN_FILE, /* url = */ "",
                                         "the bridge of this host ends");
    return joins->removing;
}

static bool host_holds_slots(struct daemon *daemon) {
    struct slotshare_segment_stat stat;
    return segment_reader_stat(&daemon->own, &stat) != SLOTSHARE_OK || stat.slots_used > 0;
}

/* Return whether all members have reached the committed epoch. The caller has checked that this
 * node is no member in it. */
static bool removal_is_committed(const struct daemon *daemon) {
    const struct conf *committed = daemon->configs.committed.conf;
    bool all_have_committed = true;

    for (uint32_t i = 0; i < committed->members; i++) {
        struct core_member_state state;
        if (all_have_committed) {
            all_have_committed = daemon_member_state(daemon, committed->member[i].name, &state) &&
                                 state.epoch >= daemon->configs.epoch;
        }
    }
    return all_have_committed;
}

/* A member that the file names is expected back, even if a pattern matches it, too. */
static bool has_joined_by_itself(const struct daemon *daemon) {
    const struct configs *configs = &daemon->configs;

    if (configs->epoch == 0 || daemon->conf->self != CONF_SELF_NONE) {
        return false;
    }
    return node_may_auto_join(configs->committed.conf, daemon->conf->node, /* url = */ NULL) &&
           is_member(configs->committed.conf, daemon->conf->node);
}

static bool removal_can_be_committed(const struct daemon *daemon) {
    return daemon_may_make_runtime_changes(daemon) &&
           conf_has_other_sending_member(daemon_latest_config(daemon)->conf, daemon->conf->node) &&
           all_members_in_contact(daemon);
}

bool daemon_leave_begin(struct daemon *daemon) {
    if (has_begun_leaving(&daemon->joins)) {
        return true; /* some service managers send the signal twice */
    }
    if (!has_joined_by_itself(daemon) || !removal_can_be_committed(daemon)) {
        return false;
    }

    enter_closing_stage(daemon);
    return true;
}

/* This and the next function return false when the bridge should shut down. */
static bool continue_closing_stage(struct daemon *daemon, const char *self) {
    if (host_holds_slots(daemon)) {
        return stage_has_time_left(daemon);
    }
    return enter_removing_stage(daemon, self);
}

static bool continue_removing_stage(struct daemon *daemon, const char *self) {
    struct joins *joins = &daemon->joins;
    char url[CONF_URL_MAX + 1];

    joins->left = !is_member(daemon->configs.committed.conf, self);
    if (stage_has_time_left(daemon)) {
        return !joins->left || !removal_is_committed(daemon);
    }

    /* Withdraw a removal that has not been committed. */
    if (!joins->left && node_may_auto_join(daemon->configs.committed.conf, self, url)) {
        (void)change_member_list(daemon, self, CONF_LISTED_MEMBER, url,
                                 "the others have not agreed in time");
    }
    return false;
}

bool daemon_leave_continue(struct daemon *daemon) {
    const char *self = daemon->conf->node;

    if (has_requested_removal(&daemon->joins)) {
        return continue_removing_stage(daemon, self);
    }
    return continue_closing_stage(daemon, self);
}
