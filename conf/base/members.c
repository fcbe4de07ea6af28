/* SPDX-License-Identifier: MIT */
/*
 * Small queries on a loaded configuration, such as finding a member by its name, or this node's own
 * URL.
 */
#include <string.h>

#include "conf/base/array.h"
#include "conf/conf.h"

const struct conf_member *conf_member_find(const struct conf *conf, const char *name) {
    return conf != NULL ? array_find(conf->member, conf->members, sizeof conf->member[0], name)
                        : NULL;
}

const char *conf_own_url(const struct conf *conf) {
    return *conf->listen != '\0' || conf->self == CONF_SELF_NONE ? conf->listen
                                                                 : conf->member[conf->self].url;
}

bool conf_same_timers(const struct conf *a, const struct conf *b) {
    return a->session_ms == b->session_ms && a->drain_ms == b->drain_ms &&
           a->take_over_after_ms == b->take_over_after_ms;
}

bool conf_has_other_sending_member(const struct conf *conf, const char *name) {
    bool others = false;
    for (uint32_t i = 0; i < conf->members; i++) {
        const struct conf_member *member = &conf->member[i];
        others = others || (conf_member_holds_shares(member) && strcmp(member->name, name) != 0);
    }
    return others;
}

void conf_copy_node_settings(struct conf *to, const struct conf *from) {
    const size_t first = offsetof(struct conf, segment);
    memcpy((char *)to + first, (const char *)from + first,
           offsetof(struct conf, clustered) - first);
    for (uint32_t i = 0; i < to->members; i++) {
        const struct conf_member *member = conf_member_find(from, to->member[i].name);
        const struct conf_node *change =
            array_find(to->changes.node, to->changes.nodes, sizeof *change, to->member[i].name);
        if (member != NULL && (change == NULL || !change->moved)) {
            memcpy(to->member[i].url, member->url, sizeof to->member[i].url);
        }
    }
}
