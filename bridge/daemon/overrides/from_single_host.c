/* SPDX-License-Identifier: MIT */
/*
 * Carry the overrides and the drain of a single host over when it becomes a member of a cluster.
 *
 * An operator who has stopped mail to a receiver does not expect it to flow again at that moment,
 * so overrides that lower a limit continue, now for all members. Overrides that raise a limit end,
 * because they were not meant for the other members. The same is done with the pauses that were
 * made on a member while its bridge was not running.
 */
#include "bridge/daemon/overrides/from_single_host.h"

#include <string.h>

#include "bridge/daemon/audit/write.h"
#include "bridge/daemon/driver/override_list.h"
#include "bridge/daemon/overrides/change_gossip.h"
#include "conf/overrides/pause.h"

/* A pause that is in force already counts as lowering if it now ends later. */
static bool override_lowers_limit(const struct daemon *daemon,
                                  const struct conf_override *override) {
    const struct conf_override *existing = conf_override_find(&daemon->changes.now, override);
    int32_t current_limit;

    if (existing != NULL && !existing->over) {
        if (conf_override_is_pause(override)) {
            return override->until > existing->until;
        }
        current_limit = existing->limit;
    } else {
        current_limit = daemon_section_limit_in_force(daemon, override);
    }

    /* As unsigned numbers, "unlimited" and "unknown" are the highest limits. */
    return override->limit >= 0 && (uint32_t) override->limit < (uint32_t)current_limit;
}

/* Add the overrides that continue to *kept, and log the end of the others.
 * @return false: one of them could not be added */
static bool keep_lowering_overrides(struct daemon *daemon, const struct conf *conf,
                                    const struct conf_changes *single, struct conf_changes *kept) {
    bool all_kept = true;

    for (uint32_t i = 0; i < single->overrides; i++) {
        struct conf_override override = single->override[i];
        if (override.over || override.ms <= daemon->now) {
            continue;
        }

        override.last = daemon_new_change_version_stamp(daemon);
        override.keep = override.ms + CHANGES_REMEMBER_MS;

        const bool continues = override_lowers_limit(daemon, &override) &&
                               conf_why_override_is_ineffective(conf, &override) == NULL;
        if (!continues) {
            daemon_log_override_ended(daemon, &override);
        } else if (conf_override_put(kept, &override) == NULL) {
            all_kept = false;
        }
    }
    return all_kept;
}

void daemon_keep_single_host_changes(struct daemon *daemon, const struct conf_changes *single,
                                     const char *why) {
    const struct conf *conf = daemon->configs.committed.conf;
    struct conf_changes kept = {.version = 0};

    bool all_kept = keep_lowering_overrides(daemon, conf, single, &kept);

    /* A drain continues only if another member can send mail. */
    if (single->nodes > 0 && single->node[0].drained) {
        const struct conf_node *existing =
            conf_find_node_change(&daemon->changes.now, daemon->conf->node);
        struct conf_node *node = &kept.node[0];

        *node = existing != NULL ? *existing : (struct conf_node){.listed = CONF_LISTED_IN_FILE};
        memcpy(node->name, daemon->conf->node, sizeof node->name);
        node->drained = true;
        node->note = single->node[0].note;
        node->last = daemon_new_change_version_stamp(daemon);

        kept.nodes = conf_has_other_sending_member(conf, node->name) ? 1 : 0;
        if (kept.nodes != 1) {
            all_kept = false;
        }
    }

    const bool has_changes = kept.overrides > 0 || kept.nodes > 0;
    if (has_changes && !daemon_apply_and_gossip_changes(daemon, &kept, why)) {
        all_kept = false;
    }

    if (!all_kept) {
        log_event(daemon->log, LOG_LEVEL_ERROR, "changes_not_loaded", "reason",
                  "an override or the drain of the single host has ended. The last member that "
                  "takes slots cannot be drained; 'slotshare override list' shows what is left",
                  NULL);
    }
    conf_changes_free(&kept);
}
