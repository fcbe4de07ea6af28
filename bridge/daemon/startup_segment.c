/* SPDX-License-Identifier: MIT */
/*
 * Open the segment, and create the protocol core with the shares that the segment holds. A new node
 * starts a core without a segment, and another one after its first commit.
 *
 * The segment outlives the bridge. A bridge that is restarted finds in it the shares, the
 * protocol's persistent state and perhaps a pending configuration of its predecessor, and continues
 * with them. daemon->serving is true from the moment when this bridge takes charge of the segment.
 *
 *     case                        calls of startup.c, startup_defaults.c and loop.c
 *     a member starts             daemon_open_segment(); opening the network;
 *                                 daemon_start_serving_segment()
 *     nothing is committed yet    daemon_start_as_new_member(), again if its defaults change
 *     ... then its first commit   daemon_open_segment_and_core()
 *     committed, but the segment  daemon_open_segment_and_core()
 *     is that of a single host
 *
 * A failure undoes nothing, and may leave daemon->serving true without a core. The bridge must then
 * end. Only daemon_open_segment() may be tried again, after NET_LATER.
 */
#include <errno.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/random.h>

#include "base/macros.h"
#include "bridge/daemon/base/last_good.h"
#include "bridge/daemon/base/members.h"
#include "bridge/daemon/config/lower_limits.h"
#include "bridge/daemon/config/propose.h"
#include "bridge/daemon/driver/commit.h"
#include "bridge/daemon/driver/notes.h"
#include "bridge/daemon/overrides/from_single_host.h"
#include "bridge/daemon/overrides/user_store.h"
#include "bridge/daemon/startup_segment.h"

enum {
    DOORBELL_MS = 1000,   /* the longest wait for the doorbell */
    FIRST_GENERATION = 1, /* persistent.generation of the first bridge of a segment */
};

/* ---- the core ---- */

/* The default timers fit the default session, so a shorter session scales them down. */
static struct core_timers timers_from_config(const struct conf *conf) {
    struct core_timers timers = core_timers_default();
    const uint32_t default_session = timers.session;
    const uint32_t session = MIN(conf->session_ms, default_session);

    timers.heartbeat = timers.heartbeat * session / default_session;
    timers.leader = timers.leader * session / default_session;
    timers.fresh = timers.fresh * session / default_session;

    timers.drain = conf->drain_ms;
    timers.session = conf->session_ms;
    timers.take_over_after = conf->take_over_after_ms;
    return timers;
}

/* Return the random number that identifies the segment. A new node has drawn its own. */
static uint64_t node_incarnation(const struct daemon *daemon) {
    return daemon->serving ? control_incarnation(daemon->control) : daemon->boot;
}

/* Create the core. With a segment, daemon->persistent and the checkpoint must have been loaded. */
static int create_protocol_core(struct daemon *daemon, char *error, size_t error_size) {
    const struct configs *configs = &daemon->configs;

    daemon->timers = timers_from_config(daemon_effective_config(daemon)->conf);

    const uint64_t boot = node_incarnation(daemon);
    struct core_options options = {
        .self = daemon->self,
        .boot = boot,
        .created = daemon->serving ? control_creation_time(daemon->control) : daemon->now,
        .seed = daemon->now ^ boot,
        .keys = daemon->keys_max,
        .timers = daemon->timers,
        .promised = configs->promised_at_start != 0,
        .persistent = daemon->persistent,
        .stores = true,
        .notes = &daemon->notes,
        .lost_state = daemon->checkpoint.unadmitted};

    daemon_notes_load(daemon);
    if (configs->committed.conf != NULL) {
        config_version_membership(&configs->committed, configs->epoch, &options.committed);
    }

    if (configs->pending.conf != NULL) {
        config_version_membership(&configs->pending, configs->promised_at_start, &options.pending);
        options.pending.same_file =
            config_version_same_file(&configs->pending, &configs->committed);
    }

    daemon->core = core_create(&options, daemon->now);
    if (daemon->core == NULL) {
        return text_format_error(
            error, error_size,
            "cannot start the protocol: out of memory, or more than %d members in the old "
            "and the new configuration together",
            CORE_MEMBERS_MAX);
    }

    if (configs->promised_at_start != 0) {
        daemon_lengthen_drain(daemon, configs->pending.conf);
    }

    /* Reset this, or the log would say that the last core's session and coordinator have ended. */
    daemon->shown = (struct shown){0};
    return 0;
}

/* The argument of restore_counter(). */
struct restoring {
    struct daemon *daemon;
    const char *failed_counter; /* a counter that could not be restored; NULL: none */
};

