/* SPDX-License-Identifier: MIT */
/*
 * Dispatch the requests that the command `slotshare` sends to the admin socket of the bridge.
 *
 * A request and its reply are JSON objects. The table `commands` at the end has a function for each
 * request, which adds its fields to the reply. To refuse a request, it calls
 * admin_add_error_to_reply(). The larger answers have files of their own, and requests that change
 * overrides, drains or members are carried out in overrides/.
 *
 * A *pushed* file is a configuration that another member has sent with `reload --all`, and that
 * this node uses in place of its own (config/push.h).
 */
#include <stdlib.h>
#include <string.h>

#include "base/macros.h"
#include "bridge/daemon/admin/commands.h"
#include "bridge/daemon/admin/files_query.h"
#include "bridge/daemon/admin/quota_view.h"
#include "bridge/daemon/admin/reply.h"
#include "bridge/daemon/admin/senders_view.h"
#include "bridge/daemon/audit/write.h"
#include "bridge/daemon/base/members.h"
#include "bridge/daemon/config/follow.h"
#include "bridge/daemon/config/propose.h"
#include "bridge/daemon/config/push.h"
#include "bridge/daemon/config/reload.h"
#include "bridge/daemon/driver/core_actions.h"
#include "bridge/daemon/driver/override_list.h"
#include "bridge/daemon/overrides/operator_requests.h"
#include "bridge/daemon/overrides/pause_store.h"
#include "bridge/daemon/status/publish.h"
#include "shm/monitor/bridge_reply.h"

/* Add the absolute path of the configuration file. With `pushed`, also add that of the pushed
 * file. */
static void add_config_paths(const struct daemon *daemon, bool pushed, json_t *reply) {
    char *path = realpath(daemon->config_path, NULL);

    set_field(reply, "file", text_to_json_string(path != NULL ? path : daemon->config_path));
    set_field(reply, "adopted",
              pushed ? text_to_json_string(state_path(daemon->state, STATE_PUSHED)) : NULL);
    free(path);
}

/* If the local file would undo changes of a pushed one, list them in the reply. Refuse to send such
 * a file to all members, unless the request says "force".
 * @param request  NULL: only list them
 * @return false: refused */
static bool check_for_reverted_changes(struct daemon *daemon, const json_t *request,
                                       json_t *reply) {
    char reverts[1000];

    if (!daemon_describe_reverted_changes(daemon, reverts, sizeof reverts)) {
        return true;
    }

    set_field(reply, "reverts", text_to_json_string(reverts));
    if (!field_is_true(request, "all") || field_is_true(request, "force")) {
        return true;
    }

    admin_add_error_to_reply(reply,
                             "%s: is outdated, and would undo what another member has sent: %s",
                             daemon->config_path, reverts);
    admin_add_error_to_reply(
        reply, "Make these changes in the file, too. To send it as it is, add --force.");
    return false;
}

static void answer_status(struct daemon *daemon, const json_t *request, json_t *reply) {
    add_config_paths(daemon, daemon->push.used, reply);
    if (field_is_true(request, "reverts")) { /* only on request, because it parses three files */
        (void)check_for_reverted_changes(daemon, /* request = */ NULL, reply);
    }
    admin_add_status(daemon, reply);
}

/* ---- reload, reload-dry-run, change, member-dead ---- */

/* Answer with the result of a reload or a change. Frees the errors of *outcome. */
static void add_reload_outcome(const struct daemon *daemon, struct reload_outcome *outcome,
                               json_t *reply) {
    static const char *const certificates[] = {[NET_RENEWAL_NONE] = "none",
                                               [NET_RENEWAL_SAME] = "the same",
                                               [NET_RENEWAL_NEW] = "new",
                                               [NET_RENEWAL_BAD] = "refused"};

    set_field(reply, "result", json_string(daemon_reload_result_name(outcome->result)));
    add_config_paths(daemon, outcome->pushed, reply);
    set_field(reply, "digest", hex_json(outcome->digest));
    set_field(reply, "changes", text_to_json_string(outcome->difference));
    set_field(reply, "differences", json_integer(outcome->differences));
    set_field(reply, "epoch", json_integer((json_int_t)daemon->configs.epoch));
    set_field(reply, "certificates", json_string(certificates[outcome->certificates]));
    set_field(reply, "certificates_error", text_to_json_string(outcome->certificates_error));
    for (size_t i = 0; i < outcome->errors.count; i++) {
        admin_add_error_to_reply(reply, "%s", outcome->errors.line[i]);
    }
    conf_errors_free(&outcome->errors);
}

