/* SPDX-License-Identifier: MIT */
/*
 * Load the checkpoint when the bridge starts, and decide what the host knows of its earlier usage.
 * checkpoint.h has the format, and checkpoint_restore.c counts the records in the segment.
 *
 * If the file is lost, the host assumes that it has sent all that it could (checkpoint_assumed.c).
 * A single host also reports to its workers for which windows the usage is *known*, which depends
 * on the age of the file.
 */
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/macros.h"
#include "bridge/daemon/internal.h"
#include "bridge/daemon/quota/checkpoint_restore.h"
#include "conf/cluster/windows.h"

/* Return whether the result of state_load() or state_load_records() is STATE_LOAD_OK. */
static bool is_loaded(int result) {
    return result > STATE_LOAD_MISSING;
}

/* Return whether a bridge has loaded a file with a quota here, and so has written a checkpoint. If
 * none has, this is the host's first quota, which counts from now on. */
static bool had_quota_before(const struct daemon *daemon) {
    struct state_saved saved;
    struct config_version last = {0};
    const int loaded = state_load(daemon->state, STATE_AUDITED_FILE, &saved, NULL, 0);
    const bool is_parsed = is_loaded(loaded) && config_version_parse(&last, daemon->config_path,
                                                                     saved.text, saved.size) == 0;

    /* A stored file that cannot be read may have had a quota. */
    const bool had_quota = is_parsed ? conf_has_quota(last.conf) : loaded != STATE_LOAD_MISSING;

    config_version_free(&last);
    free(saved.whole);
    return had_quota;
}

/* If the configuration has no quota, workers need no bridge, and no earlier usage is unknown. A
 * quota that is added later counts from then on. */
static void note_config_has_no_quotas(struct daemon *daemon) {
    const struct ruleset rules = control_rules(daemon->control);

    if (ruleset_shortest_quota_window(&rules) == 0) {
        control_note_checkpoint_written(daemon->control, /* time_ms = */ 0, KNOWN_WINDOWS_ALL);
    }
}

/* Return whether a member must have had a file: a bridge writes one as soon as it has a quota.
 * Versions before 0.3.0 wrote it only for mail, and had no notes. */
static bool checkpoint_file_should_exist(const struct daemon *daemon) {
    return daemon->configs.loaded_committed && conf_has_quota(daemon->configs.committed.conf) &&
           access(state_path(daemon->state, STATE_NOTES), F_OK) == 0;
}

/* Return whether an earlier bridge has loaded the file into this segment. */
static bool checkpoint_is_already_loaded(const struct daemon *daemon) {
    if (daemon->conf->clustered) {
        return daemon->persistent.session_end != 0;
    }
    return control_unknown_usage_window_s(daemon->control) == 0;
}

/* Load the file. If it is damaged, or a member should have one but has none, the state is lost,
 * which does not mean that nothing was sent. A single host knows nothing without a file anyway.
 * A member replaces a lost file by CHECKPOINT_OF_LOST_STATE, and loads that.
 * @return STATE_LOAD_OK: *file has a record; STATE_LOAD_MISSING: there is no file, and that is no
 * loss; STATE_DAMAGED: go on without the file, which is damaged or lost; STATE_LOAD_FAILED: error
 * says why */
static int load_file(struct daemon *daemon, struct state_records *file, char *error,
                     size_t error_size) {
    const int loaded = state_load_records(daemon->state, STATE_CHECKPOINT, file, error, error_size);
    const bool is_lost = loaded == STATE_DAMAGED ||
                         (loaded == STATE_LOAD_MISSING && checkpoint_file_should_exist(daemon));

    if (!is_lost || checkpoint_is_already_loaded(daemon)) {
        return loaded;
    }

    log_event(daemon->log, LOG_LEVEL_WARNING, "state_lost", "file",
              state_path(daemon->state, STATE_CHECKPOINT), "reason",
              loaded == STATE_LOAD_MISSING ? "it is missing" : "it is damaged", "note",
              "for one window, all that this host could have sent counts as sent, unless you state "
              "the true number with 'slotshare quota set-used'",
              NULL);
    if (!daemon->conf->clustered) {
        return STATE_DAMAGED;
    }
    if (state_store(daemon->state, STATE_CHECKPOINT, CHECKPOINT_HEAD_UNUSED, CHECKPOINT_HEAD_UNUSED,
                    CHECKPOINT_OF_LOST_STATE, sizeof CHECKPOINT_OF_LOST_STATE - 1, error,
                    error_size) != 0) {
        return STATE_LOAD_FAILED;
    }
    return state_load_records(daemon->state, STATE_CHECKPOINT, file, error, error_size);
}

