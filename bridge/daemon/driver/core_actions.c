/* SPDX-License-Identifier: MIT */
/*
 * Connect the protocol core, which does no I/O, to the outside. This file performs the actions that
 * the core returns, such as setting a share in the segment or sending a message, and reports to the
 * core how many slots the workers use and want.
 *
 * The core knows a counter by its *key* (base/counter_ids.h), and the segment by its *index*.
 * Usually the core gets readings of single counters. With CORE_SCAN it requests a *scan*: a reading
 * of every counter whose usage is above its reserve, which is the part of a limit that this host
 * may use without a session.
 */
#include <string.h>

#include "bridge/daemon/base/config_diff.h"
#include "bridge/daemon/base/members.h"
#include "bridge/daemon/driver/commit.h"
#include "bridge/daemon/driver/core_actions.h"
#include "bridge/daemon/driver/notes.h"
#include "bridge/daemon/driver/throttle_ceiling.h"

enum { FREQUENT_LOG_MS = 1000 }; /* minimum interval of log lines about frequent events */

/* ---- stated quotas ----
 *
 * An operator can state how much of a quota was really used (quota/stated_usage.h). While such a
 * statement is carried out, a part of the usage of its counter can be hidden from the core. */

static int32_t subtract_usage_hidden_from_core(const struct daemon *daemon, uint32_t key,
                                               int32_t count) {
    const struct statement *statement = &daemon->stated.statement;
    const int32_t hidden = statement->key == key ? statement->hidden : 0;
    return count > hidden ? count - hidden : 0;
}

static bool was_stated_in_this_term(const struct daemon *daemon, uint32_t key) {
    const char *name = counter_ids_name(daemon->keys, key);

    return stated_usage_find(&daemon->stated, name, daemon->persistent.term.number, daemon->now) !=
           NULL;
}

/* Pass a counter's throttled limit to the core; a negative one means that it is not throttled. The
 * coordinator keeps the account of a stated quota as it does under a throttle, so such a quota gets
 * a throttle that lowers nothing. */
static void pass_throttle_to_core(struct daemon *daemon, uint32_t key, int32_t throttled_limit) {
    int32_t limit = throttled_limit;

    if (throttled_limit < 0 && core_is_coordinator(daemon->core, daemon->now) &&
        was_stated_in_this_term(daemon, key)) {
        limit = CONF_LIMIT_MAX;
    }
    core_counter_set_throttle(daemon->core, daemon->now, key, limit);
}

/* ---- actions: the segment ---- */

enum { NOT_IN_SEGMENT = 0 };

static struct counter_text name_for_log(const struct daemon *daemon, uint32_t key) {
    const char *name = counter_ids_name(daemon->keys, key);
    return control_as_written(daemon->control, name != NULL ? name : "");
}

/* result: the negative error of control_share_set(), or NOT_IN_SEGMENT */
static void log_share_failure(struct daemon *daemon, uint32_t key, int32_t result) {
    if (log_rate_try_take_line(&daemon->share_rate, daemon->now, COMPLAIN_MS)) {
        log_event(daemon->log, LOG_LEVEL_ERROR, "share_not_set", "counter",
                  name_for_log(daemon, key).text, "reason",
                  result == NOT_IN_SEGMENT
                      ? "the table of counters is full, or no limit has this counter"
                      : slotshare_strerror(result),
                  "suppressed", log_format_uint(daemon->share_rate.omitted_before).text, NULL);
    }
}

/* Perform CORE_SET_SHARE. A share that could not be set is not confirmed to the core, so that
 * the coordinator keeps counting the old one.
 * @param assumed  usage of a rate limit to count although it may not have been sent */
static void write_share_to_segment(struct daemon *daemon, uint32_t key, int32_t share,
                                   uint64_t grant, int32_t assumed) {
    uint32_t index;

    if (!counter_ids_segment_index(daemon->keys, key, &index)) {
        log_share_failure(daemon, key, NOT_IN_SEGMENT);
        return;
    }

    daemon_update_ceiling_for_new_share(daemon, index, share);
    if (assumed > 0) {
        control_rate_assume_usage(daemon->control, index, (uint32_t)assumed);
    }

    int32_t in_use = control_share_set(daemon->control, index, share, grant);
    if (in_use < 0) {
        log_share_failure(daemon, key, in_use);
        return;
    }

    log_event(daemon->log, LOG_LEVEL_DEBUG, "share_set", "counter", name_for_log(daemon, key).text,
              "share", log_format_int(share).text, "in_use", log_format_int(in_use).text, "grant",
              log_format_uint(grant).text, NULL);

    /* Without the throttle, the core would hide what an observed counter has above its share. */
    pass_throttle_to_core(daemon, key, control_counter_throttled_limit(daemon->control, index));
    core_share_applied(daemon->core, daemon->now, key, grant,
                       subtract_usage_hidden_from_core(daemon, key, in_use));
}