/* Give the core a share that an earlier bridge has left in the segment. @return nonzero: failed */
static int restore_counter(const struct control_counter *counter, void *arg) {
    struct restoring *restoring = arg;
    struct daemon *daemon = restoring->daemon;
    uint32_t key;

    if (counter_ids_find(daemon->keys, daemon->now, counter->name, counter->limit, &key)) {
        core_counter_restore(daemon->core, key, counter->share, counter->grant, counter->in_use,
                             counter->wants);
    } else if (counter->limit < 0) {
        control_forget_grant(daemon->control, counter->index); /* no rule counts it any more */
    } else {
        restoring->failed_counter = counter->name;
    }
    return restoring->failed_counter != NULL;
}

/* Give an empty core what the segment, the notes and the loaded checkpoint hold. */
static int restore_core(struct daemon *daemon, struct restoring *restoring, char *error,
                        size_t error_size) {
    control_each_granted_counter(daemon->control, restore_counter, restoring);
    if (restoring->failed_counter != NULL) {
        return text_format_error(error, error_size,
                                 "cannot restore the share of %s that the segment holds: more than "
                                 "%u contended counters",
                                 restoring->failed_counter, daemon->keys_max);
    }

    daemon_notes_restore_bounds(daemon);
    if (daemon->configs.founded) {
        core_report_long_downtime(daemon->core);
    }

    hand_over_restore_into_core(daemon);
    quota_report_start(daemon);
    return 0;
}

/* Replace the core and its keys, connect to the members, and restore what the segment holds. */
static int start_core(struct daemon *daemon, char *error, size_t error_size) {
    struct restoring restoring = {.daemon = daemon};

    counter_ids_destroy(daemon->keys);
    daemon->keys = NULL;
    core_destroy(daemon->core);
    daemon_read_clock(daemon);
    if (create_protocol_core(daemon, error, error_size) != 0) {
        return -1;
    }

    daemon->keys = counter_ids_create(daemon->keys_max, daemon->serving ? daemon->control : NULL,
                                      daemon->core);
    if (daemon->keys == NULL) {
        return text_format_error(error, error_size, "out of memory");
    }
    if (daemon_sync_member_connections(daemon, error, error_size) != 0) {
        return -1;
    }

    if (!daemon->serving) {
        return 0; /* a new node has nothing to restore */
    }
    return restore_core(daemon, &restoring, error, error_size);
}

/* ---- the segment ---- */

/* The segment's doorbell is not a file descriptor, so this thread waits for it, and wakes the main
 * loop. */
static void *run_doorbell_thread(void *arg) {
    struct daemon *daemon = arg;

    while (!atomic_load_explicit(&daemon->doorbell_stop, memory_order_acquire)) {
        if (control_doorbell_wait(daemon->control, DOORBELL_MS)) {
            (void)eventfd_write(daemon->doorbell_fd, 1); /* readable even if the counter is full */
        }
    }
    return NULL;
}

int daemon_start_doorbell_thread(struct daemon *daemon, char *error, size_t error_size) {
    errno = pthread_create(&daemon->doorbell, NULL, run_doorbell_thread, daemon);
    if (errno != 0) {
        return text_format_error(error, error_size, "cannot start a thread: %s", strerror(errno));
    }

    daemon->doorbell_runs = true;
    return 0;
}

/* End the session, when the segment has had another proposal than this bridge. The members know
 * the shares that the other proposal had lowered, and these may rise again only in a new
 * session. */
static void end_session(struct daemon *daemon) {
    if (daemon_in_session(daemon)) {
        daemon->persistent.session_end = daemon->now;
        control_store_protocol_state(daemon->control, &daemon->persistent);
    }
}

/* Give up the file's proposal, as a reload would, and continue with the committed configuration. */
static void refuse_file(struct daemon *daemon, const char *reason) {
    const struct config_version *committed = &daemon->configs.committed;
    struct conf_errors errors = {0};

    config_error_add(&errors, daemon->config_path, "%s", reason);
    daemon_warn_file_refused(daemon, &errors);
    conf_errors_free(&errors);

    daemon_keep_last_good_config(daemon, strndup(committed->text, committed->file_size));
    config_version_free(&daemon->configs.pending);
}

/* Make the segment's pending configuration the same as this bridge's. A digest of 0 means that
 * there is none. */
static int copy_pending_config_to_segment(struct daemon *daemon, char *error, size_t error_size) {
    const struct config_version *pending = &daemon->configs.pending;
    uint64_t former_digest = control_pending_digest(daemon->control);

    if (former_digest == pending->digest) {
        return 0;
    }

    if (former_digest != 0) {
        end_session(daemon);
    }

    if (pending->conf != NULL &&
        control_publish_pending_config(daemon->control, pending->conf, error, error_size) !=
            SLOTSHARE_OK) {
        if (daemon->configs.promised_at_start != 0) {
            return -1; /* other members rely on it */
        }
        refuse_file(daemon, error);
    }
    if (pending->conf == NULL) {
        control_withdraw_pending_config(daemon->control);
    }

    if (former_digest != 0) {
        control_restore_caps(daemon->control);
    }
    return 0;
}

