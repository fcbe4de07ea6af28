/* SPDX-License-Identifier: MIT */
/*
 * Load a configuration file together with the members that were added or removed by command.
 *
 * The bridge's answer to "status" lists the members: "member_now" is true for the present ones,
 * and "member_then" for those after the pending change. Their differences from the bridge's own
 * file are written as runtime changes, and appended to the text of the file to load, which is
 * how a bridge stores them, too.
 */
#include "tools/slotshare/host/live_members.h"

#include <stdlib.h>
#include <string.h>

#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/host/bridge_client.h"
#include "tools/slotshare/host/config_file.h"

/* Append a change that adds or removes a member, unless the list is full. */
static void add_member_change(struct conf_changes *changes, const char *name,
                              enum conf_listed listed, const char *url) {
    if (changes->nodes >= CONF_MEMBERS_MAX) {
        return;
    }

    struct conf_node *node = &changes->node[changes->nodes++];
    *node = (struct conf_node){.listed = listed, .last.version = changes->version};
    (void)snprintf(node->name, sizeof node->name, "%s", name);
    (void)snprintf(node->last.author, sizeof node->last.author, "%s", name);
    (void)snprintf(node->url, sizeof node->url, "%s", url);
}

/* Add a change to `out` for each present member that the bridge's file lacks. `roles` is the
 * bridge's answer to "nodes", which shows who is a witness. */
static void list_added_members(const json_t *members, const json_t *roles,
                               const struct conf *bridge_conf, struct conf_changes *out) {
    size_t i;
    const json_t *member;
    json_array_foreach(members, i, member) {
        const char *name = field_text(member, "name");
        const json_t *node = field_find_by_name(json_object_get(roles, "nodes"), name);
        if (!field_is_true(member, "member_now") || conf_member_find(bridge_conf, name) != NULL) {
            continue;
        }

        const bool is_witness = field_equals(node, "role", "witness");
        const enum conf_listed listed = is_witness ? CONF_LISTED_WITNESS : CONF_LISTED_MEMBER;
        add_member_change(out, name, listed, field_text(member, "url"));
    }
}

/* List the members of the file that are neither members now, nor after the pending change. */
static void list_removed_members(const json_t *members, const struct conf *bridge_conf,
                                 struct conf_changes *out) {
    for (uint32_t i = 0; i < bridge_conf->members; i++) {
        const json_t *member = field_find_by_name(members, bridge_conf->member[i].name);
        if (!field_is_true(member, "member_now") && !field_is_true(member, "member_then")) {
            add_member_change(out, bridge_conf->member[i].name, CONF_LISTED_REMOVED,
                              /* url = */ "");
        }
    }
}

/* List how the members in `status` differ from those in the bridge's own file. */
static void list_member_changes(const struct bridge_client *client, const json_t *status,
                                const struct conf *bridge_conf, struct conf_changes *out) {
    json_t *roles = bridge_ask_quietly(client->path, json_pack("{s:s}", "command", "nodes"));
    const json_t *members = json_object_get(status, "members");

    list_added_members(members, roles, bridge_conf, out);
    list_removed_members(members, bridge_conf, out);
    json_decref(roles);
}

/* Load the text of the file again, with the changes appended. @return NULL: that has failed */
static struct conf *load_config_with_changes(const struct conf *conf,
                                             const struct conf_changes *changes) {
    struct conf *loaded = NULL;
    char *file_text = NULL;
    char *text = NULL;
    size_t size = 0;

    char *changes_text = conf_changes_serialize(changes, /* all = */ true);
    if (changes_text != NULL && conf_read_with_drop_ins(conf->file, &file_text, &size, NULL) == 0) {
        const int length = asprintf(&text, "%.*s\n%s", (int)size, file_text, changes_text);
        if (length >= 0) {
            (void)conf_load_stored(conf->file, text, strlen(text), conf->node, conf->defaults,
                                   &loaded, NULL);
            free(text);
        }
    }

    free(file_text);
    free(changes_text);
    return loaded;
}

struct conf *load_config_with_live_members(const struct conf *conf) {
    struct bridge_client client = {.name = conf->segment, .directory = conf->directory};
    struct conf_changes changes = {.version = 1};
    bridge_socket_path(client.path, client.name, client.directory);

    json_t *status = NULL;
    if (conf->clustered) {
        status = ask_bridge_status_quietly(&client);
    }

    struct conf *bridge_conf = NULL;
    if (field_number(status, "epoch") > 0 && field_equals(status, "cluster", conf->cluster)) {
        bridge_conf = load_file(field_text(status, "file"));
    }
    if (bridge_conf != NULL) {
        list_member_changes(&client, status, bridge_conf, &changes);
    }
    conf_free(bridge_conf);
    json_decref(status);

    return changes.nodes > 0 ? load_config_with_changes(conf, &changes) : NULL;
}