static void pass_counter_usage_to_core(struct daemon *daemon, uint32_t key,
                                       const struct control_counter *counter) {
    pass_throttle_to_core(daemon, key, counter->lowered);
    core_counter_set_priority_demand(daemon->core, key,
                                     subtract_usage_hidden_from_core(daemon, key, counter->first));
    core_counter_update(daemon->core, daemon->now, key,
                        subtract_usage_hidden_from_core(daemon, key, counter->in_use),
                        subtract_usage_hidden_from_core(daemon, key, counter->wants));
}

bool daemon_read_counter(struct daemon *daemon, uint32_t key) {
    uint32_t index;
    struct control_counter counter = {0};

    /* A counter that this host never counts is not in use. */
    if (counter_ids_segment_index(daemon->keys, key, &index) &&
        control_counter_read(daemon->control, index, &counter) != SLOTSHARE_OK) {
        return false;
    }

    pass_counter_usage_to_core(daemon, key, &counter);
    return true;
}

/* ---- actions: the log ---- */

static void warn_of_limit_mismatch(struct daemon *daemon, uint64_t member_hash, uint32_t key,
                                   int32_t their_limit) {
    const char *name = counter_ids_name(daemon->keys, key);
    const struct ruleset rules = control_rules(daemon->control);
    struct ruleset_match match;
    char where[500] = "not set";
    char option[600];

    if (!log_rate_try_take_line(&daemon->warn_rate, daemon->now, FREQUENT_LOG_MS)) {
        return;
    }

    const bool known =
        name != NULL && ruleset_resolve_counter(&rules, name, &match) == SLOTSHARE_OK;
    if (known && match.line != 0) {
        ruleset_format_file_and_line(&rules, match.line, where, sizeof where);
    }
    (void)snprintf(option, sizeof option, "cluster_max_outbound_connections, %s", where);
    log_event(daemon->log, LOG_LEVEL_WARNING, "limits_differ", "member",
              daemon_member_name(daemon, member_hash), "counter",
              known ? control_as_written(daemon->control, name).text : name, "option_here",
              known ? option : NULL, "limit_here", known ? log_format_int(match.limit).text : NULL,
              "limit_there", log_format_int(their_limit).text, "reason",
              "the files of the members differ; the lowest limit of all counts", "suppressed",
              log_format_uint(daemon->warn_rate.omitted_before).text, NULL);
}

static void log_refusal_by_core(struct daemon *daemon) {
    const struct core_refusal refusal = core_take_refusal_for_log(daemon->core);

    if (refusal.what != NULL && daemon->log->level == LOG_LEVEL_DEBUG) {
        log_event(daemon->log, LOG_LEVEL_DEBUG, "refused", "what", refusal.what, "member",
                  daemon_member_name(daemon, refusal.member), "reason", refusal.reason, "rule",
                  log_format_int(refusal.rule).text, NULL);
    }
}

/* Workers are refused very often, so log one counter per second. */
static void log_refused_slot(struct daemon *daemon, const struct control_counter *counter) {
    struct slotshare_explanation why;

    if (daemon->log->level != LOG_LEVEL_DEBUG || counter->wants <= counter->in_use) {
        return;
    }
    if (!log_rate_try_take_line(&daemon->slot_rate, daemon->now, FREQUENT_LOG_MS)) {
        return;
    }

    const struct counter_text name = control_as_written(daemon->control, counter->name);
    if (slotshare_explain_counter(daemon->own.handle, name.text, &why) == SLOTSHARE_OK &&
        !why.would_admit) {
        log_event(daemon->log, LOG_LEVEL_DEBUG, "refused", "what", "slot", "counter", name.text,
                  "reason", why.reason, NULL);
    }
}

/* ---- perform actions ---- */

static void perform_core_action(struct daemon *daemon, const struct core_action *action) {
    uint32_t index;

    switch (action->type) {
    case CORE_STORE_PERSISTENT:
        daemon->persistent = action->persistent;
        if (daemon->serving) {
            control_store_protocol_state(daemon->control, &daemon->persistent);
        }
        break;
    case CORE_STORE_NOTES:
        daemon_notes_store(daemon);
        break;
    case CORE_INHERIT_FROM_DEAD:
        daemon->hand_over.from_dead = FROM_DEAD_DUE;
        daemon->hand_over.from_dead_age_ms = action->age_ms;
        break;
    case CORE_SET_SHARE:
        write_share_to_segment(daemon, action->share.key, action->share.share, action->share.grant,
                               action->share.assumed);
        break;
    case CORE_DROP_RECORD:
        if (counter_ids_segment_index(daemon->keys, action->share.key, &index)) {
            daemon_update_ceiling_for_new_share(daemon, index, BASE_SHARE_AGAIN);
            control_forget_grant(daemon->control, index);
        }
        break;
    case CORE_READ:
        (void)daemon_read_counter(daemon, action->share.key);
        break;
    case CORE_SCAN:
        daemon->due.scan = true;
        break;
    case CORE_PROMISE:
        daemon_promise_config(daemon, action->commit.epoch, action->commit.digest);
        break;
    case CORE_COMMIT:
        daemon_commit_config(daemon, action->commit.epoch, action->commit.digest,
                             action->commit.member);
        break;
    case CORE_FOREIGN_CONFIG:
        daemon_on_commit_of_unknown_config(daemon, action->config.member, action->config.epoch,
                                           action->config.digest);
        break;
    case CORE_WARN_FILE:
        daemon_on_config_mismatch(daemon, action->config.member, action->config.epoch,
                                  action->config.digest);
        break;
    case CORE_SEND_HEARTBEAT:
        daemon_broadcast_to_members(
            daemon,
            &(struct wire_message){.kind = WIRE_HEARTBEAT, .heartbeat = *action->heartbeat});
        break;
    case CORE_SEND_ALLOCATION:
        daemon_broadcast_to_members(
            daemon, &(struct wire_message){.kind = WIRE_DEAL, .allocation = *action->allocation});
        break;
    case CORE_SEND_VOTE_REQUEST:
        daemon_broadcast_to_members(daemon,
                                    &(struct wire_message){.kind = WIRE_VOTE_REQUEST,
                                                           .vote_request = action->vote_request});
        break;
    case CORE_SEND_VOTE:
        daemon_broadcast_to_members(
            daemon, &(struct wire_message){.kind = WIRE_VOTE, .vote = action->vote});
        break;
    case CORE_WARN_LIMIT:
        warn_of_limit_mismatch(daemon, action->warn.member, action->warn.key, action->warn.limit);
        break;
    }
}

