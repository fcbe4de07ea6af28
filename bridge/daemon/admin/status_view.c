/* SPDX-License-Identifier: MIT */
/*
 * The reply to the admin command "status" in a cluster: the state of this bridge, of its members,
 * and of the runtime changes (overrides and drains).
 *
 * It describes up to three configurations, each by a digest. The *committed* one is in force, and
 * its number is the *epoch*. A *pending* one is proposed, but not committed yet. A *foreign* one is
 * what the other members have committed without this node.
 *
 * Each function that ends in _json returns a new reference. set_field() takes that over, and leaves
 * the field out if it is NULL.
 */
#include "bridge/daemon/admin/reply.h"
#include "bridge/daemon/base/members.h"
#include "bridge/daemon/base/push_number.h"
#include "bridge/daemon/status/health_local.h"
#include "shm/monitor/format/override_json.h"

enum { DRAINING_COUNTERS_MAX = 20 }; /* draining counters in one reply */

struct draining {
    const struct control *control;
    json_t *list;
};

/* Append a counter that uses more than its pending share. @return nonzero: the list is full */
static int add_draining_counter(const struct control_counter *counter, void *arg) {
    const struct draining *draining = arg;
    const struct counter_text name = control_as_written(draining->control, counter->name);
    json_t *list = draining->list;

    (void)json_array_append_new(list,
                                json_pack("{s:o, s:i}", "counter", text_to_json_string(name.text),
                                          "in_use", counter->in_use));
    return json_array_size(list) >= DRAINING_COUNTERS_MAX;
}

static json_t *pending_config_json(struct daemon *daemon, const struct core_config_state *state) {
    const struct configs *configs = &daemon->configs;
    char changes[1024] = "";
    json_t *draining_counters = json_array();

    if (configs->pending.conf != NULL) {
        conf_describe_differences(configs->committed.conf, configs->pending.conf, changes,
                                  sizeof changes);
    }
    if (daemon->serving && !state->fits) {
        control_each_counter_over_pending_share(
            daemon->control, add_draining_counter,
            &(struct draining){daemon->control, draining_counters});
    }

    /* clang-format off */
    return json_pack("{s:o, s:I, s:b, s:b, s:o, s:o, s:o}",
        "digest", hex_json(state->pending_digest),
        "promised", (json_int_t)state->promised,
        "fits", state->fits,
        "raised", daemon->status.raises,
        "changes", text_to_json_string(changes),
        "waits_for", text_to_json_string(daemon->status.waits_for),
        "drains", draining_counters);
    /* clang-format on */
}

static json_t *member_json(const struct daemon *daemon, const struct member_status *status) {
    const struct member *member = status->member;
    const struct core_member_state *state = &status->protocol;

    /* clang-format off */
    json_t *out = json_pack("{s:o, s:o, s:b, s:b, s:b}",
        "name", text_to_json_string(member->name),
        "url", text_to_json_string(member->url),
        "self", member->self,
        "member_now", state->committed,
        "member_then", state->pending);
    /* clang-format on */

    if (!member->self) {
        set_field(out, "connected",
                  json_boolean(net_member_is_connected(daemon->net, member->net)));
        set_field(out, "vouched_dead", json_boolean(state->vouched_dead));
    }

    if (status->contact == CONTACT_CONNECTED || status->contact == CONTACT_SILENT) {
        set_field(out, "silent_ms", json_integer((json_int_t)(daemon->now - state->received)));
        set_field(out, "epoch", json_integer((json_int_t)state->epoch));
        set_field(out, "digest", hex_json(state->epoch_digest));
        set_field(out, "proposed", state->proposed != 0 ? hex_json(state->proposed) : NULL);
        set_field(out, "ready", state->ready != 0 ? json_integer((json_int_t)state->ready) : NULL);
    }
    return out;
}

static json_t *members_json(const struct daemon *daemon) {
    json_t *list = json_array();

    status_each_member(&daemon->status, each) {
        (void)json_array_append_new(list, member_json(daemon, each));
    }
    return list;
}

static json_t *override_status_json(const struct daemon *daemon,
                                    const struct override_status *status) {
    json_t *item = override_json(status->override);

    set_field(item, "without_effect",
              status->without_effect != NULL ? text_to_json_string(status->without_effect) : NULL);
    set_field(item, "left_ms",
              json_integer((json_int_t)daemon_ms_until(daemon, status->override->ms)));
    set_field(item, "by", text_to_json_string(status->author));
    return item;
}