static struct conf_note note_of_request(const json_t *request) {
    struct conf_note note;
    conf_set_user_and_reason(&note, field_text(request, "user"), field_text(request, "reason"));
    return note;
}

/* Answer with the settings of the file that this bridge cannot take over while it runs. */
static void answer_restart_needed(struct daemon *daemon, const json_t *request, json_t *reply) {
    struct config_version file;
    char settings[128];

    (void)request;
    if (config_version_read(&file, daemon->config_path, NULL) == 0 &&
        conf_list_changes_needing_restart(daemon->conf, file.conf, settings, sizeof settings)) {
        set_field(reply, "settings", text_to_json_string(settings));
    }
    config_version_free(&file);
}

/* Read what an operator asks of a reload, and let its warnings go into the reply. */
static struct reload_request read_reload_request(const json_t *request, json_t *reply) {
    set_field(reply, "warnings", json_array());
    return (struct reload_request){.warnings = json_object_get(reply, "warnings"),
                                   .asked = true,
                                   .no_limits = field_is_true(request, "no_limits"),
                                   .own = field_is_true(request, "all")};
}

static void answer_reload(struct daemon *daemon, const json_t *request, json_t *reply) {
    struct reload_outcome outcome;
    const bool to_all_members = field_is_true(request, "all");

    if (!check_for_reverted_changes(daemon, request, reply)) {
        return;
    }

    daemon_reload(daemon, read_reload_request(request, reply), &outcome);

    if (outcome.result != RELOAD_REFUSED) {
        const struct conf_note note = note_of_request(request);
        daemon_audit_config_file_changes(daemon, &note, to_all_members ? "reload --all" : "");
    }
    if (to_all_members && outcome.result != RELOAD_REFUSED) {
        daemon_push_begin(daemon);
    }
    add_reload_outcome(daemon, &outcome, reply);
}

static void answer_reload_dry_run(struct daemon *daemon, const json_t *request, json_t *reply) {
    struct reload_outcome outcome;

    if (!check_for_reverted_changes(daemon, request, reply)) {
        return;
    }

    daemon_reload_dry_run(daemon, read_reload_request(request, reply), &outcome);
    add_reload_outcome(daemon, &outcome, reply);
    (void)json_object_del(reply, "result"); /* nothing was loaded */
}

/* Change overrides, drains or members: see daemon_apply_operator_changes(). */
static void answer_change_request(struct daemon *daemon, const json_t *request, json_t *reply) {
    struct reload_outcome outcome;

    if (daemon_apply_operator_changes(daemon, request, reply, &outcome)) {
        add_reload_outcome(daemon, &outcome, reply);
    }
}

/* An operator vouches that a member is dead: {"member": NAME}. */
static void answer_member_dead(struct daemon *daemon, const json_t *request, json_t *reply) {
    const char *name = json_string_value(json_object_get(request, "member"));
    const size_t length = name != NULL ? strlen(name) : 0;
    const bool is_valid_name = length > 0 && length <= SLOTSHARE_BINDING_MAX;

    if (is_valid_name && daemon_member(daemon, name_hash(name, length)) == NULL) {
        return; /* the others have removed it already */
    }
    if (name != NULL && daemon_declare_dead(daemon, name_hash_text(name))) {
        log_event(daemon->log, LOG_LEVEL_WARNING, "vouched_dead", "member", name, NULL);
        set_field(reply, "member", text_to_json_string(name));
        daemon_perform_actions(daemon);
        return;
    }

    admin_add_error_to_reply(
        reply,
        "%.200s: this is no other member, or it is alive: its last message came within the last "
        "seconds",
        name != NULL ? name : "(none)");
}

/* ---- all commands ---- */

/* The latest log events: {"after": NUMBER}. */
static void answer_events(struct daemon *daemon, const json_t *request, json_t *reply) {
    const int64_t after = field_number(request, "after");
    set_field(reply, "events",
              event_ring_json(daemon->log->events, after > 0 ? (uint64_t)after : 0));
}

