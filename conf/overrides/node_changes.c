/* SPDX-License-Identifier: MIT */
/*
 * Apply the runtime changes of nodes to the member list of a configuration. An operator can drain a
 * node, so that it holds no shares, and can add, move or remove a member. Each such node has an
 * entry in changes->node. The coordinator lists members whose hosts are gone in changes->absent.
 *
 * None of these changes may leave the cluster without a member that holds slots.
 */
#include <string.h>

#include "conf/base/array.h"
#include "conf/base/parser.h"
#include "conf/overrides/apply_steps.h"

bool conf_node_is_drained(const struct conf_changes *changes, const char *name) {
    const struct conf_node *node = conf_find_node_change(changes, name);
    return node != NULL && node->drained;
}

void changes_apply_drains(struct conf *conf) {
    if (!conf->clustered) {
        conf->drained = conf_node_is_drained(&conf->changes, conf->node);
        return;
    }

    uint32_t remaining = 0;
    for (uint32_t i = 0; i < conf->members; i++) {
        const struct conf_member *member = &conf->member[i];
        if (!member->witness && !conf_node_is_drained(&conf->changes, member->name)) {
            remaining++;
        }
    }
    if (remaining == 0) {
        return;
    }

    for (uint32_t i = 0; i < conf->members; i++) {
        struct conf_member *member = &conf->member[i];
        member->drained = !member->witness && conf_node_is_drained(&conf->changes, member->name);
        if (member->drained && i == conf->self) {
            conf->drained = true;
        }
    }
}

static void add_member(struct conf *conf, const struct conf_node *node) {
    if (conf->members >= CONF_MEMBERS_MAX) {
        return;
    }

    struct conf_member *member = &conf->member[conf->members++];
    *member = (struct conf_member){.witness = node->listed == CONF_LISTED_WITNESS};
    memcpy(member->name, node->name, sizeof member->name);
    memcpy(member->url, node->url, sizeof member->url);
}

static void remove_member(struct conf *conf, struct conf_member *member) {
    conf->members--;
    const size_t following = (size_t)(&conf->member[conf->members] - member);
    memmove(member, member + 1, following * sizeof *member);
}

/* Add, move or remove the member of this entry. The last one that holds slots is not removed. An
 * entry that removes a node which is no member is marked as redundant. */
static void apply_member_entry(struct conf *conf, struct conf_node *node) {
    const struct conf_member *found = conf_member_find(conf, node->name);
    const bool is_removed = node->listed == CONF_LISTED_REMOVED;
    node->redundant = is_removed && found == NULL;

    if (found == NULL) {
        if (!is_removed) {
            add_member(conf, node);
        }
        return;
    }

    struct conf_member *member = &conf->member[found - conf->member];
    if (!is_removed && node->moved) {
        memcpy(member->url, node->url, sizeof node->url);
    } else if (is_removed && conf_has_other_sending_member(conf, node->name)) {
        remove_member(conf, member);
    }
}

enum member_pass { PASS_ADDING, PASS_REMOVING, PASS_COUNT };

/* Apply either the entries that add or move a member, or those that remove one. */
static void apply_member_entries(struct conf *conf, enum member_pass pass) {
    for (uint32_t i = 0; i < conf->changes.nodes; i++) {
        struct conf_node *node = &conf->changes.node[i];
        if (node->listed == CONF_LISTED_IN_FILE) {
            continue;
        }

        const bool is_removed = node->listed == CONF_LISTED_REMOVED;
        if (is_removed == (pass == PASS_REMOVING)) {
            apply_member_entry(conf, node);
        }
    }
}

void changes_apply_members(struct conf *conf) {
    /* Add all before removing any, so that hosts with different files keep the same last member. */
    for (int pass = PASS_ADDING; conf->clustered && pass < PASS_COUNT; pass++) {
        apply_member_entries(conf, (enum member_pass)pass);
    }
}

static bool member_is_marked_absent(const struct conf_changes *changes,
                                    const struct conf_member *member) {
    if (!conf_member_holds_shares(member)) {
        return false;
    }
    return array_find(changes->absent, changes->absents, sizeof changes->absent[0], member->name) !=
           NULL;
}

void changes_mark_absent_members(struct conf *conf) {
    uint32_t remaining = 0;
    for (uint32_t i = 0; i < conf->members; i++) {
        const struct conf_member *member = &conf->member[i];
        if (conf_member_holds_shares(member) && !member_is_marked_absent(&conf->changes, member)) {
            remaining++;
        }
    }
    if (remaining == 0) {
        return;
    }

    for (uint32_t i = 0; i < conf->members; i++) {
        conf->member[i].absent = member_is_marked_absent(&conf->changes, &conf->member[i]);
    }
}

bool conf_has_absent_members(const struct conf *conf) {
    bool found = false;
    for (uint32_t i = 0; i < conf->members; i++) {
        if (!found && conf->member[i].absent) {
            found = true;
        }
    }
    return found;
}
