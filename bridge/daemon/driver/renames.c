/* SPDX-License-Identifier: MIT */
/* Choose the list of renamed quotas for a proposal, and gossip it: see renames.h. */
#include "bridge/daemon/driver/renames.h"

#include <stdlib.h>

#include "conf/base/parser.h"
#include "conf/base/renamed.h"
#include "conf/quota/edit.h"

static uint64_t epoch_of_member(const struct daemon *daemon, const struct member *member) {
    struct core_member_state state = {0};
    (void)core_member_state(daemon->core, member->hash, &state);
    return state.epoch;
}

/* A list counts only while a member has its commit. It may have come from the last bridge of a
 * former cluster at the same address. */
static bool is_behind(const struct daemon *daemon) {
    if (daemon->changes.epoch_ahead <= daemon->configs.epoch) {
        return false;
    }

    for (size_t i = 0; i < CORE_MEMBERS_MAX; i++) {
        const struct member *member = &daemon->member[i];
        if (member->hash != 0 && epoch_of_member(daemon, member) >= daemon->changes.epoch_ahead) {
            return true;
        }
    }
    return false;
}

static bool continue_committed_quotas(const struct config_version *committed,
                                      const struct config_version *file,
                                      struct conf_changes *changes) {
    const char *renamed = committed->conf->changes.renamed;
    struct quota_edit edit;

    if (config_version_same_file(committed, file)) {
        return renamed_set(changes, renamed);
    }

    const bool is_done = quota_edit_plan(committed->conf, renamed, file->conf, &edit) &&
                         quota_edit_apply(&edit, changes);
    quota_edit_free(&edit);
    return is_done;
}

bool daemon_renames_add_for_file(const struct daemon *daemon, const struct config_version *file,
                                 struct conf_changes *changes) {
    const struct config_version *committed = &daemon->configs.committed;

    if (committed->conf != NULL && !continue_committed_quotas(committed, file, changes)) {
        return false;
    }
    return !is_behind(daemon) || renamed_adopt_shared(changes, daemon->changes.renamed_ahead);
}

bool daemon_renames_add_latest(const struct daemon *daemon, struct conf_changes *changes) {
    const struct conf *latest = daemon_latest_config(daemon)->conf;
    return renamed_set(changes, latest != NULL ? latest->changes.renamed : NULL);
}

void daemon_log_override_ended_by_file(struct conf_override *override, const char *why,
                                       void *daemon) {
    char section[CONF_SECTION_TEXT];
    log_event(((struct daemon *)daemon)->log, LOG_LEVEL_WARNING, "override_ended", "of",
              conf_override_format_target(override, section), "reason", why, NULL);
}

void daemon_renames_commit(struct daemon *daemon) {
    const struct configs *configs = &daemon->configs;
    struct conf_changes *changes = &daemon->changes.now;

    if (configs->committed.conf == NULL ||
        config_version_same_file(&configs->committed, &configs->pending)) {
        return;
    }

    const uint64_t before = conf_changes_checksum(changes);
    if (!quota_edit_commit(configs->committed.conf, configs->pending.conf, changes,
                           daemon_log_override_ended_by_file, daemon)) {
        log_event(daemon->log, LOG_LEVEL_ERROR, "changes_not_loaded", "reason",
                  "out of memory: the overrides of renamed quotas will be received from the other "
                  "members",
                  NULL);
    }
    (void)renamed_set(changes, NULL); /* each configuration has its own */
    if (conf_changes_checksum(changes) != before) {
        daemon->due.changes = true;
    }
}

/* An empty list counts, too: the member may see a rename in two edits that it has missed. */
bool daemon_renames_are_due_for(struct daemon *daemon, const struct member *member) {
    enum { REPEAT_MS = 10000 }; /* a member with an old file can stay behind for days */

    if (daemon->now < daemon->changes.renamed_next ||
        epoch_of_member(daemon, member) >= daemon->configs.epoch) {
        return false;
    }
    daemon->changes.renamed_next = daemon->now + REPEAT_MS;
    return true;
}

bool daemon_renames_learn(struct daemon *daemon, const struct member *member, const char *list) {
    struct changes *changes = &daemon->changes;
    const uint64_t epoch = epoch_of_member(daemon, member);
    const char *text = list != NULL ? list : "";

    if (epoch <= daemon->configs.epoch || (is_behind(daemon) && epoch < changes->epoch_ahead)) {
        return false;
    }
    if (is_behind(daemon) && strcmp(changes->renamed_ahead, text) == 0) {
        changes->epoch_ahead = epoch;
        return false;
    }

    char *copy = strdup(text);
    if (copy == NULL) {
        return false;
    }
    free(changes->renamed_ahead);
    changes->renamed_ahead = copy;
    changes->epoch_ahead = epoch;
    return true;
}