/* A single host without usage from before this segment need not wait for a window, if the operator
 * says that nothing was sent, or if this is its first quota.
 * @param loaded  the result of load_file()
 * @param last    the last record, or NULL */
static void note_if_nothing_was_sent(struct daemon *daemon, int loaded,
                                     const struct state_record *last, bool nothing_was_sent) {
    /* What this segment has sent says nothing about the time before it. */
    const bool has_no_earlier_usage =
        loaded == STATE_LOAD_MISSING || loaded == STATE_DAMAGED ||
        (last != NULL && checkpoint_is_this_segment(daemon, last->digest));

    if (!has_no_earlier_usage || daemon->conf->clustered) {
        return;
    }
    if (nothing_was_sent || (loaded == STATE_LOAD_MISSING && !had_quota_before(daemon))) {
        checkpoint_make_workers_await_bridge(daemon, KNOWN_WINDOWS_ALL);
    }
}

/* Return the length above which a single host knows the usage of a window. The file was written up
 * to age_s + CLOCK_SLACK_S ago, and covers the first waited_s of that time. What workers have sent
 * in the rest is unknown. */
static uint64_t known_windows_above_s(uint64_t age_s, uint64_t waited_s) {
    if (age_s + CLOCK_SLACK_S > waited_s) {
        return age_s + CLOCK_SLACK_S - waited_s;
    }
    return KNOWN_WINDOWS_ALL;
}

/* Count the stored usage. On a single host, also report to the workers for which windows it is
 * complete. */
static void restore_usage(struct daemon *daemon, const struct state_records *file,
                          const struct state_record *last, bool nothing_was_sent) {
    const uint64_t age = checkpoint_record_age_s(daemon, last);
    const bool is_dated_single_host = !daemon->conf->clustered && checkpoint_age_is_usable(age);
    /* Without the line "boot", as an earlier release has left it out when it was stopped, workers
     * have waited for a bridge only for one window. */
    const uint64_t waited_s = strncmp(last->text, "boot ", sizeof "boot " - 1) == 0 ? GONE_S : 0;

    if (!is_dated_single_host) {
        checkpoint_restore_records(daemon, file, nothing_was_sent);
        return;
    }

    /* Workers must wait for the bridge before the usage is restored, or none of that usage is
     * remembered. */
    checkpoint_make_workers_await_bridge(daemon, KNOWN_WINDOWS_UNCHANGED);
    checkpoint_restore_records(daemon, file, nothing_was_sent);
    checkpoint_make_workers_await_bridge(daemon, known_windows_above_s(age, waited_s));
}

int checkpoint_load(struct daemon *daemon, bool nothing_was_sent, char *error, size_t error_size) {
    struct checkpoint *checkpoint = &daemon->checkpoint;
    struct state_records file;

    checkpoint->clock_offset = wall_clock_offset(control_now());
    if (!daemon->conf->clustered) {
        char id[CONTROL_BOOT_ID];
        control_boot_id(id);
        (void)snprintf(checkpoint->boot, sizeof checkpoint->boot, "boot %s ", id);
        note_config_has_no_quotas(daemon);
    }

    const int loaded = load_file(daemon, &file, error, error_size);
    const struct state_record *last = is_loaded(loaded) ? &file.record[file.count - 1] : NULL;
    note_if_nothing_was_sent(daemon, loaded, last, nothing_was_sent);
    if (last == NULL) {
        /* Only STATE_LOAD_FAILED, which is -1, stops the start. STATE_LOAD_MISSING is 0. */
        return loaded == STATE_DAMAGED ? 0 : loaded;
    }

    restore_usage(daemon, &file, last, nothing_was_sent);
    state_records_free(&file);
    return 0;
}
