/* SPDX-License-Identifier: MIT */
/*
 * The same file can have different digests on two members, if their versions of slotshare have
 * different defaults. When a member reports another digest (member->differs), this node tries the
 * defaults of each earlier version, once, and adopts those that give that digest.
 *
 * A node that has neither committed nor promised a configuration replaces its pending one, and
 * starts a new core. Any other node proposes the result, if its timers allow that.
 */
#include "bridge/daemon/startup_defaults.h"

#include "bridge/daemon/base/members.h"
#include "bridge/daemon/config/propose.h"
#include "bridge/daemon/startup_segment.h"

/* Find the defaults of an earlier version under which `latest` has this digest.
 * @return false: there are none, or out of memory */
static bool find_defaults_matching_digest(const struct config_version *latest, uint64_t digest,
                                          struct config_version *out) {
    if (config_version_copy(out, latest) != 0) {
        return false;
    }

    for (uint32_t version = latest->conf->defaults; version > 0; version--) {
        if (out->digest == digest || config_version_use_defaults(out, version - 1) != 0) {
            break;
        }
    }

    if (out->digest == digest) {
        return true;
    }

    config_version_free(out);
    return false;
}

int daemon_adopt_older_defaults(struct daemon *daemon, char *error, size_t error_size) {
    struct configs *configs = &daemon->configs;
    struct config_version matching;

    daemon_each_member(daemon, member) {
        const struct config_version *latest = daemon_latest_config(daemon);
        if (member->differs.until == 0 || member->differs.compared || latest->conf == NULL) {
            continue;
        }

        member->differs.compared = true;
        if (!find_defaults_matching_digest(latest, member->differs.digest, &matching)) {
            continue;
        }

        member->differs.until = 0;
        if (configs->committed.conf == NULL && configs->promised_at_start == 0) {
            /* The timers may differ, too, so this node starts again. */
            config_version_move(&configs->pending, &matching);
            return daemon_start_as_new_member(daemon, error, error_size);
        }
        if (conf_timers_can_follow(latest->conf, matching.conf)) {
            (void)daemon_propose_config(daemon, &matching, /* errors = */ NULL);
        }
        config_version_free(&matching);
    }
    return 0;
}