static void drain_core_actions(struct daemon *daemon) {
    while (!daemon->broken) {
        const struct core_action *action = core_next_action(daemon->core);
        if (action == NULL) {
            return;
        }
        perform_core_action(daemon, action);
    }
}

/* ---- readings of the segment ---- */

/* The value of daemon->scan_next after the last rate limit. */
#define SCAN_FINISHED UINT32_MAX

static void report_key_table_full(struct daemon *daemon, const char *name) {
    daemon->keys_full_at = daemon->now;
    if (log_rate_try_take_line(&daemon->keys_rate, daemon->now, COMPLAIN_MS)) {
        log_event(daemon->log, LOG_LEVEL_ERROR, "counter_not_followed", "counter",
                  control_as_written(daemon->control, name).text, "reason",
                  "more contended counters than the bridge has room for", "room",
                  log_format_uint(daemon->keys_max).text, "suppressed",
                  log_format_uint(daemon->keys_rate.omitted_before).text, NULL);
    }
}

bool daemon_pass_counter_to_core(struct daemon *daemon, const struct control_counter *counter) {
    uint32_t key;

    /* A counter without a limit, a throttle or a record has no shares. */
    if (counter->limit < 0 && counter->lowered < 0 && !counter->record) {
        return true;
    }

    log_refused_slot(daemon, counter);
    if (quota_list_refuses_new_key(daemon, counter) ||
        !counter_ids_find(daemon->keys, daemon->now, counter->name, counter->limit, &key)) {
        report_key_table_full(daemon, counter->name);
        return false;
    }

    pass_counter_usage_to_core(daemon, key, counter);
    return true;
}

int daemon_update_counter(const struct control_counter *counter, void *arg) {
    (void)daemon_pass_counter_to_core(arg, counter);
    return 0;
}

/* The visitor of a scan. A counter that gets no key makes the scan incomplete. */
static int pass_scanned_counter(const struct control_counter *counter, void *arg) {
    struct daemon *daemon = arg;

    if (quota_list_take_or_omit(&daemon->scan_list, daemon, counter) &&
        !daemon_pass_counter_to_core(daemon, counter)) {
        daemon->scan_is_complete = false;
    }
    return 0;
}

void daemon_continue_counter_scan(struct daemon *daemon) {
    if (daemon->serving) {
        daemon->scan_next = control_each_rate_limit_over_reserve(daemon->control, daemon->scan_next,
                                                                 pass_scanned_counter, daemon);
    } else {
        daemon->scan_next = SCAN_FINISHED; /* without a segment, there is nothing to scan */
    }

    daemon->due.scanning = daemon->scan_next != SCAN_FINISHED;
    if (!daemon->due.scanning) {
        core_scan_done(daemon->core, daemon->now, daemon->scan_is_complete,
                       quota_list_omissions_for_join(&daemon->scan_list));
    }
    drain_core_actions(daemon);
}

/* Pass all counters above their reserve to the core. Many rate limits take several iterations of
 * the main loop. That is safe, because the core accepts only a scan that no session has overlapped,
 * and without a session no counter rises above its reserve. */
static void scan_counters_above_reserve(struct daemon *daemon) {
    daemon->due.scan = false;
    core_scan_begin(daemon->core, daemon->now);
    drain_core_actions(daemon);

    daemon->scan_is_complete = true;
    daemon->scan_next = 0;
    daemon->scan_list = (struct quota_list){.omits = CORE_OMITS_NOTHING};
    if (daemon->serving) {
        control_each_counter_over_reserve(daemon->control, pass_scanned_counter, daemon);
    }
    daemon_continue_counter_scan(daemon);
}

void daemon_perform_actions(struct daemon *daemon) {
    log_refusal_by_core(daemon);
    drain_core_actions(daemon);

    /* Scan once per event. The core requests an incomplete scan again at its own pace. */
    if (daemon->due.scan) {
        scan_counters_above_reserve(daemon);
    }
}
