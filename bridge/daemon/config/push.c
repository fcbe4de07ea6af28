/* SPDX-License-Identifier: MIT */
/*
 * `reload --all`: push this node's file to all members, and accept a file that another member has
 * pushed. A pushed file replaces the local one, apart from its [node] section, until the rest of
 * the local file changes, or an operator reloads it.
 *
 * Each push has a number, and a member accepts only one that is higher than the last. The state
 * survives a restart in three files, which use the two numbers of their header in their own way:
 *
 *     file            "epoch"                      "digest"                text
 *     STATE_COMMAND   the last push number         push.sent_hash          none
 *     STATE_PUSHED    the hash of the local file   that of the text        the received file
 *     STATE_REPLACED  unused                       unused                  the replaced local text
 *
 * push.used says that the file that was loaded last is STATE_PUSHED, not the local one. The start
 * and each reload of a valid file set it, from daemon_replace_file_by_pushed_one(). A reload that
 * an operator has asked for clears it.
 */
#include "bridge/daemon/config/push.h"

#include <stdlib.h>
#include <string.h>

#include "bridge/daemon/base/config_diff.h"
#include "bridge/daemon/base/push_number.h"
#include "bridge/daemon/driver/commit.h"

enum {
    RESEND_MS = 2000,
    CONTACT_MS = 3000, /* a member is in contact if its last message is no older */
    COPIES = 3,        /* how often the file is sent even if all members have its digest */
    NOT_SENDING = 0,   /* as push.sent_hash, which otherwise is the hash of the file */
};

/* ---- state files ---- */

/* Note the last command, also for after a restart.
 * @param sent_hash  of the file that this node sends for it, or NOT_SENDING */
static void store_push_command(struct daemon *daemon, uint64_t number, uint64_t sent_hash) {
    daemon->push.number = number;
    daemon->push.sent_hash = sent_hash;
    (void)daemon_store_state(daemon, STATE_COMMAND, number,
                             sent_hash != NOT_SENDING ? sent_hash : STATE_NUMBER_UNUSED, "", 0);
}

static uint64_t saved_push_number(const struct state_saved *command) {
    return command->epoch;
}

static uint64_t saved_sent_hash(const struct state_saved *command) {
    return command->digest != STATE_NUMBER_UNUSED ? command->digest : NOT_SENDING;
}

static void hash_unless_in_node_section(const struct conf_statement *statement, void *data) {
    uint64_t *hash = data;

    if (strcmp(statement->section, "[node]") != 0) {
        const uint64_t both[] = {*hash, name_hash(statement->typed, strlen(statement->typed))};
        *hash = name_hash((const char *)both, sizeof both);
    }
}

static uint64_t hash_without_node_section(const char *text, size_t size) {
    uint64_t hash = 0;
    (void)conf_visit_statements(text, size, hash_unless_in_node_section, &hash);
    return hash;
}

/* Return whether the local file has changed since STATE_PUSHED has replaced it. Its [node] section
 * does not count: turning on the status page must not bring back the limits of long ago. */
static bool was_edited_since_push(struct daemon *daemon, const struct config_version *local,
                                  const struct state_saved *pushed) {
    const uint64_t replaced_hash = pushed->epoch;
    struct state_saved replaced;

    if (replaced_hash == name_hash(local->text, local->file_size)) {
        return false;
    }
    if (state_load(daemon->state, STATE_REPLACED, &replaced, NULL, 0) != STATE_LOAD_OK) {
        return true;
    }

    const bool is_edited = hash_without_node_section(replaced.text, replaced.size) !=
                           hash_without_node_section(local->text, local->file_size);
    free(replaced.whole);
    return is_edited;
}

/* ---- sending ---- */

static bool is_sending(const struct push *push) {
    return push->sent_hash != NOT_SENDING;
}

static void stop_sending(struct daemon *daemon) {
    store_push_command(daemon, daemon->push.number, NOT_SENDING);
}

static uint64_t hash_of_last_loaded_file(const struct daemon *daemon) {
    const struct config_version *loaded = daemon_last_loaded_config(daemon);
    return name_hash(loaded->text, loaded->file_size);
}

void daemon_push_begin(struct daemon *daemon) {
    daemon->push.next = daemon->now;
    daemon->push.copies = COPIES;
    daemon_remove_state(daemon, STATE_REPLACED);
    store_push_command(daemon, daemon_next_push_number(daemon), hash_of_last_loaded_file(daemon));
}

