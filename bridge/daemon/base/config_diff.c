/* SPDX-License-Identifier: MIT */
/*
 * Exchange configuration files with the members, in order to say how they differ.
 *
 * A heartbeat has only the digest of a member's configuration. So this node requests the text with
 * a WIRE_FILE message, and the member answers by broadcasting its file. There are three reasons for
 * a request, each with its own state:
 * - member->differs: the core has reported a mismatch, which is logged once, with the difference if
 *   the file arrives in time.
 * - member->comparison: the status output needs the difference.
 * - daemon->files.promised: earlier_proposal.c needs a configuration that a member has promised.
 *
 * In the first two, `until` is the end of the wait for the file, and 0 means that none is awaited.
 * A configuration is *foreign* if the cluster has committed it without this node.
 */
#include <stdlib.h>
#include <string.h>

#include "bridge/daemon/base/config_diff.h"
#include "bridge/daemon/base/members.h"

enum {
    FILE_WAIT_MS = 20000,            /* wait so long for a file */
    SEND_INTERVAL_MS = 2000,         /* minimum interval; each file is sent to all members */
    TRIES_MAX = 3,                   /* received texts to parse per difference */
    FILE_SIZE_MAX = 3 * 1024 * 1024, /* a larger file is neither sent nor parsed */
};

/* Return whether the member's configuration was committed without this node, which was down then,
 * or has been restored from a backup since. */
static bool was_committed_without_us(const struct daemon *daemon, const struct member *member) {
    return daemon->configs.epoch != 0 && member->differs.epoch > daemon->configs.epoch;
}

#define FILES_DIFFER_TEXT                                                                          \
    "its configuration file differs from this host's: nothing is committed until all members "     \
    "have the same file"

/* Return the reason and the advice for the log. difference: how the files differ; NULL: unknown */
static const char *explain_config_mismatch(bool founded_twice, bool is_foreign,
                                           const char *difference, bool files_are_same) {
    if (founded_twice) {
        return "this host and that one have committed different files as one epoch (both were "
               "started with --found, or one was declared dead while it was alive): limits can be "
               "exceeded. On one of them end the workers and the bridge, remove the segment and "
               "the files in state, copy the other's file there, and start the bridge without "
               "--found";
    }
    if (is_foreign && files_are_same) {
        return "the files are the same, but this host was removed meanwhile, or restored from a "
               "backup. End its workers and bridge, remove the segment and its files in state, and "
               "start the bridge: it then joins as a new host";
    }

    if (is_foreign) {
        return "the cluster has committed that file: copy it from there and reload; until then "
               "this host keeps to its reserve";
    }
    return difference != NULL ? FILES_DIFFER_TEXT
                              : FILES_DIFFER_TEXT "; compare them by 'slotshare status' and diff";
}

/* Return whether member->differs has a mismatch that is not logged yet. */
static bool mismatch_is_open(const struct member *member) {
    return member->differs.until != 0;
}

static bool comparison_awaits_file(const struct daemon *daemon, const struct member *member) {
    return daemon->now < member->comparison.until;
}

/* Log the mismatch in member->differs, and stop waiting for the member's file.
 * @param difference  how the files differ; NULL: the file has not arrived */
static void log_and_close_mismatch(struct daemon *daemon, struct member *member,
                                   const char *difference, bool files_are_same) {
    const uint64_t epoch = member->differs.epoch;
    /* Only an operator's mistake can commit two configurations under one epoch. */
    const bool founded_twice = epoch != 0 && epoch == daemon->configs.epoch &&
                               member->differs.digest != daemon->configs.committed.digest;
    const enum log_level level = founded_twice ? LOG_LEVEL_ERROR : LOG_LEVEL_WARNING;
    const char *event = founded_twice ? "founded_twice" : "files_differ";

    log_event(daemon->log, level, event, "member", member->name, "digest_there",
              text_hex(member->differs.digest).text, "epoch_there",
              epoch != 0 ? log_format_uint(epoch).text : NULL, "difference", difference, "reason",
              explain_config_mismatch(founded_twice, was_committed_without_us(daemon, member),
                                      difference, files_are_same),
              NULL);
    member->differs.until = 0;
}

void daemon_on_config_mismatch(struct daemon *daemon, uint64_t member_hash, uint64_t epoch,
                               uint64_t digest) {
    struct member *sender = daemon_member(daemon, member_hash);

    if (sender != NULL) {
        sender->differs = (struct difference){
            .until = daemon->now + FILE_WAIT_MS, .epoch = epoch, .digest = digest};
    }
}