/* What the limits did in the last hours: {"hours": N, "counter": NAME, optional}. */
static void answer_history(struct daemon *daemon, const json_t *request, json_t *reply) {
    const int64_t hours = field_number(request, "hours");
    json_t *found = NULL;

    if (hours >= 1 && hours <= HISTORY_HOURS) {
        found = history_json(daemon->history, (unsigned)hours, field_text(request, "counter"));
    }

    if (json_object_update_new(reply, found) != 0) {
        admin_add_error_to_reply(
            reply, "the history is not known: out of memory, or a wrong number of hours");
    }
}

/* Who changed what: {"since": SECONDS, "find": TEXT}, both optional. */
static void answer_audit_log_query(struct daemon *daemon, const json_t *request, json_t *reply) {
    json_t *changes =
        daemon_audit_query(daemon, field_number(request, "since"), field_text(request, "find"));

    if (json_object_update_new(reply, changes) != 0) {
        admin_add_error_to_reply(reply, "the changes are not known: out of memory");
    }
}

/* Name the user of a command that has changed the segment directly, for the audit log: {"kind",
 * "of", "user", "reason"}, as in struct attribution. The reply comes after the change is on the
 * disk. */
static void answer_sign(struct daemon *daemon, const json_t *request, json_t *reply) {
    (void)reply;
    daemon_pauses_store(daemon);
    daemon_audit_record_change_author(daemon,
                                      &(struct attribution){.kind = field_text(request, "kind"),
                                                            .of = field_text(request, "of"),
                                                            .note = note_of_request(request)});

    /* A refusal of the file must not outlast the command that has loaded it. */
    if (field_equals(request, "kind", "file")) {
        daemon->follow.next = daemon->now;
        daemon_reload_if_file_changed(daemon);
    }
}

static const struct {
    const char *name;
    void (*answer)(struct daemon *daemon, const json_t *request, json_t *reply);
    bool on_single_host; /* false: only in a cluster */
} commands[] = {
    {"status", answer_status, .on_single_host = false},
    {"reload", answer_reload, .on_single_host = false},
    {"reload-dry-run", answer_reload_dry_run, .on_single_host = false},
    {"change", answer_change_request, .on_single_host = false},
    {"member-dead", answer_member_dead, .on_single_host = false},
    {"nodes", admin_answer_nodes, .on_single_host = true},
    {"pauses", admin_answer_pauses, .on_single_host = true},
    {"quotas", admin_answer_quotas, .on_single_host = true},
    {"senders", admin_answer_senders, .on_single_host = true},
    {"set-used", stated_usage_answer_begin, .on_single_host = true},
    {"set-used-result", stated_usage_answer_result, .on_single_host = true},
    {"from", admin_answer_node_counters, .on_single_host = false},
    {"files", admin_answer_files, .on_single_host = false},
    {"events", answer_events, .on_single_host = true},
    {"history", answer_history, .on_single_host = true},
    {"changes", answer_audit_log_query, .on_single_host = true},
    {"sign", answer_sign, .on_single_host = true},
    {"restart-needed", answer_restart_needed, .on_single_host = true},
};

/* Return the index of a command; ARRAY_SIZE(commands): there is no such command. */
static size_t find_command(const char *name) {
    size_t i = 0;

    while (i < ARRAY_SIZE(commands) && strcmp(commands[i].name, name) != 0) {
        i++;
    }
    return i;
}

/* Answer only one request in each call, so that the members are served in between. */
void daemon_answer_admin_command(struct daemon *daemon) {
    json_t *request;
    const char *name;

    daemon_read_clock(daemon);
    if (!admin_receive(daemon->admin, &request, &name)) {
        return;
    }

    json_t *reply = json_object();
    const size_t command = find_command(name);
    if (command == ARRAY_SIZE(commands)) {
        admin_add_error_to_reply(reply,
                                 "no such command: use the slotshare program of this version");
    } else if (!commands[command].on_single_host && !daemon->conf->clustered) {
        admin_add_error_to_reply(
            reply, "%s: this is for clusters, and this bridge is of a single host", name);
    } else {
        commands[command].answer(daemon, request, reply);
    }

    status_publish(daemon); /* so that the next command shows what this one has changed */
    admin_reply(daemon->admin, reply);
    json_decref(request);
}
