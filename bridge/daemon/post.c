/* SPDX-License-Identifier: MIT */
/* Post the warnings that only the bridge knows, for all displays: shm/monitor/bulletin.h. */
#include <string.h>

#include "bridge/daemon/parts.h"

/* Return whether a member that is in contact has another configuration than this node. */
static bool differs(const struct daemon *daemon, const struct member *member) {
    struct core_member_state state = {0};
    return member->hash != 0 && !member->self &&
           core_member_state(daemon->core, member->hash, &state) && state.received != 0 &&
           daemon->now <= state.received + daemon->timers.session &&
           (state.proposed != 0 ? state.proposed : state.epoch_digest) !=
               daemon_latest_edition(daemon)->digest;
}

/* Members differ for a moment in each change, so wait for two sessions. */
static void describe_differences(struct daemon *daemon, char *out) {
    char who[300] = "";
    size_t length = 0;
    for (uint32_t i = 0; i < CORE_MEMBERS_MAX; i++) {
        struct member *member = &daemon->member[i];
        if (!differs(daemon, member)) {
            member->differs_since = 0;
        } else if (member->differs_since == 0) {
            member->differs_since = daemon->now;
        } else if (daemon->now > member->differs_since + UINT64_C(2) * daemon->timers.session &&
                   length < sizeof who) {
            const char *version = daemon_member_version(daemon, member);
            length += (size_t)snprintf(who + length, sizeof who - length,
                                       *version != '\0' ? "%s%s (%s)" : "%s%s%s",
                                       length > 0 ? ", " : "", member->name, version);
        }
    }
    if (length > 0) {
        (void)snprintf(out, BULLETIN_TEXT_MAX,
                       "no limit can rise, and no override can end, because the configuration "
                       "differs on %s; how: files_differ in 'shmstat --events'",
                       who);
    }
}

static void describe_twin(struct daemon *daemon, char *out) {
    struct net_twin twin;
    if (!net_find_twin(daemon->net, daemon->now, &twin)) {
        return;
    }
    (void)snprintf(out, BULLETIN_TEXT_MAX,
                   "two machines are member %s, at %s and %s, so limits can be exceeded: stop the "
                   "mail server and the bridge of one",
                   twin.name, twin.address[0], twin.address[1]);
    if (log_rate_ok(&daemon->twin_rate, daemon->now, COMPLAIN_MS, NULL)) {
        log_event(daemon->log, LOG_LEVEL_ERROR, "member_twice", "member", twin.name, "reason", out,
                  NULL);
    }
}

void daemon_post(struct daemon *daemon) {
    struct bulletin bulletin = {0};
    if (daemon->own_file.refused[0] != '\0') {
        (void)snprintf(bulletin.text[BULLETIN_FILE_REFUSED], BULLETIN_TEXT_MAX,
                       "the file is not loaded, and the last good one applies: %s; when it is "
                       "right: slotshare reload",
                       daemon->own_file.refused);
    }
    if (daemon->conf->clustered) {
        describe_differences(daemon, bulletin.text[BULLETIN_FILES_DIFFER]);
        describe_twin(daemon, bulletin.text[BULLETIN_TWIN]);
    }
    if (memcmp(&bulletin, &daemon->posted, sizeof bulletin) != 0 &&
        bulletin_post(control_path(daemon->control), &bulletin, &daemon->posted_fd) == 0) {
        daemon->posted = bulletin;
    }
}
