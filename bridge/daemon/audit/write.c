/* SPDX-License-Identifier: MIT */
/*
 * Record the changes that are made on this node in the audit log: overrides and changes of nodes in
 * a cluster, stated usage, paces and throttles. write.h describes an entry.
 *
 * In a cluster, the bridge makes most changes itself, and records them at once. Throttles, and all
 * changes of a single host, are written directly into the segment, where the bridge finds them by
 * polling. A command *signs* such a change by sending its user to the admin socket (struct
 * attribution).
 */
#include "bridge/daemon/audit/write.h"

#include <time.h>

#include "bridge/daemon/audit/write_internal.h"
#include "conf/base/limit_title.h"
#include "conf/base/parser.h"
#include "shm/monitor/bridge_reply.h"

enum {
    SIGNATURE_DELAY_MAX_S = 5, /* the longest time from a command's change to its signature */
    THROTTLE_AGE_MAX_S = 60,   /* an older throttle gets no entry */
};

static json_t *limit_json(int32_t limit) {
    return limit != LIMIT_UNKNOWN ? json_integer(limit) : NULL;
}

/* ---- overrides and nodes of a cluster ---- */

/* Return the kind of the entry for a change of a node.
 * @param before  the earlier runtime change of that node; NULL: there was none */
static const char *classify_node_change(const struct conf_node *node,
                                        const struct conf_node *before) {
    const enum conf_listed listed_before = before != NULL ? before->listed : CONF_LISTED_IN_FILE;
    const bool was_drained = before != NULL && before->drained;
    const bool is_removed = node->listed == CONF_LISTED_REMOVED;

    if (node->listed != listed_before || (is_removed && was_drained == node->drained)) {
        return is_removed ? "remove" : "add";
    }
    if (node->drained) {
        return "drain";
    }
    return was_drained ? "resume" : "add";
}

void daemon_audit_changes(struct daemon *daemon, const struct conf_changes *changes,
                          const struct conf_changes *before, int32_t from) {
    for (uint32_t i = 0; i < changes->overrides && i < AUDIT_LOG_KEPT / 2; i++) {
        const struct conf_override *old = conf_override_find(before, &changes->override[i]);
        json_t *entry = daemon_audit_override_entry(daemon, &changes->override[i]);
        const bool clears_old = changes->override[i].over && old != NULL;

        set_field(entry, "from", limit_json(clears_old ? old->limit : from));
        daemon_audit_append_entry(daemon, entry);
    }

    for (uint32_t i = 0; i < changes->nodes; i++) {
        const struct conf_node *node = &changes->node[i];
        const char *kind = classify_node_change(node, conf_find_node_change(before, node->name));

        daemon_audit_append_entry(daemon, daemon_audit_node_entry(daemon, node, kind));
    }
}

/* ---- quotas and paces ---- */

/* Make sure that the log is loaded, by a tick. That also does any other periodic work that is due.
 * @return false: there is no log, because the bridge does not serve yet or is out of memory */
static bool tick_to_load_audit_log(struct daemon *daemon) {
    daemon_audit_tick(daemon);
    return daemon->auditor != NULL;
}

void daemon_audit_stated_usage(struct daemon *daemon, const struct ruleset_match *quota,
                               int32_t used, const struct conf_note *note) {
    if (!tick_to_load_audit_log(daemon)) {
        return;
    }

    const struct counter_text name = control_as_written(daemon->control, quota->counter);
    json_t *fields =
        json_pack("{s:o, s:o, s:I}", "counter", text_to_json_string(name.text), "what",
                  json_sprintf("%s stated as %d used", limit_title(name.text).text, used), "until",
                  (json_int_t)time(NULL) + quota->seconds);
    daemon_audit_set_author(fields, note);
    daemon_audit_append_unstamped_entry(daemon, "quota", name.text, fields);
}

void daemon_audit_pace(struct daemon *daemon, const struct slotshare_pace_stat *pace) {
    if (!tick_to_load_audit_log(daemon)) {
        return;
    }

    json_t *fields = json_pack("{s:s, s:o, s:s}", "counter", pace->counter, "what",
                               json_sprintf("%s slows the mail that was refused", pace->counter),
                               "reply", pace->reply);
    daemon_audit_append_unstamped_entry(daemon, "reply", pace->name, fields);
}

/* ---- throttles ---- */

void daemon_audit_throttle(struct daemon *daemon, const struct conf_override *throttle) {
    if (throttle->over || back_off_is_provisional(throttle)) {
        return;
    }

    /* An older one was found at the start, or is too old for the audit log. */
    if (throttle->last.version + THROTTLE_AGE_MAX_S < (uint64_t)time(NULL)) {
        return;
    }

    struct conf_override written = *throttle;
    control_throttle_as_written(daemon->control, &written);
    json_t *entry = daemon_audit_override_entry(daemon, &written);
    set_field(entry, "from", json_integer(throttle->lowered.before));
    daemon_audit_append_entry(daemon, entry);
}

/* Return whether an operator's throttle was ended on this node so recently that the signature of
 * that command can still come. */
static bool was_just_cleared_here(const struct conf_override *throttle,
                                  const struct throttle_entry *found) {
    if (!throttle->over || conf_override_is_back_off(throttle) || found->received) {
        return false;
    }
    return throttle->last.version + SIGNATURE_DELAY_MAX_S >= (uint64_t)time(NULL);
}

/* Make a throttle name only its section, as an attribution does. */
static void drop_counter_name(struct conf_override *throttle) {
    throttle->counter[0] = '\0';
}

/* Record the throttles that an operator has just made or ended. The segment does not store who has
 * ended one, so that user is taken from the attribution. */
static void audit_operator_throttles(struct daemon *daemon, const struct attribution *attribution) {
    struct throttle_entry found;

    for (uint32_t next = 0; control_next_throttle(daemon->control, &next, &found);) {
        if (!found.received) {
            daemon_audit_throttle(daemon, &found.override);
        }

        control_throttle_as_written(daemon->control, &found.override);
        struct conf_override section = found.override;
        char target[CONF_SECTION_TEXT];
        drop_counter_name(&section);
        if (was_just_cleared_here(&section, &found) &&
            daemon_audit_note_for_change(attribution, "clear",
                                         conf_override_format_target(&section, target)) != NULL) {
            found.override.note = attribution->note;
            daemon_audit_append_entry(daemon, daemon_audit_override_entry(daemon, &found.override));
        }
    }
}

void daemon_audit_record_change_author(struct daemon *daemon,
                                       const struct attribution *attribution) {
    if (daemon->auditor == NULL) {
        return;
    }

    audit_operator_throttles(daemon, attribution);
    if (!daemon->conf->clustered) {
        daemon_audit_segment_changes(daemon, attribution, "");
    }
}