bool daemon_parse_member_config(const struct daemon *daemon, const struct member *member,
                                const struct wire_file *file, struct config_version *out) {
    struct state_saved saved = {.digest = file->digest, .size = strlen(file->text)};

    if (saved.size > FILE_SIZE_MAX) {
        return false;
    }

    /* Present the text as a state file without a header. config_version_restore() takes the copy.
     */
    saved.whole = strdup(file->text);
    saved.text = saved.whole;
    saved.whole_size = saved.size;
    if (saved.whole == NULL) {
        return false;
    }
    return config_version_restore(out, &saved, member->name, daemon->conf, NULL, 0) == 0;
}

const char *daemon_request_config_difference(const struct daemon *daemon, struct member *member,
                                             uint64_t digest) {
    const uint64_t ours = daemon_latest_config(daemon)->digest;

    /* If either configuration has changed, begin a new comparison. The last verdict on the
     * member's file stays until the new one replaces it. */
    if (member->comparison.theirs != digest || member->comparison.ours != ours) {
        member->comparison = (struct comparison){.theirs = digest,
                                                 .ours = ours,
                                                 .until = daemon->now + FILE_WAIT_MS,
                                                 .file = member->comparison.file};
    }
    return member->comparison.text;
}

/* Return whether their file with our runtime changes has the digest of our configuration. */
static bool differs_only_in_runtime_changes(const struct config_version *theirs,
                                            const struct config_version *ours) {
    struct config_version mixed = {0};
    const bool files_are_same =
        ours->conf != NULL &&
        config_version_with_changes(&mixed, theirs, &ours->conf->changes) == 0 &&
        mixed.digest == ours->digest;

    config_version_free(&mixed);
    return files_are_same;
}

static enum member_file classify_member_file(const struct daemon *daemon,
                                             const struct member *member,
                                             const struct config_version *theirs) {
    struct core_member_state state = {0};

    if (differs_only_in_runtime_changes(theirs, daemon_latest_config(daemon))) {
        return MEMBER_FILE_SAME;
    }

    (void)core_member_state(daemon->core, member->hash, &state);
    if (state.epoch < daemon->configs.epoch ||
        differs_only_in_runtime_changes(theirs, &daemon->configs.committed)) {
        return MEMBER_FILE_OLDER;
    }
    return MEMBER_FILE_EDITED;
}

/* If this is the file for which member->comparison waits, store how it differs from ours. */
static void finish_comparison(const struct daemon *daemon, struct member *member,
                              const struct wire_file *file) {
    const struct conf *ours = daemon_latest_config(daemon)->conf;
    struct comparison *comparison = &member->comparison;
    struct config_version theirs;

    if (!comparison_awaits_file(daemon, member) || file->digest != comparison->theirs ||
        ours == NULL) {
        return;
    }

    comparison->until = 0;
    if (daemon_parse_member_config(daemon, member, file, &theirs)) {
        conf_describe_differences(ours, theirs.conf, comparison->text, sizeof comparison->text);
        comparison->file = classify_member_file(daemon, member, &theirs);
        config_version_free(&theirs);
    }
}

/* Return whether this is the promised configuration that earlier_proposal.c has requested. */
static bool is_requested_promise(const struct files *files, const struct wire_file *file) {
    return files->promised != 0 && file->digest == files->promised && file->text[0] != '\0';
}

/* Return whether this file can explain a mismatch that is waiting to be logged. */
static bool explains_mismatch(const struct daemon *daemon, const struct member *member,
                              const struct wire_file *file, bool is_foreign) {
    if (file->text[0] == '\0' || !mismatch_is_open(member)) {
        return false;
    }
    if (daemon_latest_config(daemon)->conf == NULL) {
        return false;
    }
    if (file->digest != member->differs.digest && !is_foreign) {
        return false;
    }
    return member->differs.tries != TRIES_MAX;
}

/* If a message lists this node among those whose file is wanted, schedule the answer. */
static void note_request_for_our_file(struct daemon *daemon, const struct wire_file *file) {
    struct files *files = &daemon->files;

    for (uint32_t i = 0; i < file->wanted; i++) {
        if (!files->requested && file->wanted_of[i] == daemon->self) {
            files->requested = true;
        }
    }
}

