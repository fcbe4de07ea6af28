/* SPDX-License-Identifier: MIT */
/*
 * Record the changes of a single host in the audit log.
 *
 * Commands write overrides and drains directly into the segment of a single host, without the
 * bridge. So the bridge compares the segment with what it saw last (auditor.seen). It does so when
 * a command *signs* its change, by sending its user to the admin socket (struct attribution). It
 * also polls the segment, to find the changes that nobody has signed.
 */
#include <string.h>

#include "bridge/daemon/audit/write_internal.h"
#include "conf/base/parser.h"
#include "shm/monitor/bridge_reply.h"

/* Read the overrides of sections, and the drain. @return false: they are not known */
static bool read_changes_from_segment(const struct daemon *daemon, struct conf_changes *out) {
    const struct ruleset rules = control_rules(daemon->control);
    return ruleset_read_changes(&rules, out) == 0;
}

static void audit_override_set(struct daemon *daemon, const struct conf_override *override) {
    const struct conf_override *old = conf_override_find(&daemon->auditor->seen, override);
    const struct ruleset rules = control_rules(daemon->control);
    json_t *entry = daemon_audit_override_entry(daemon, override);
    struct ruleset_match match;

    if (old != NULL && old->ms > daemon->now) {
        set_field(entry, "from", json_integer(old->limit));
    } else if (ruleset_resolve_written(&rules, field_text(entry, "counter"), &match) ==
                   SLOTSHARE_OK &&
               match.base >= 0) {
        set_field(entry, "from", json_integer(match.base));
    }
    daemon_audit_append_entry(daemon, entry);
}

static void audit_override_cleared(struct daemon *daemon, const struct conf_override *old,
                                   const struct attribution *attribution) {
    char of[CONF_SECTION_TEXT];
    char counter[SLOTSHARE_COUNTER_MAX + 1];

    daemon_audit_format_counter_name(old, counter);
    json_t *fields = json_pack("{s:i, s:o*}", "from", (int)old->limit, "counter",
                               text_json_if_nonempty(counter));
    const char *target = conf_override_format_target(old, of);
    daemon_audit_set_author(fields, daemon_audit_note_for_change(attribution, "clear", target));
    daemon_audit_append_unstamped_entry(daemon, "clear", of, fields);
}

/* Return whether the newest entry about this host's drain says that it is drained. */
static bool audit_log_says_drained(const struct audit_log *audit_log) {
    for (size_t i = 0; i < audit_log->count; i++) {
        const char *kind = field_text(audit_log->entry[i], "kind");
        if (strcmp(kind, "drain") == 0 || strcmp(kind, "resume") == 0) {
            return strcmp(kind, "drain") == 0;
        }
    }
    return false;
}

static void audit_drain_if_changed(struct daemon *daemon, const struct auditor *auditor,
                                   const struct conf_changes *changes,
                                   const struct attribution *attribution) {
    const bool drained = changes->nodes > 0 && changes->node[0].drained;

    if (drained == audit_log_says_drained(&auditor->audit_log)) {
        return;
    }

    json_t *fields = json_object();
    const struct conf_note *note =
        drained ? &changes->node[0].note : daemon_audit_note_for_change(attribution, "resume", "");
    daemon_audit_set_author(fields, note);
    daemon_audit_append_unstamped_entry(daemon, drained ? "drain" : "resume", daemon->conf->node,
                                        fields);
}

void daemon_audit_segment_changes(struct daemon *daemon, const struct attribution *attribution,
                                  const char *how) {
    struct auditor *auditor = daemon->auditor;
    struct conf_changes current;

    daemon_audit_config_file_changes(daemon, daemon_audit_note_for_change(attribution, "file", ""),
                                     how);
    if (!read_changes_from_segment(daemon, &current)) {
        return;
    }

    for (uint32_t i = 0; i < current.overrides; i++) {
        const struct conf_override *old = conf_override_find(&auditor->seen, &current.override[i]);
        if (old == NULL || old->ms != current.override[i].ms) {
            audit_override_set(daemon, &current.override[i]);
        }
    }

    for (uint32_t i = 0; i < auditor->seen.overrides; i++) {
        const struct conf_override *old = &auditor->seen.override[i];
        if (old->ms > daemon->now && conf_override_find(&current, old) == NULL) {
            audit_override_cleared(daemon, old, attribution);
        }
    }

    audit_drain_if_changed(daemon, auditor, &current, attribution);

    conf_changes_free(&auditor->seen);
    auditor->seen = current;
}

void daemon_audit_poll_segment(struct daemon *daemon) {
    struct auditor *auditor = daemon->auditor;
    struct slotshare_segment_stat stat;

    if (segment_reader_stat(&daemon->own, &stat) != SLOTSHARE_OK) {
        return;
    }

    const bool is_first_poll = auditor->audited_rules == 0;
    const bool is_stable = stat.rules == auditor->rules;
    if (is_first_poll || (is_stable && stat.rules != auditor->audited_rules)) {
        daemon_audit_segment_changes(daemon, /* attribution = */ NULL,
                                     is_first_poll ? "start" : "");
        auditor->audited_rules = stat.rules;
    }
    auditor->rules = stat.rules;
}
