/* SPDX-License-Identifier: MIT */
/*
 * Automatic membership, for hosts that are started and stopped by an autoscaler. The coordinator
 * adds a node that connects with a name that a `member` pattern allows, and that node removes
 * itself when its bridge shuts down. Both are ordinary runtime changes, as if an operator had run
 * `slotshare member`.
 */
#include <string.h>
#include <time.h>

#include "bridge/daemon/base/members.h"
#include "bridge/daemon/driver/override_list.h"
#include "bridge/daemon/overrides/auto_join.h"
#include "bridge/daemon/overrides/change_gossip.h"

enum {
    POLL_MS = 500,
    CONTACT_MS = 3000, /* a change waits for all members, so begin none if one is silent */
    JOIN_S = 60,       /* a node that has not joined by then holds up other changes */
    AGAIN_S = 300,     /* pause after that */
    QUIET_MS = 5000,   /* at the end, time for the last connections of this host */
    LEAVE_MS = 20000,  /* time for the others to agree */
};

/* ---- the list of members ---- */

static bool is_member(const struct conf *conf, const char *name) {
    return conf_member_find(conf, name) != NULL;
}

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

/* Change the list of members. @return false: refused, which was logged */
static bool change_member_list(struct daemon *daemon, const char *name, enum conf_listed listed,
                               const char *url, const char *why) {
    const struct conf_changes new = {.nodes = 1,
                                     .node = {make_membership_change(daemon, name, listed, url)}};
    return daemon_apply_and_gossip_changes(daemon, &new, why);
}

/* Versions are seconds of the wall clock, which may have been ahead then. */
static uint64_t change_age_seconds(const struct daemon *daemon, const struct conf_node *entry) {
    const uint64_t clock = (uint64_t)time(NULL);
    const uint64_t known = (daemon->now - entry->known) / 1000;
    return clock > entry->last.version + known ? clock - entry->last.version : known;
}

static bool all_members_in_contact(const struct daemon *daemon) {
    const struct conf *committed = daemon->configs.committed.conf;
    for (uint32_t i = 0; i < committed->members; i++) {
        const char *name = committed->member[i].name;
        struct core_member_state state;
        if (strcmp(name, daemon->conf->node) != 0 && (!daemon_member_state(daemon, name, &state) ||
                                                      daemon->now > state.received + CONTACT_MS)) {
            return false;
        }
    }
    return true;
}

/* ---- a new node ---- */

void daemon_auto_join_start(struct daemon *daemon, const struct conf *file) {
    struct conf_changes *now = &daemon->changes.now;
    char url[CONF_URL_MAX + 1];
    if (daemon->configs.committed.conf != NULL || file->self != CONF_SELF_NONE ||
        !node_may_auto_join(file, file->node, url)) {
        return;
    }
    const struct conf_node entry =
        make_membership_change(daemon, file->node, CONF_LISTED_MEMBER, url);
    now->version = entry.last.version;
    (void)conf_put_node_change(now, &entry);
}

/* The others may have in their lists that this node has left, or could not join. A new node must
 * not propose that. */
static void request_own_membership_again(struct daemon *daemon) {
    const struct conf_node *entry = conf_find_node_change(&daemon->changes.now, daemon->conf->node);
    const bool in_file = daemon->conf->self != CONF_SELF_NONE;
    char url[CONF_URL_MAX + 1];
    if (entry != NULL &&
        (entry->listed == CONF_LISTED_REMOVED ||
         (entry->listed == CONF_LISTED_IN_FILE && !in_file)) &&
        node_may_auto_join(daemon->configs.pending.conf, daemon->conf->node, url)) {
        (void)change_member_list(daemon, daemon->conf->node, CONF_LISTED_MEMBER, url,
                                 "this host returns");
    }
}

/* ---- the coordinator ---- */

/* Remove nodes that have not joined in time: they have ended, or have another file. */
static bool remove_overdue_joiners(struct daemon *daemon) {
    const struct conf *committed = daemon->configs.committed.conf;
    for (uint32_t i = 0; i < daemon->changes.now.nodes; i++) {
        struct conf_node *entry = &daemon->changes.now.node[i];
        entry->known = entry->known != 0 ? entry->known : daemon->now;
        if (entry->listed == CONF_LISTED_MEMBER && !is_member(committed, entry->name) &&
            change_age_seconds(daemon, entry) > JOIN_S &&
            node_may_auto_join(committed, entry->name, NULL)) {
            char name[SLOTSHARE_BINDING_MAX + 1];
            memcpy(name, entry->name, sizeof name);
            return change_member_list(
                daemon, name, CONF_LISTED_IN_FILE, "",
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
    if (entry != NULL && entry->listed != CONF_LISTED_MEMBER &&
        strcmp(entry->last.author, name) == 0) {
        return true; /* it has left by itself */
    }
    return entry == NULL ||
           (entry->listed != CONF_LISTED_REMOVED && change_age_seconds(daemon, entry) >= AGAIN_S);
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
        !daemon_may_make_runtime_changes(daemon) || remove_overdue_joiners(daemon) ||
        !all_members_in_contact(daemon)) {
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

static bool host_holds_slots(struct daemon *daemon) {
    struct slotshare_segment_stat stat;
    return segment_reader_stat(&daemon->own, &stat) != SLOTSHARE_OK || stat.slots_used > 0;
}

/* Return whether all members have committed a configuration without this node. */
static bool removal_is_committed(const struct daemon *daemon) {
    const struct conf *committed = daemon->configs.committed.conf;
    bool know = true;
    for (uint32_t i = 0; i < committed->members; i++) {
        struct core_member_state state;
        know = know && daemon_member_state(daemon, committed->member[i].name, &state) &&
               state.epoch >= daemon->configs.epoch;
    }
    return know;
}

bool daemon_leave_begin(struct daemon *daemon) {
    const struct configs *configs = &daemon->configs;
    if (daemon->joins.until != 0) {
        return true; /* some service managers send the signal twice */
    }
    /* A member that the file names is expected back, even if a pattern matches it, too. */
    if (configs->epoch == 0 || daemon->conf->self != CONF_SELF_NONE ||
        !node_may_auto_join(configs->committed.conf, daemon->conf->node, NULL) ||
        !is_member(configs->committed.conf, daemon->conf->node) ||
        !daemon_may_make_runtime_changes(daemon) ||
        !conf_has_other_sending_member(daemon_latest_config(daemon)->conf, daemon->conf->node) ||
        !all_members_in_contact(daemon)) {
        return false;
    }
    daemon->joins.until = daemon->now + QUIET_MS;
    return true;
}

bool daemon_leave_continue(struct daemon *daemon) {
    struct joins *joins = &daemon->joins;
    const char *self = daemon->conf->node;
    char url[CONF_URL_MAX + 1];
    if (!joins->removing) {
        if (host_holds_slots(daemon)) {
            return daemon->now < joins->until;
        }
        joins->until = daemon->now + LEAVE_MS;
        /* No file has this node, so the list needs no entry for it, and can drop it when full. */
        joins->removing = change_member_list(daemon, self, CONF_LISTED_IN_FILE, "",
                                             "the bridge of this host ends");
        return joins->removing;
    }
    joins->left = !is_member(daemon->configs.committed.conf, self);
    if (daemon->now < joins->until) {
        return !joins->left || !removal_is_committed(daemon);
    }
    if (!joins->left && node_may_auto_join(daemon->configs.committed.conf, self, url)) {
        (void)change_member_list(daemon, self, CONF_LISTED_MEMBER, url,
                                 "the others have not agreed in time");
    }
    return false;
}
