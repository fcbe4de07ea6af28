/* SPDX-License-Identifier: MIT */
/*
 * Check the runtime changes that an operator requests in a cluster, and pass them to
 * change_gossip.c, which proposes them and sends them to the members.
 *
 * A request is a short list in the format of the runtime changes (struct conf_changes). It sets or
 * clears an override, drains or resumes a node, or adds or removes a member. An override that is
 * marked as `over` asks to clear it. The entries are incomplete when they arrive: this file gives
 * them their stamps, and copies what they do not change from the present list.
 *
 * The commands send entries of one kind in a request, and an override to clear comes alone. Nothing
 * here enforces that. Every entry is validated, but the first node decides whether a majority is
 * needed, and only a request with exactly one override ends throttles.
 */
#include "bridge/daemon/overrides/operator_requests.h"

#include <string.h>

#include "bridge/daemon/audit/write.h"
#include "bridge/daemon/base/members.h"
#include "bridge/daemon/driver/override_list.h"
#include "bridge/daemon/overrides/change_gossip.h"
#include "shm/monitor/bridge_reply.h"

/* This and the next two functions return why a request is refused, or NULL. */
static const char *validate_override_request(const struct daemon *daemon,
                                             const struct conf_override *requested) {
    const struct conf_override *found = conf_override_find(&daemon->changes.now, requested);

    if (!requested->over) {
        return conf_why_override_is_ineffective(daemon->configs.committed.conf, requested);
    }

    if (found == NULL || found->over) {
        return "there is no override of this section; 'slotshare override list' shows them";
    }
    return NULL;
}

static const char *validate_drain_request(const struct daemon *daemon,
                                          const struct conf_node *requested, bool was_drained) {
    const struct conf *conf = daemon->configs.committed.conf;
    const struct conf_member *member = conf_member_find(conf, requested->name);

    if (!requested->drained) {
        return was_drained ? NULL : "it is not drained";
    }

    if (member == NULL) {
        return "there is no such member";
    }
    if (member->witness) {
        return "a witness holds no slots";
    }
    if (!daemon_another_sending_node_remains(conf, &daemon->changes.now, requested->name)) {
        return "it is the last host that takes slots, so no mail would be sent. Stop its workers "
               "instead";
    }
    return NULL;
}

static const char *validate_member_removal(const struct daemon *daemon, const char *name) {
    const struct conf *conf = daemon_latest_config(daemon)->conf;

    if (conf_member_find(conf, name) == NULL) {
        return "there is no such member";
    }
    if (!conf_has_other_sending_member(conf, name)) {
        return "no other member takes slots";
    }
    return NULL;
}

/* Complete a requested entry of a node from its present one. With CONF_LISTED_IN_FILE, the request
 * drains or resumes the node. Otherwise it adds the node to the members, or removes it.
 * @return NULL; or why the request is refused */
static const char *fill_in_drain_or_member_change(const struct daemon *daemon,
                                                  struct conf_node *node) {
    const struct conf_node *found = conf_find_node_change(&daemon->changes.now, node->name);
    const struct conf_node before = found != NULL ? *found : (struct conf_node){0};

    if (node->listed == CONF_LISTED_IN_FILE) {
        node->listed = before.listed;
        node->moved = before.moved;
        memcpy(node->url, before.url, sizeof node->url);
        return validate_drain_request(daemon, node, before.drained);
    }

    node->drained = before.drained && node->listed == CONF_LISTED_MEMBER;
    if (node->listed == CONF_LISTED_REMOVED && before.listed != CONF_LISTED_REMOVED) {
        return validate_member_removal(daemon, node->name);
    }
    return NULL;
}

/* Replace the only entry, which clears an override, by one for each override. */
static void expand_clear_all_request(const struct daemon *daemon, struct conf_changes *requested) {
    const struct conf_changes *current = &daemon->changes.now;
    const struct conf_note note = requested->override[0].note;

    requested->overrides = 0;
    for (uint32_t i = 0; i < current->overrides; i++) {
        struct conf_override override = current->override[i];
        if (!override.over) {
            override.over = true;
            override.guessed = false;
            override.ms = 0;
            override.note = note;
            (void)conf_override_put(requested, &override);
        }
    }
}

/* @param node  the node that the change is about; "": it is an override */
static void refuse_change(json_t *reply, const char *node, const char *problem) {
    admin_add_error_to_reply(reply, "%s%s%s", node, *node != '\0' ? ": " : "", problem);
}

/* An operator may request only overrides and nodes. Clear what marks the other parts of struct
 * conf_changes as present, which the members set by themselves. A new part needs a line here. */
static void drop_parts_that_members_set(struct conf_changes *requested) {
    requested->absent_last.version = 0;
    requested->parts_version = 0;
    requested->day_version = 0;
    requested->version = 0;
    requested->minute = 0;
}

/* Check the requested entries, and give them their stamps and end times.
 * @return false: refused, and the reply says why */