static json_t *runtime_changes_json(const struct daemon *daemon) {
    const struct conf *committed = daemon->configs.committed.conf;
    const struct conf_changes *changes = &daemon->changes.now;
    json_t *overrides = json_array();
    json_t *drained = json_array();
    json_t *drained_by = json_object();

    for (size_t i = 0; i < daemon->status.overrides; i++) {
        (void)json_array_append_new(overrides,
                                    override_status_json(daemon, &daemon->status.override[i]));
    }

    for (uint32_t i = 0; i < changes->nodes; i++) {
        const struct conf_node *node = &changes->node[i];
        if (node->drained) {
            (void)json_array_append_new(drained, text_to_json_string(node->name));

            json_t *note = override_user_and_reason_json(&node->note);
            set_field(note, "node", text_to_json_string(node->last.author));
            set_field(drained_by, node->name, note);
        }
    }

    const uint64_t committed_version = committed != NULL ? committed->changes.version : 0;
    /* clang-format off */
    return json_pack("{s:I, s:I, s:o, s:o, s:o, s:O*}",
        "version", (json_int_t)changes->version,
        "committed", (json_int_t)committed_version,
        "overrides", overrides,
        "drained", drained,
        "drained_by", drained_by,
        "lost", daemon->changes.lost);
    /* clang-format on */
}

/* Return how many connections were refused for each reason, without the reasons that have none. */
static json_t *refused_connections_json(const struct daemon *daemon) {
    json_t *counts = net_refusal_counts_json(daemon->net);

    for (enum refusal why = 0; why < REFUSALS; why++) {
        if (json_integer_value(json_object_get(counts, refusal_code(why))) == 0) {
            (void)json_object_del(counts, refusal_code(why));
        }
    }
    return counts;
}

/* Describe a configuration that the others have committed without this node. */
static json_t *foreign_config_json(const struct configs *configs,
                                   const struct core_config_state *state) {
    const bool same_file = configs->pending.conf == NULL && configs->foreign.conf != NULL &&
                           configs->foreign.digest == configs->committed.digest;

    return json_pack("{s:I, s:o, s:b}", "epoch", (json_int_t)state->foreign, "digest",
                     hex_json(state->foreign_digest), "same_file", same_file);
}

static json_t *coordinator_json(const struct daemon *daemon, uint64_t coordinator) {
    if (coordinator == 0) {
        return json_null();
    }
    return text_to_json_string(daemon_member_name(daemon, coordinator));
}

/* Return the name of the other member that has pushed its file last; NULL: there is none. */
static json_t *sender_of_push_json(struct daemon *daemon) {
    daemon_each_member(daemon, member) {
        if (!member->self && daemon_last_push_is_from(daemon, member->hash)) {
            return text_to_json_string(member->name);
        }
    }
    return NULL;
}

void admin_add_status(struct daemon *daemon, json_t *reply) {
    struct core_config_state state = core_config_state(daemon->core);
    const uint64_t coordinator = daemon_coordinator(daemon);
    char error[1024];

    status_refresh(daemon);
    set_field(reply, "node", text_to_json_string(daemon->conf->node));
    set_field(reply, "cluster", text_to_json_string(daemon->conf->cluster));
    daemon_describe_state_write_error(daemon, error, sizeof error);
    set_field(reply, "state_error", text_json_if_nonempty(error));
    set_field(reply, "segment", json_boolean(daemon->serving));
    if (json_object_get(reply, "reverts") != NULL) {
        set_field(reply, "sent_by", sender_of_push_json(daemon));
    }

    set_field(reply, "epoch", json_integer((json_int_t)state.committed));
    set_field(reply, "digest", hex_json(state.committed_digest));
    if (state.pending_digest != 0) {
        set_field(reply, "pending", pending_config_json(daemon, &state));
    }
    if (state.foreign != 0) {
        set_field(reply, "foreign", foreign_config_json(&daemon->configs, &state));
    }
    set_field(reply, "changes", runtime_changes_json(daemon));
    set_field(reply, "file_later", json_boolean(daemon->configs.queued.conf != NULL));

    set_field(reply, "coordinator", coordinator_json(daemon, coordinator));
    set_field(reply, "minority", json_boolean(core_has_minority_leader(daemon->core, daemon->now)));
    set_field(reply, "session", json_boolean(daemon_in_session(daemon)));

    set_field(reply, "certificates_end", json_integer(net_certificates_expiry(daemon->net)));
    set_field(reply, "refused", refused_connections_json(daemon));
    set_field(reply, "without_slot", bypass_detector_read(daemon->detector));
    set_field(reply, "members", members_json(daemon));
}
