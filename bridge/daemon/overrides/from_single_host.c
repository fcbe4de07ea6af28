/* SPDX-License-Identifier: MIT */
/*
 * Carry the overrides of a single host over when it becomes a member of a cluster. An operator who
 * has stopped mail to a receiver does not expect it to flow again at that moment, so overrides that
 * lower a limit continue, now for all members. Those that raise one end, because they were not
 * meant for the other members. The same goes for a member that was paused without its bridge.
 */
#include "bridge/daemon/overrides/from_single_host.h"

#include <string.h>

#include "bridge/daemon/audit/write.h"
#include "bridge/daemon/driver/override_list.h"
#include "bridge/daemon/overrides/change_gossip.h"

static bool override_lowers_limit(const struct daemon *daemon,
                                  const struct conf_override *override) {
    const struct conf_override *known = conf_override_find(&daemon->changes.now, override);
    const int32_t now =
        known != NULL && !known->over ? known->limit : daemon_committed_limit(daemon, override);
    /* as unsigned, "unlimited" and "unknown" are the highest limits */
    return override->limit >= 0 && (uint32_t) override->limit < (uint32_t)now;
}

void daemon_keep_single_host_changes(struct daemon *daemon, const struct conf_changes *single,
                                     const char *why) {
    const struct conf *conf = daemon->configs.committed.conf;
    struct conf_changes new = {.version = 0};
    bool kept = true;
    for (uint32_t i = 0; i < single->overrides; i++) {
        struct conf_override override = single->override[i];
        if (override.over || override.ms <= daemon->now) {
            continue;
        }
        override.last = daemon_new_change_version_stamp(daemon);
        override.keep = override.ms + CHANGES_REMEMBER_MS;
        if (override_lowers_limit(daemon, &override) &&
            conf_why_override_is_ineffective(conf, &override) == NULL) {
            kept = conf_override_put(&new, &override) != NULL && kept;
        } else {
            daemon_log_override_ended(daemon, &override);
        }
    }
    if (single->nodes > 0 && single->node[0].drained) {
        const struct conf_node *known =
            conf_find_node_change(&daemon->changes.now, daemon->conf->node);
        struct conf_node *node = &new.node[0];
        *node = known != NULL ? *known : (struct conf_node){.listed = CONF_LISTED_IN_FILE};
        memcpy(node->name, daemon->conf->node, sizeof node->name);
        node->drained = true;
        node->note = single->node[0].note;
        node->last = daemon_new_change_version_stamp(daemon);
        new.nodes = conf_has_other_sending_member(conf, node->name) ? 1 : 0;
        kept = new.nodes == 1 && kept;
    }
    if (new.overrides > 0 || new.nodes > 0) {
        kept = daemon_apply_and_gossip_changes(daemon, &new, why) && kept;
    }
    if (!kept) {
        log_event(daemon->log, LOG_LEVEL_ERROR, "changes_not_loaded", "reason",
                  "an override or the drain of the single host has ended. The last member that "
                  "takes slots cannot be drained; 'slotshare override list' shows what is left",
                  NULL);
    }
    conf_changes_free(&new);
}