void daemon_push_resume(struct daemon *daemon) {
    struct state_saved saved;

    /* A damaged file is no reason not to start. */
    (void)state_load(daemon->state, STATE_COMMAND, &saved, NULL, 0);
    daemon->push.number = saved_push_number(&saved);
    daemon->push.sent_hash = saved_sent_hash(&saved);
    free(saved.whole);
}

/* Return whether the member is in contact, and neither proposes this configuration nor has
 * committed it. */
static bool member_lacks_config(const struct daemon *daemon, const struct member *member,
                                uint64_t digest) {
    struct core_member_state state = {0};

    if (member->self || !core_member_state(daemon->core, member->hash, &state)) {
        return false;
    }
    if (daemon->now > state.received + CONTACT_MS || state.proposed == digest) {
        return false;
    }
    return state.proposed != 0 || state.epoch_digest != digest;
}

/* Return whether copies are left to send, or a member lacks the configuration. */
static bool copy_is_needed(const struct daemon *daemon, const struct config_version *latest) {
    bool is_needed = daemon->push.copies > 0;

    daemon_each_member(daemon, member) {
        if (!is_needed) {
            is_needed = member_lacks_config(daemon, member, latest->digest);
        }
    }
    return is_needed;
}

static void send_copy(struct daemon *daemon) {
    struct push *push = &daemon->push;

    if (push->copies > 0) {
        push->copies -= 1;
    }
    daemon_send_config_file(daemon, push->number);
}

/* Send the file until it is committed, because a host that is down now returns with another one. */
void daemon_push_tick(struct daemon *daemon) {
    const struct config_version *latest = daemon_latest_config(daemon);
    struct push *push = &daemon->push;

    if (!is_sending(push) || daemon->now < push->next) {
        return;
    }
    push->next = daemon->now + RESEND_MS;

    const bool is_needed = copy_is_needed(daemon, latest);
    const bool is_superseded = push->sent_hash != hash_of_last_loaded_file(daemon);
    if (is_superseded) {
        stop_sending(daemon);
        return;
    }

    if (is_needed) {
        /* Only the latest configuration can be sent, and a queued file is not that yet. */
        const bool is_queued = daemon->configs.queued.conf != NULL;
        if (!is_queued) {
            send_copy(daemon);
        }
        return;
    }

    const bool is_committed = daemon->configs.pending.conf == NULL;
    if (is_committed) {
        stop_sending(daemon);
    }
}

/* ---- receiving ---- */

/* Store a member's file without its runtime changes. The hash of this node's own file is stored
 * with it, for was_edited_since_push(). @return 0; -1: error says why */
static int store_pushed_file(struct daemon *daemon, const struct config_version *theirs,
                             char *error, size_t size) {
    const struct conf_changes none = {0};
    struct config_version without_changes;

    if (config_version_with_changes(&without_changes, theirs, &none) != 0) {
        return text_format_error(error, size, "out of memory");
    }

    /* Keep the text that is replaced. After a failure, any edit ends the use of the pushed file,
     * and daemon_describe_reverted_changes() has nothing to compare. */
    const char *replaced = daemon->last_good.text;
    if (replaced != NULL) {
        (void)state_store(daemon->state, STATE_REPLACED, STATE_NUMBER_UNUSED, STATE_NUMBER_UNUSED,
                          replaced, strlen(replaced), NULL, 0);
    }

    const int result = state_store(
        daemon->state, STATE_PUSHED, config_version_hash_file(daemon->config_path),
        without_changes.digest, without_changes.text, without_changes.size, error, size);
    config_version_free(&without_changes);
    return result;
}

static void log_file_not_adopted(const struct daemon *daemon, const struct member *member,
                                 const char *error) {
    log_event(daemon->log, LOG_LEVEL_ERROR, "file_not_adopted", "member", member->name, "reason",
              error, NULL);
}

