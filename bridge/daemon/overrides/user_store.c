/* SPDX-License-Identifier: MIT */
/*
 * Store the text of ruleset_user_numbers() in the state file NAME.users, which exists only while
 * that is not empty. Without it, a limit would miss a user whose directory is silent during the
 * boot, and a pause would release the queued mail of a deleted user.
 */
#include "bridge/daemon/overrides/user_store.h"

#include <stdlib.h>
#include <string.h>

#include "conf/base/hash.h"
#include "conf/parse/deleted_users.h"

enum {
    FORMAT_VERSION = 1, /* the file's epoch */
    RETRY_MS = 60000,   /* after a write has failed */
};

static void log_failure(struct daemon *daemon, const char *error) {
    log_event(daemon->log, LOG_LEVEL_WARNING, "user_numbers_not_kept", "reason", error, NULL);
}

void daemon_users_store(struct daemon *daemon) {
    struct user_store *store = &daemon->users;
    char error[PROBLEM_PART_MAX];
    const bool must_retry = store->retry_at != 0 && daemon->now >= store->retry_at;
    if (control_rules_generation(daemon->control) == store->generation && !must_retry) {
        return;
    }

    store->generation = control_rules_generation(daemon->control);
    store->retry_at = daemon->now + RETRY_MS;
    const struct ruleset rules = control_rules(daemon->control);
    char *text = ruleset_user_numbers(&rules);
    if (text == NULL) {
        return;
    }

    const uint64_t hash = hash_name(text, strlen(text));
    int result = 0;
    if (*text != '\0' && hash != store->hash) {
        result = state_store(daemon->state, STATE_USERS, FORMAT_VERSION, STATE_NUMBER_UNUSED, text,
                             strlen(text), error, sizeof error);
    } else if (*text == '\0' && store->hash != 0) {
        result = state_remove_file(daemon->state, STATE_USERS, error, sizeof error);
    }

    if (result == 0) {
        store->hash = *text != '\0' ? hash : 0;
        store->retry_at = 0;
    } else {
        log_failure(daemon, error);
    }
    free(text);
}

/* @return free() it; NULL: there are none */
static char *load_numbers(struct daemon *daemon) {
    struct state_saved saved;
    char error[PROBLEM_PART_MAX];
    char *text = NULL;

    const int result = state_load(daemon->state, STATE_USERS, &saved, error, sizeof error);
    if (result == STATE_LOAD_OK && saved.epoch == FORMAT_VERSION) {
        text = strndup(saved.text, saved.size);
        daemon->users.hash = hash_name(saved.text, saved.size);
    } else if (result == STATE_LOAD_FAILED) {
        log_failure(daemon, error);
    }
    free(saved.whole);
    return text;
}

void daemon_users_restore_member(struct daemon *daemon) {
    struct conf *pending = daemon->configs.pending.conf;
    char *numbers = load_numbers(daemon);

    if (numbers != NULL && (!conf_keep_deleted_users(daemon->configs.committed.conf, numbers) ||
                            (pending != NULL && !conf_keep_deleted_users(pending, numbers)))) {
        log_failure(daemon, "out of memory");
    }
    free(numbers);
}

void daemon_users_restore_single_host(struct daemon *daemon) {
    char error[PROBLEM_PART_MAX];
    char *numbers = load_numbers(daemon);

    if (numbers != NULL && control_restore_user_numbers(daemon->control, numbers, error,
                                                        sizeof error) != SLOTSHARE_OK) {
        log_failure(daemon, error);
    }
    free(numbers);
}
