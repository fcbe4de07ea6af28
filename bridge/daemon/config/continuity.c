/* SPDX-License-Identifier: MIT */
/*
 * Compare a member's file with the committed limits, and the overrides in force.
 *
 * A member that was down can have missed the end of an override, after which the others have loaded
 * its file. So it accepts what another member has accepted, or it could never follow them.
 */
#include "bridge/daemon/config/continuity.h"

#include "bridge/daemon/base/members.h"
#include "bridge/daemon/driver/override_list.h"
#include "conf/check/continuity.h"

static bool would_forget_on_member(struct daemon *daemon, const struct config_version *file,
                                   const struct conf_changes *stored, char why[CONF_FORGETS_TEXT]) {
    const struct conf *committed = daemon->configs.committed.conf;
    struct conf_changes overrides;
    struct throttle_entry entry;

    if (committed == NULL) {
        return false;
    }

    (void)daemon_changes_snapshot(daemon, &overrides);
    for (uint32_t i = 0; stored != NULL && i < stored->overrides; i++) {
        (void)conf_override_put(&overrides, &stored->override[i]);
    }
    for (uint32_t next = 0;
         daemon->serving && control_next_throttle(daemon->control, &next, &entry);) {
        (void)conf_override_put(&overrides, &entry.override);
    }

    const bool would_forget = conf_edit_would_forget(committed, file->conf, &overrides, why);
    conf_changes_free(&overrides);
    return would_forget;
}

/* The committed digest says nothing, because a digest lacks the limits of each node by itself.
 * @param file  NULL: any change */
static bool other_member_has_change(const struct daemon *daemon,
                                    const struct config_version *file) {
    daemon_each_member(daemon, member) {
        uint64_t theirs = 0;
        if (member->self || !daemon_member_config_digest(daemon, member, &theirs) ||
            theirs == daemon->configs.committed.digest) {
            continue;
        }
        if (file == NULL || theirs == file->digest) {
            return true;
        }
    }
    return false;
}

void daemon_check_continuity(struct daemon *daemon, const struct config_version *file,
                             const struct conf_changes *stored, struct conf_errors *errors) {
    char why[CONF_FORGETS_TEXT];

    daemon->last_good.awaits_example =
        !other_member_has_change(daemon, file) && would_forget_on_member(daemon, file, stored, why);
    if (daemon->last_good.awaits_example) {
        config_error_add(errors, daemon->config_path, "%s", why);
    }
}

bool daemon_other_member_has_accepted_file(struct daemon *daemon) {
    struct config_version file = {0};

    /* The file's digest depends on the overrides and the time, so it cannot be kept. */
    if (!daemon->last_good.awaits_example || !other_member_has_change(daemon, /* file = */ NULL)) {
        return false;
    }

    const bool is_accepted = config_version_read(&file, daemon->config_path, NULL) == 0 &&
                             daemon_add_changes_to_config(daemon, &file) == 0 &&
                             other_member_has_change(daemon, &file);
    config_version_free(&file);
    if (is_accepted) {
        daemon->last_good.awaits_example = false;
    }
    return is_accepted;
}