void daemon_push_receive(struct daemon *daemon, const struct member *member,
                         const struct wire_file *file) {
    char error[1024] = "it cannot be read; maybe a later version has written it";
    struct config_version theirs = {0};

    if (file->load <= daemon->push.number) {
        return; /* this push was handled, or a later one has superseded it */
    }

    const bool is_valid = daemon_parse_member_config(daemon, member, file, &theirs);
    if (is_valid && daemon->configs.committed.conf == NULL &&
        daemon->changes.now.version < theirs.conf->changes.version) {
        /* A new node needs the change that adds it first. The member sends its file again. */
        config_version_free(&theirs);
        return;
    }

    const bool stored = is_valid && store_pushed_file(daemon, &theirs, error, sizeof error) == 0;
    if (stored) {
        store_push_command(daemon, file->load, NOT_SENDING);
        log_event(daemon->log, LOG_LEVEL_NOTICE, "file_adopted", "member", member->name, "note",
                  "its limits replace those of this host's file, until that changes", NULL);
    } else if (!is_valid) {
        store_push_command(daemon, file->load, NOT_SENDING);
        log_file_not_adopted(daemon, member, error);
    } else if (log_rate_try_take_line(&daemon->push.rate, daemon->now, COMPLAIN_MS)) {
        /* Do not note this push as used, because the disk may have room when the member repeats it.
         */
        log_file_not_adopted(daemon, member, error);
    }

    config_version_free(&theirs);
    if (stored) {
        daemon->due.pushed = true;
    }
}

bool daemon_replace_file_by_pushed_one(struct daemon *daemon, struct config_version *file) {
    struct state_saved saved;
    struct config_version pushed;
    char error[1024];
    const int load_result = state_load(daemon->state, STATE_PUSHED, &saved, error, sizeof error);

    if (load_result == STATE_LOAD_OK && was_edited_since_push(daemon, file, &saved)) {
        free(saved.whole);
        return false;
    }
    if (load_result == STATE_LOAD_OK &&
        config_version_restore(&pushed, &saved, state_path(daemon->state, STATE_PUSHED), file->conf,
                               error, sizeof error) == 0) {
        config_version_move(file, &pushed);
        return true;
    }

    if (load_result != STATE_LOAD_MISSING) {
        log_event(daemon->log, LOG_LEVEL_ERROR, "file_not_adopted", "reason", error, NULL);
    }
    return false;
}

void daemon_push_forget_if_edited(struct daemon *daemon) {
    if (!daemon->push.used) {
        daemon_remove_state(daemon, STATE_PUSHED);
    }
}

/* ---- an outdated file ---- */

bool daemon_own_file_is_committed(const struct daemon *daemon) {
    const struct configs *configs = &daemon->configs;

    if (daemon->push.used || configs->committed.conf == NULL) {
        return false;
    }
    return configs->pending.conf == NULL && configs->queued.conf == NULL;
}

/* Parse a file with the members that commands have added or removed, because what a file says about
 * those has no effect. After `slotshare join`, each member's file has another list. */
static bool parse_with_member_changes(const struct daemon *daemon,
                                      const struct config_version *file,
                                      struct config_version *out) {
    const struct conf_changes *all = &daemon->changes.now;
    struct conf_changes members = {.version = all->version, .nodes = all->nodes};

    memcpy(members.node, all->node, sizeof members.node);
    return config_version_with_changes(out, file, &members) == 0;
}

bool daemon_describe_reverted_changes(struct daemon *daemon, char *out, size_t size) {
    const char *path = daemon->config_path;
    const struct config_version *sent =
        daemon->push.used ? daemon_latest_config(daemon) : &daemon->configs.committed;
    struct state_saved saved = {0};
    struct config_version replaced = {0};
    struct config_version local = {0};
    struct config_version base = {0};
    struct config_version current = {0};
    struct config_version edited = {0};
    bool reverts = false;

    /* Compare three ways: the replaced file is the base of both the sent and the edited one. */
    const bool may_be_outdated = sent->conf != NULL && !daemon_own_file_is_committed(daemon);
    if (may_be_outdated &&
        state_load(daemon->state, STATE_REPLACED, &saved, NULL, 0) == STATE_LOAD_OK) {
        const bool has_files = config_version_parse(&replaced, path, saved.text, saved.size) == 0 &&
                               config_version_read(&local, path, NULL) == 0;
        const bool has_versions = has_files &&
                                  parse_with_member_changes(daemon, &replaced, &base) &&
                                  parse_with_member_changes(daemon, sent, &current) &&
                                  parse_with_member_changes(daemon, &local, &edited);
        if (has_versions) {
            reverts =
                conf_describe_reverted_changes(base.conf, current.conf, edited.conf, out, size) > 0;
        }
    }

    config_version_free(&replaced);
    config_version_free(&local);
    config_version_free(&base);
    config_version_free(&current);
    config_version_free(&edited);
    free(saved.whole);
    return reverts;
}
