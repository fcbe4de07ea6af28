/* SPDX-License-Identifier: MIT */
/*
 * Open the segment of a single host so that a boot changes no more than a reload would. The file is
 * compared with the one that the audit has recorded last, and if a reload would refuse it, that one
 * stays in force. Then the stored pauses, overrides, drain and renamed quotas follow.
 */
#include "bridge/daemon/startup_single_host.h"

#include <stdlib.h>
#include <string.h>

#include "bridge/daemon/base/last_good.h"
#include "bridge/daemon/overrides/pause_store.h"
#include "bridge/daemon/overrides/user_store.h"
#include "conf/check/truncation.h"

static bool read_last_file_of_single_host(const struct daemon *daemon, struct config_version *out) {
    struct state_saved saved;
    const bool is_read =
        state_load(daemon->state, STATE_AUDITED_FILE, &saved, NULL, 0) == STATE_LOAD_OK &&
        config_version_parse(out, daemon->config_path, saved.text, saved.size) == 0;

    free(saved.whole);
    return is_read && !out->conf->clustered;
}

/* Add an error if a reload would have refused the file.
 * @param last  then gets the file that was in force last; free it in any case */
static void check_file_against_last_one(struct daemon *daemon, struct config_version *last,
                                        struct conf_errors *errors) {
    if (read_last_file_of_single_host(daemon, last) &&
        conf_would_lose_all_limits(last->conf, daemon->conf)) {
        config_error_add(errors, daemon->config_path, CONF_LOSES_LIMITS);
    }
}

/* Open the segment of a single host, which workers create, too.
 * @param last_good  the limits for a new segment; NULL: those of the file */
static int open_single_host_segment(struct daemon *daemon, const struct conf *last_good,
                                    char *error, size_t error_size) {
    const struct conf *conf = last_good != NULL ? last_good : daemon->conf;

    control_offer_segment_to_programs(daemon->control, conf);
    daemon->serving = true;
    if (control_open_single_host(daemon->control, daemon->config_path, last_good, error,
                                 error_size) != SLOTSHARE_OK) {
        return -1;
    }
    control_claim_segment(daemon->control, conf);
    return 0;
}

/* The same with the last good limits, because the file is refused. A worker that has started before
 * the bridge has created the segment from that file. Limits that were loaded since then stay. */
static int open_segment_despite_refused_file(struct daemon *daemon, struct config_version *last,
                                             char *error, size_t error_size) {
    daemon_keep_last_good_config(daemon, strndup(last->text, last->size));
    if (open_single_host_segment(daemon, last->conf, error, error_size) != 0) {
        return -1;
    }

    if (control_rules_generation(daemon->control) == CONTROL_FIRST_RULES &&
        control_restore_config(daemon->control, &last->conf, error, error_size) != SLOTSHARE_OK) {
        return -1;
    }
    return 0;
}

int daemon_restore_single_host(struct daemon *daemon, char *error, size_t error_size) {
    struct config_version last = {0};
    struct conf_errors refusal = {0};
    int result;

    check_file_against_last_one(daemon, &last, &refusal);
    if (refusal.count > 0) {
        daemon_warn_file_refused(daemon, &refusal);
        result = open_segment_despite_refused_file(daemon, &last, error, error_size);
    } else {
        const struct conf *last_good = daemon->last_good.restored ? daemon->conf : NULL;
        result = open_single_host_segment(daemon, last_good, error, error_size);
    }
    if (result == 0) {
        daemon_pauses_restore(daemon, last.conf);
        daemon_users_restore_single_host(daemon);
    }

    conf_errors_free(&refusal);
    config_version_free(&last);
    return result;
}
