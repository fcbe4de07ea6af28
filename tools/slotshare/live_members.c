/* SPDX-License-Identifier: MIT */
#include "tools/slotshare/live_members.h"

#include <stdlib.h>
#include <string.h>

#include "tools/slotshare/commands.h"

static void add_member_change(struct conf_changes *changes, const char *name,
                              enum conf_listed listed, const char *url) {
    if (changes->nodes < CONF_MEMBERS_MAX) {
        struct conf_node *node = &changes->node[changes->nodes++];
        *node = (struct conf_node){.listed = listed, .last.version = changes->version};
        (void)snprintf(node->name, sizeof node->name, "%s", name);
        (void)snprintf(node->last.author, sizeof node->last.author, "%s", name);
        (void)snprintf(node->url, sizeof node->url, "%s", url);
    }
}

/* List how the members in `status` differ from those in the bridge's own file. */
static void list_member_changes(const struct ask *ask, const json_t *status, const struct conf *own,
                                struct conf_changes *out) {
    json_t *roles = bridge_ask_quietly(ask->path, json_pack("{s:s}", "command", "nodes"));
    const json_t *members = json_object_get(status, "members");
    size_t i;
    const json_t *member;
    json_array_foreach(members, i, member) {
        const char *name = field_text(member, "name");
        const json_t *node = find_entry_by_name(json_object_get(roles, "nodes"), name);
        if (field_is_true(member, "member_now") && conf_member_find(own, name) == NULL) {
            add_member_change(out, name,
                              field_equals(node, "role", "witness") ? CONF_LISTED_WITNESS
                                                                    : CONF_LISTED_MEMBER,
                              field_text(member, "url"));
        }
    }
    for (uint32_t m = 0; m < own->members; m++) {
        member = find_entry_by_name(members, own->member[m].name);
        if (!field_is_true(member, "member_now") && !field_is_true(member, "member_then")) {
            add_member_change(out, own->member[m].name, CONF_LISTED_REMOVED, "");
        }
    }
    json_decref(roles);
}

static struct conf *load_config_with_changes(const struct conf *conf,
                                             const struct conf_changes *changes) {
    struct conf *out = NULL;
    char *file = NULL;
    char *whole = NULL;
    size_t size = 0;
    char *more = conf_changes_serialize(changes, true);
    if (more != NULL && conf_read_with_drop_ins(conf->file, &file, &size, NULL) == 0 &&
        asprintf(&whole, "%.*s\n%s", (int)size, file, more) >= 0) {
        (void)conf_load_stored(conf->file, whole, strlen(whole), conf->node, conf->defaults, &out,
                               NULL);
        free(whole);
    }
    free(file);
    free(more);
    return out;
}

struct conf *load_config_with_live_members(const struct conf *conf) {
    struct ask ask = {.name = conf->segment, .directory = conf->directory};
    struct conf_changes changes = {.version = 1};
    bridge_socket_path(ask.path, ask.name, ask.directory);
    json_t *status = conf->clustered ? ask_bridge_status_quietly(&ask) : NULL;
    struct conf *own =
        field_number(status, "epoch") > 0 && field_equals(status, "cluster", conf->cluster)
            ? load_file(field_text(status, "file"))
            : NULL;
    if (own != NULL) {
        list_member_changes(&ask, status, own, &changes);
    }
    conf_free(own);
    json_decref(status);
    return changes.nodes > 0 ? load_config_with_changes(conf, &changes) : NULL;
}
