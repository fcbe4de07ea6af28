/* SPDX-License-Identifier: MIT */
/*
 * Queries on a loaded configuration about the members of the cluster and this node's own settings.
 * conf.h declares them.
 */
#include <string.h>

#include "conf/base/array.h"
#include "conf/conf.h"

const struct conf_member *conf_member_find(const struct conf *conf, const char *name) {
    if (conf == NULL) {
        return NULL;
    }
    return array_find(conf->member, conf->members, sizeof conf->member[0], name);
}

const char *conf_own_url(const struct conf *conf) {
    if (*conf->listen != '\0' || conf->self == CONF_SELF_NONE) {
        return conf->listen;
    }
    return conf->member[conf->self].url;
}

bool conf_timers_can_follow(const struct conf *current, const struct conf *next) {
    return next->session_ms == current->session_ms && next->drain_ms >= current->drain_ms &&
           next->take_over_after_ms == current->take_over_after_ms;
}

bool conf_has_other_sending_member(const struct conf *conf, const char *name) {
    bool found = false;
    for (uint32_t i = 0; i < conf->members; i++) {
        const struct conf_member *member = &conf->member[i];
        if (!found && conf_member_holds_shares(member) && strcmp(member->name, name) != 0) {
            found = true;
        }
    }
    return found;
}

void conf_copy_node_settings(struct conf *to, const struct conf *from) {
    /* struct conf keeps these settings together, from `segment` up to `clustered`. */
    const size_t begin = offsetof(struct conf, segment);
    const size_t end = offsetof(struct conf, clustered);
    memcpy((char *)to + begin, (const char *)from + begin, end - begin);

    /* Copy the members' URLs, too, except those that a runtime change has replaced. */
    for (uint32_t i = 0; i < to->members; i++) {
        struct conf_member *member = &to->member[i];
        const struct conf_member *source = conf_member_find(from, member->name);
        const struct conf_node *change =
            array_find(to->changes.node, to->changes.nodes, sizeof *change, member->name);

        if (source != NULL && (change == NULL || !change->moved)) {
            memcpy(member->url, source->url, sizeof member->url);
        }
    }
}