int daemon_open_segment(struct daemon *daemon, char *error, size_t error_size) {
    const struct configs *configs = &daemon->configs;

    daemon_users_restore_member(daemon);
    const int result = control_open_member_segment(daemon->control, configs->committed.conf,
                                                   configs->pending.conf, error, error_size);

    if (result != SLOTSHARE_OK) {
        return result == SLOTSHARE_EBUSY ? NET_LATER : -1;
    }

    struct core_timers timers = timers_from_config(configs->committed.conf);
    control_set_reserve_recovery_ms(daemon->control, core_reserve_recovery_ms(&timers));

    struct core_persistent persistent;
    control_load_protocol_state(daemon->control, &persistent);
    const bool is_new_segment = persistent.generation == FIRST_GENERATION;
    if (is_new_segment) {
        daemon_close_scheduled_limits(daemon);
    }
    return 0;
}

/* Take charge of the segment, and load the protocol's state from it. */
static void take_charge_of_segment(struct daemon *daemon) {
    daemon->serving = true;
    daemon->due.ceiling = true;
    control_set_wait_reason(daemon->control, NULL);
    daemon_read_clock(daemon);
    control_load_protocol_state(daemon->control, &daemon->persistent);
}

/* Give the segment this bridge's committed and pending configurations. */
static int copy_configs_to_segment(struct daemon *daemon, char *error, size_t error_size) {
    if (control_pending_digest(daemon->control) == 0 &&
        control_replace_equivalent_config(daemon->control, daemon->configs.committed.conf, error,
                                          error_size) != SLOTSHARE_OK) {
        return -1;
    }
    if (copy_pending_config_to_segment(daemon, error, error_size) != 0) {
        return -1;
    }
    return 0;
}

int daemon_start_serving_segment(struct daemon *daemon, char *error, size_t error_size) {
    /* This loads daemon->persistent, which the next three steps read. */
    take_charge_of_segment(daemon);

    /* This may end the session in daemon->persistent, so it comes before the core gets a copy. */
    if (copy_configs_to_segment(daemon, error, error_size) != 0) {
        return -1;
    }

    /* The core learns from the checkpoint whether the state was lost, and what was inherited. */
    if (checkpoint_load(daemon, /* nothing_was_sent = */ false, error, error_size) != 0) {
        return -1;
    }
    if (start_core(daemon, error, error_size) != 0) {
        return -1;
    }
    return daemon_start_doorbell_thread(daemon, error, error_size);
}

/* Open and serve the segment. If it was that of a single host, convert it first, and keep its
 * overrides and its drain. They pass through *single_host_changes, which the caller frees. */
static int convert_and_serve_segment(struct daemon *daemon,
                                     struct conf_changes *single_host_changes, char *error,
                                     size_t error_size) {
    if (control_convert_to_member(daemon->control, daemon->configs.committed.conf,
                                  single_host_changes, error, error_size) != SLOTSHARE_OK) {
        return -1;
    }
    if (daemon_open_segment(daemon, error, error_size) != 0) {
        return -1;
    }
    if (daemon_start_serving_segment(daemon, error, error_size) != 0) {
        return -1;
    }

    daemon_keep_single_host_changes(daemon, single_host_changes,
                                    "made when this was a single host");
    return 0;
}

int daemon_open_segment_and_core(struct daemon *daemon, char *error, size_t error_size) {
    struct conf_changes single_host_changes;
    const int result = convert_and_serve_segment(daemon, &single_host_changes, error, error_size);

    conf_changes_free(&single_host_changes);
    return result;
}

int daemon_start_as_new_member(struct daemon *daemon, char *error, size_t error_size) {
    if (control_segment_exists(daemon->control) &&
        !control_is_single_host_segment(daemon->control)) {
        return text_format_error(
            error, error_size,
            "%s: there is a segment, but %s, with the committed configuration, is "
            "missing. Restore that file; or end the processes that use the segment "
            "(shmstat lists them) and remove it: the host then joins as a new one",
            control_segment_path(daemon->control), state_path(daemon->state, STATE_COMMITTED));
    }

    if (getrandom(&daemon->boot, sizeof daemon->boot, 0) < 0) {
        return text_format_error(error, error_size, "cannot get random numbers: %s",
                                 strerror(errno));
    }

    daemon->persistent.generation = FIRST_GENERATION;
    return start_core(daemon, error, error_size);
}