/* Pass the promised configuration to earlier_proposal.c. `parsed` is scratch space. */
static void receive_promised_config(struct daemon *daemon, const struct member *member,
                                    const struct wire_file *file, struct config_version *parsed) {
    daemon->files.promised = 0; /* one attempt per request */
    if (daemon_parse_member_config(daemon, member, file, parsed)) {
        config_version_move(&daemon->files.found, parsed);
        daemon->due.proposal = true;
        daemon->proposals.check_next = daemon->now;
    }
}

/* Take over what the others have committed, because its lower limits must be enforced here. */
static void keep_foreign_config(struct daemon *daemon, struct config_version *theirs) {
    config_version_move(&daemon->configs.foreign, theirs);
    daemon->due.ceiling = true;
}

/* Handle the file that was requested for an open mismatch. This is also the only way in which a
 * foreign configuration arrives here. `parsed` is scratch space. */
static void receive_mismatched_config(struct daemon *daemon, struct member *member,
                                      const struct wire_file *file, bool is_foreign,
                                      struct config_version *parsed) {
    char difference[1000];

    member->differs.tries++;
    if (!daemon_parse_member_config(daemon, member, file, parsed)) {
        return;
    }

    /* If the member has the same file as the one that was just loaded here, the mismatch stays
     * open. */
    const bool files_are_same =
        conf_describe_differences(daemon_latest_config(daemon)->conf, parsed->conf, difference,
                                  sizeof difference) == 0;
    if (!files_are_same || daemon->configs.pending.conf == NULL) {
        log_and_close_mismatch(daemon, member, difference, files_are_same);
    }

    if (is_foreign) {
        keep_foreign_config(daemon, parsed);
    }
    config_version_free(parsed);
}

void daemon_receive_config_file(struct daemon *daemon, struct member *member,
                                const struct wire_file *file) {
    const bool is_foreign = was_committed_without_us(daemon, member);
    struct config_version parsed;

    note_request_for_our_file(daemon, file);

    /* One file can answer all three kinds of request. */
    finish_comparison(daemon, member, file);
    if (is_requested_promise(&daemon->files, file)) {
        receive_promised_config(daemon, member, file, &parsed);
    }
    if (explains_mismatch(daemon, member, file, is_foreign)) {
        receive_mismatched_config(daemon, member, file, is_foreign, &parsed);
    }
}

/* Broadcast one request that lists all members whose file this node waits for. */
static void request_member_config_files(struct daemon *daemon) {
    struct files *files = &daemon->files;
    struct wire_message message = {.kind = WIRE_FILE};
    uint64_t wanted[CORE_MEMBERS_MAX];
    uint32_t wanted_count = 0;

    daemon_each_member(daemon, member) {
        struct core_member_state state = {0};
        (void)core_member_state(daemon->core, member->hash, &state);

        const bool is_being_compared =
            mismatch_is_open(member) || comparison_awaits_file(daemon, member);
        if (is_being_compared || (files->promised != 0 && state.proposed == files->promised)) {
            wanted[wanted_count++] = member->hash;
        }
    }
    if (wanted_count > 0) {
        message.file = (struct wire_file){.wanted = wanted_count, .wanted_of = wanted, .text = ""};
        daemon_broadcast_to_members(daemon, &message);
    }
}

bool daemon_config_fits_in_message(const struct config_version *config_version) {
    return config_version->size <= FILE_SIZE_MAX;
}

void daemon_send_config_file(struct daemon *daemon, uint64_t load) {
    const struct config_version *latest = daemon_latest_config(daemon);
    struct wire_message message = {.kind = WIRE_FILE};

    daemon->files.requested = false;
    daemon->files.send_next = daemon->now + SEND_INTERVAL_MS;
    if (latest->conf == NULL || !daemon_config_fits_in_message(latest)) {
        return;
    }

    char *text = strndup(latest->text, latest->size); /* adds a NUL */
    if (text == NULL) {
        return;
    }

    message.file = (struct wire_file){.digest = latest->digest, .text = text, .load = load};
    daemon_broadcast_to_members(daemon, &message);
    free(text);
}

void daemon_config_exchange_tick(struct daemon *daemon) {
    struct files *files = &daemon->files;

    daemon_each_member(daemon, member) {
        if (mismatch_is_open(member) && daemon->now >= member->differs.until) {
            log_and_close_mismatch(daemon, member, /* difference = */ NULL,
                                   /* files_are_same = */ false);
        }
    }

    request_member_config_files(daemon);
    if (files->requested && daemon->now >= files->send_next) {
        daemon_send_config_file(daemon, /* load = */ 0);
    }
}