static bool check_and_fill_in_requested_changes(const struct daemon *daemon,
                                                struct conf_changes *requested, json_t *reply) {
    const struct conf_stamp stamp = daemon_new_change_version_stamp(daemon);

    daemon_set_override_end_times(daemon, requested);
    drop_parts_that_members_set(requested);

    for (uint32_t i = 0; i < requested->overrides; i++) {
        const char *problem = validate_override_request(daemon, &requested->override[i]);
        requested->override[i].last = stamp;
        requested->override[i].keep = requested->override[i].ms + CHANGES_REMEMBER_MS;
        if (problem != NULL) {
            refuse_change(reply, "", problem);
            return false;
        }
    }

    for (uint32_t i = 0; i < requested->nodes; i++) {
        const char *problem = fill_in_drain_or_member_change(daemon, &requested->node[i]);
        requested->node[i].last = stamp;
        if (problem != NULL) {
            refuse_change(reply, requested->node[i].name, problem);
            return false;
        }
    }
    return true;
}

/* @return false: refused, and the reply says why */
static bool check_change_can_be_committed(const struct daemon *daemon,
                                          const struct conf_changes *requested, json_t *reply) {
    /* A change of the members needs no majority, because removing dead ones can bring it back. */
    const bool changes_members =
        requested->nodes > 0 && requested->node[0].listed != CONF_LISTED_IN_FILE;
    const bool possible =
        changes_members ? daemon->configs.epoch != 0 : daemon_may_make_runtime_changes(daemon);

    if (!possible) {
        admin_add_error_to_reply(
            reply, "there is no coordinator with a majority: nothing can be committed. Try "
                   "again, or on another host; 'slotshare status' says more");
    }
    return possible;
}

/* Return whether a request to clear a section finds no override there. For such a request, that is
 * the only problem that validate_override_request() reports. */
static bool has_no_override_to_clear(const struct daemon *daemon,
                                     const struct conf_override *cleared) {
    return validate_override_request(daemon, cleared) != NULL;
}

/* Return whether a request to clear is also about throttles. If a section has an override, only
 * that is cleared, and the throttles of its counters stay. */
static bool clears_throttles(const struct daemon *daemon, const struct conf_changes *requested,
                             bool clears_all) {
    return clears_all || has_no_override_to_clear(daemon, requested->override);
}

/* End the throttles of the section that the request clears, or all of them.
 * @return false: there were none */
static bool end_throttles(struct daemon *daemon, const struct conf_changes *requested,
                          bool clears_all) {
    if (!daemon->serving) {
        return false;
    }
    return control_end_throttles(daemon->control, clears_all ? NULL : requested->override);
}

/* Apply a request that has passed all checks, and add the result to the reply. */
static void apply_and_reply(struct daemon *daemon, struct conf_changes *requested, bool clears,
                            json_t *reply, struct reload_outcome *outcome) {
    const int32_t former_limit = daemon_apply_local_changes(
        daemon, requested, "requested by an operator on this host", outcome);
    const bool shows_former_limit = !clears && former_limit != LIMIT_UNKNOWN;

    set_field(reply, "from", shows_former_limit ? json_integer(former_limit) : NULL);
    set_field(reply, "version", json_integer((json_int_t)daemon->changes.now.version));
}

bool daemon_apply_operator_changes(struct daemon *daemon, const json_t *request, json_t *reply,
                                   struct reload_outcome *outcome) {
    const char *text = json_string_value(json_object_get(request, "changes"));
    struct conf_changes requested = {.version = 0};

    if (text == NULL || conf_changes_parse(text, strlen(text), &requested) != 0) {
        admin_add_error_to_reply(reply, "not a change");
        return false;
    }

    const bool can_commit = check_change_can_be_committed(daemon, &requested, reply);
    const bool clears_all = field_is_true(request, "all") && requested.overrides == 1;
    const bool clears = clears_all || (requested.overrides == 1 && requested.override->over);

    /* Throttles are not runtime changes, so they end here. This comes before the validation, which
     * would refuse to clear a section that has only a throttle. */
    bool throttles_ended = false;
    if (clears && clears_throttles(daemon, &requested, clears_all) && can_commit) {
        throttles_ended = end_throttles(daemon, &requested, clears_all);
    }
    if (throttles_ended) {
        char target[CONF_SECTION_TEXT];
        daemon_audit_record_change_author(
            daemon,
            &(struct attribution){
                .kind = "clear",
                .of = clears_all ? "" : conf_override_format_target(requested.override, target),
                .note = requested.override->note,
            });
    }

    /* Leave in the request the overrides that remain to be cleared. */
    if (clears_all) {
        expand_clear_all_request(daemon, &requested);
    } else if (throttles_ended) {
        requested.overrides = 0; /* only a throttle had these names */
    }

    if (!can_commit || !check_and_fill_in_requested_changes(daemon, &requested, reply)) {
        conf_changes_free(&requested);
        return false;
    }

    apply_and_reply(daemon, &requested, clears, reply, outcome);
    conf_changes_free(&requested);
    return true;
}
