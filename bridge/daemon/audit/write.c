/* SPDX-License-Identifier: MIT */
/*
 * Record the changes that are made on this node in the audit log, store that log, and gossip it to
 * the other members, so that each can show the changes of the whole cluster. An entry looks like
 * this:
 *
 *     {"id": "...", "kind": "drain", "of": "mta2", "node": "mta1", "at_ms": ..., "user": "ann"}
 *
 * "of" is its subject, a limit or a node, and "node" is where the change was made. The id is a hash
 * of these, the kind and the change's stamp, so recording a change twice adds only one entry.
 *
 * In a cluster, the bridge makes most changes itself, and records them at once. Throttles, and all
 * changes of a single host, are written directly into the segment, where the bridge finds them by
 * polling. A command *signs* such a change by sending its user to the admin socket (struct
 * attribution).
 */
#include "bridge/daemon/audit/write.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "bridge/daemon/audit/write_internal.h"
#include "bridge/daemon/base/members.h"
#include "conf/base/name.h"
#include "conf/base/parser.h"
#include "conf/time/hours.h"
#include "shm/monitor/bridge_reply.h"
#include "shm/monitor/format/override_json.h"

enum {
    SEND_MS = 1000,            /* between gossip messages, or polls of a single host's segment */
    STORE_MS = 5000,           /* between writes. An operator's change is stored and sent at once */
    SIGNATURE_DELAY_MAX_S = 5, /* the longest time from a command's change to its signature */
    THROTTLE_AGE_MAX_S = 60,   /* an older throttle gets no entry */
    HEAD_UNUSED = 1, /* for the two numbers in the head of a state file, which must not be 0 */
};

/* ---- entries ---- */

void daemon_audit_set_author(json_t *entry, const struct conf_note *note) {
    if (note != NULL) {
        (void)json_object_update_new(entry, override_user_and_reason_json(note));
    }
}

static json_t *limit_json(int32_t limit) {
    return limit != LIMIT_UNKNOWN ? json_integer(limit) : NULL;
}

/* Make an entry that has no time yet.
 * @param unique  distinguishes it from others with the same kind, subject and node */
static json_t *daemon_audit_make_entry(const char *kind, const char *of, const char *node,
                                       uint64_t unique) {
    char text[CONF_SECTION_TEXT + SLOTSHARE_BINDING_MAX + 64];

    (void)snprintf(text, sizeof text, "%s %s %s %" PRIu64, kind, of, node, unique);
    return json_pack("{s:s, s:s, s:o, s:o}", "id", text_hex(name_hash_text(text)).text, "kind",
                     kind, "of", text_to_json_string(of), "node", text_to_json_string(node));
}

/* Where a struct conf_override comes from decides the node and the id of its entry:
 *
 *     origin           node            unique number in the id
 *     unstamped        this one        its end and its limit
 *     of a section     last.author     last.version
 *     throttle         lowered.node    last.version
 *     ended throttle   this one        last.version
 *
 * Whatever the origin, the kind of the entry is "clear" if the override has ended, "reply" if it is
 * a back-off, and otherwise "override".
 */
enum override_origin {
    ORIGIN_UNSTAMPED, /* as the overrides of a single host are */
    ORIGIN_SECTION,
    ORIGIN_THROTTLE,
    ORIGIN_ENDED_THROTTLE,
};

static bool has_stamp(const struct conf_override *override) {
    return override->last.version != 0;
}

static bool is_throttle(const struct conf_override *override) {
    return override->counter[0] != '\0';
}

static enum override_origin origin_of_override(const struct conf_override *override) {
    if (!has_stamp(override)) {
        return ORIGIN_UNSTAMPED;
    }
    if (!is_throttle(override)) {
        return ORIGIN_SECTION;
    }
    return override->over ? ORIGIN_ENDED_THROTTLE : ORIGIN_THROTTLE;
}

/* Write the name of the counter that an override is for. A throttle names its counter itself.
 * @param out  SLOTSHARE_COUNTER_MAX + 1 bytes */
static void daemon_audit_format_counter_name(const struct conf_override *override, char *out) {
    name_of_section_counter(override->scope, override->binding, override->name, override->option,
                            out);
    if (is_throttle(override)) {
        memcpy(out, override->counter, sizeof override->counter);
    }
}

/* Return the node on which an override or a throttle was made, or was ended. */
static const char *author_of_override(const struct daemon *daemon,
                                      const struct conf_override *override) {
    const enum override_origin origin = origin_of_override(override);

    if (origin == ORIGIN_SECTION) {
        return override->last.author;
    }
    if (origin == ORIGIN_THROTTLE) {
        return override->lowered.node;
    }
    return daemon->conf->node;
}

/* Return the number that makes the id of an entry unique. */
static uint64_t unique_number_of_override(const struct conf_override *override) {
    enum { LIMIT_BITS = 21 }; /* more than CONF_LIMIT_MAX has */
    if (has_stamp(override)) {
        return override->last.version;
    }
    return (override->until << LIMIT_BITS) ^ (uint32_t) override->limit;
}

/* The version of a change is its time in seconds since 1970. The remainder leaves any real time
 * as it is, and keeps the product within a json_int_t. */
static json_int_t stamp_time_ms(uint64_t version) {
    return (json_int_t)(version % UINT32_MAX * 1000);
}

json_t *daemon_audit_override_entry(const struct daemon *daemon,
                                    const struct conf_override *override) {
    const bool is_back_off = conf_override_is_back_off(override);
    const uint64_t version = override->last.version;
    const char *kind = is_back_off ? "reply" : "override";
    char of[CONF_SECTION_TEXT];
    char counter[SLOTSHARE_COUNTER_MAX + 1];
    json_t *entry = daemon_audit_make_entry(
        override->over ? "clear" : kind, conf_override_format_target(override, of),
        author_of_override(daemon, override), unique_number_of_override(override));

    daemon_audit_format_counter_name(override, counter);
    set_field(entry, "counter", text_json_if_nonempty(counter));
    set_field(entry, "at_ms", json_integer(stamp_time_ms(version)));
    daemon_audit_set_author(entry, &override->note);
    if (!override->over) {
        set_field(entry, "to", json_integer(override->limit));
        set_field(entry, "until", json_integer((json_int_t) override->until));
        set_field(entry, "reply",
                  is_back_off ? text_to_json_string(override->lowered.reply) : NULL);
    }
    return entry;
}

json_t *daemon_audit_node_entry(const struct daemon *daemon, const struct conf_node *node,
                                const char *kind) {
    const uint64_t version = node->last.version;
    const char *author = version != 0 ? node->last.author : daemon->conf->node;
    json_t *entry = daemon_audit_make_entry(kind, node->name, author, version);

    set_field(entry, "at_ms", json_integer(stamp_time_ms(version)));
    daemon_audit_set_author(entry, &node->note);
    return entry;
}

/* ---- the audit log ---- */

static void send_audit_log(struct daemon *daemon) {
    char *text = audit_log_next_gossip_message(&daemon->auditor->audit_log);

    if (text != NULL) {
        const struct wire_changes changes = {
            .text = "", .sum = conf_changes_checksum(&daemon->changes.now), .journal = text};
        daemon_broadcast_to_members(
            daemon, &(struct wire_message){.kind = WIRE_CHANGES, .changes = changes});
    }
    free(text);
}

bool daemon_audit_store_file(struct daemon *daemon, enum state_file file, const char *text,
                             size_t size) {
    char error[1024] = "out of memory";
    const bool stored = text != NULL && state_store(daemon->state, file, HEAD_UNUSED, HEAD_UNUSED,
                                                    text, size, error, sizeof error) == 0;

    if (!stored && log_rate_try_take_line(&daemon->auditor->store_rate, daemon->now, COMPLAIN_MS)) {
        log_event(daemon->log, LOG_LEVEL_WARNING, "state_not_written", "reason", error, "note",
                  "'slotshare changes' may lack entries after a restart", NULL);
    }
    return stored;
}

/* Return the time for a new entry. It is after those of the last seconds, also if the clock of
 * another member is a little ahead. */
static int64_t next_entry_timestamp_ms(const struct audit_log *audit_log) {
    const int64_t now = clock_read_ms(CLOCK_REALTIME);

    for (size_t i = 0; i < audit_log->count; i++) {
        const int64_t at_ms = field_number(audit_log->entry[i], "at_ms");
        if (at_ms < now + INT64_C(1000) * WALL_SAME_S) {
            return at_ms >= now ? at_ms + 1 : now;
        }
    }
    return now;
}

/* Give an entry the present time, add it to the log, and release the reference to it. While the log
 * is not loaded, the entry is dropped. */
static void daemon_audit_append_entry(struct daemon *daemon, json_t *entry) {
    struct auditor *auditor = daemon->auditor;

    if (auditor == NULL) {
        json_decref(entry);
        return;
    }

    set_field(entry, "at_ms", json_integer(next_entry_timestamp_ms(&auditor->audit_log)));
    if (audit_log_add(&auditor->audit_log, entry)) {
        /* No member has this entry, so gossip from the newest one on. */
        auditor->audit_log.differs = true;
        auditor->audit_log.next = 0;

        const bool is_of_operator = json_object_get(entry, "reply") == NULL;
        if (is_of_operator) {
            auditor->store_next = daemon->now;
            auditor->send_next = daemon->now;
        }
    }
    json_decref(entry);
}

void daemon_audit_append_unstamped_entry(struct daemon *daemon, const char *kind, const char *of,
                                         json_t *fields) {
    const uint64_t now = (uint64_t)next_entry_timestamp_ms(&daemon->auditor->audit_log);
    json_t *entry = daemon_audit_make_entry(kind, of, daemon->conf->node, now);

    (void)json_object_update_missing(entry, fields);
    json_decref(fields);
    daemon_audit_append_entry(daemon, entry);
}

/* ---- overrides and nodes of a cluster ---- */

/* Return the limit that applies to an override's section in this configuration, or else to its
 * counter in these rules; LIMIT_UNKNOWN: neither has one. */
static int32_t find_overridden_limit(const struct conf *conf, struct ruleset rules,
                                     const struct conf_override *override) {
    const struct conf_limit wanted = conf_override_to_limit(override);
    struct ruleset_match match;
    char counter[SLOTSHARE_COUNTER_MAX + 1];
    const struct conf_limit *found = section_find(conf, conf->limits, &wanted);

    daemon_audit_format_counter_name(override, counter);
    if (found != NULL) {
        return found->limit;
    }
    if (rules.size > 0 && ruleset_resolve_counter(&rules, counter, &match) == SLOTSHARE_OK) {
        return match.limit;
    }
    return LIMIT_UNKNOWN;
}

int32_t daemon_committed_limit(const struct daemon *daemon, const struct conf_override *override) {
    const struct configs *configs = &daemon->configs;

    if (!daemon->serving || configs->committed.conf == NULL) {
        return LIMIT_UNKNOWN;
    }

    const int32_t committed =
        find_overridden_limit(configs->committed.conf, control_rules(daemon->control), override);
    int32_t pending = committed;
    if (configs->pending.conf != NULL) {
        pending = find_overridden_limit(configs->pending.conf,
                                        control_pending_rules(daemon->control), override);
    }

    /* A lower limit applies before its commit. Compare unsigned numbers, so that "unlimited" and
     * LIMIT_UNKNOWN are the highest. */
    const bool is_lower = (uint32_t)pending < (uint32_t)committed;
    if (is_lower || core_uses_pending_higher_limit(daemon->core)) {
        return pending;
    }
    return committed;
}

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

    json_t *fields = json_pack("{s:o, s:o, s:I}", "counter", text_to_json_string(quota->counter),
                               "what", json_sprintf("%s stated as %d used", quota->counter, used),
                               "until", (json_int_t)time(NULL) + quota->seconds);
    daemon_audit_set_author(fields, note);
    daemon_audit_append_unstamped_entry(daemon, "quota", quota->counter, fields);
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

    json_t *entry = daemon_audit_override_entry(daemon, throttle);
    set_field(entry, "from", json_integer(throttle->lowered.before));
    daemon_audit_append_entry(daemon, entry);
}

/* Return the user and reason of an attribution if it is for this change; otherwise NULL. */
static const struct conf_note *daemon_audit_note_for_change(const struct attribution *attribution,
                                                            const char *kind, const char *of) {
    if (attribution == NULL || strcmp(attribution->kind, kind) != 0) {
        return NULL;
    }
    if (*attribution->of != '\0' && strcmp(attribution->of, of) != 0) {
        return NULL;
    }
    return &attribution->note;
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
        struct conf_override section = found.override;
        char target[CONF_SECTION_TEXT];

        drop_counter_name(&section);
        if (!found.received) {
            daemon_audit_throttle(daemon, &found.override);
        }

        if (was_just_cleared_here(&section, &found) &&
            daemon_audit_note_for_change(attribution, "clear",
                                         conf_override_format_target(&section, target)) != NULL) {
            found.override.note = attribution->note;
            daemon_audit_append_entry(daemon, daemon_audit_override_entry(daemon, &found.override));
        }
    }
}

/* ---- a single host ---- */

/* Read the overrides of sections, and the drain. @return false: they are not known */
static bool read_changes_from_segment(const struct daemon *daemon, struct conf_changes *out) {
    const struct ruleset rules = control_rules(daemon->control);
    const char *text = ruleset_summary(&rules).changes;
    return conf_changes_parse(text, strnlen(text, CONF_CHANGES_TEXT), out) == 0;
}

static void audit_override_set(struct daemon *daemon, const struct conf_override *override) {
    const struct conf_override *old = conf_override_find(&daemon->auditor->seen, override);
    const struct ruleset rules = control_rules(daemon->control);
    json_t *entry = daemon_audit_override_entry(daemon, override);
    struct ruleset_match match;

    if (old != NULL && old->ms > daemon->now) {
        set_field(entry, "from", json_integer(old->limit));
    } else if (ruleset_resolve_counter(&rules, field_text(entry, "counter"), &match) ==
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

/* Record what has changed in the segment since it was last polled. */
static void daemon_audit_segment_changes(struct daemon *daemon,
                                         const struct attribution *attribution, const char *how) {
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

/* Audit a rule set once it has not changed for one tick. By then, the command that made the change
 * has signed it. */
static void daemon_audit_poll_segment(struct daemon *daemon) {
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

/* ---- timed work ---- */

void daemon_audit_receive(struct daemon *daemon, const char *text) {
    if (daemon->auditor != NULL && *text != '\0') {
        audit_log_receive(&daemon->auditor->audit_log, text, strlen(text));
    }
}

/* Begin with the stored audit log. A damaged one is no reason to fail: the members have copies. */
static void load_audit_log(struct daemon *daemon) {
    struct state_saved saved;

    daemon->auditor = calloc(1, sizeof *daemon->auditor);
    if (daemon->auditor == NULL) {
        return;
    }

    const bool is_loaded = state_load(daemon->state, STATE_AUDIT_LOG, &saved, NULL, 0) == 1;
    if (is_loaded) {
        audit_log_receive(&daemon->auditor->audit_log, saved.text, saved.size);
        daemon->auditor->audit_log.unstored = false;
    }
    free(saved.whole);
    if (daemon->push.used) {
        daemon_audit_note_pushed_config(daemon);
    } else if (daemon->conf->clustered) {
        daemon_audit_config_file_changes(daemon, /* note = */ NULL, "start");
    }
}

/* After a failure, try again later, unless the bridge is shutting down. */
static void daemon_audit_store_log(struct daemon *daemon, struct auditor *auditor) {
    char *text = audit_log_serialize(&auditor->audit_log);
    const size_t size = text != NULL ? strlen(text) : 0;
    const bool stored = daemon_audit_store_file(daemon, STATE_AUDIT_LOG, text, size);

    auditor->audit_log.unstored = !stored && daemon->leave_until == 0;
    auditor->store_next = daemon->now + STORE_MS;
    free(text);
}

void daemon_audit_tick(struct daemon *daemon) {
    if (daemon->auditor == NULL && daemon->serving) {
        load_audit_log(daemon);
    }

    struct auditor *auditor = daemon->auditor;
    if (auditor == NULL) {
        return;
    }

    if (daemon->now >= auditor->send_next) {
        auditor->send_next = daemon->now + SEND_MS;
        if (daemon->conf->clustered) {
            send_audit_log(daemon);
        } else {
            daemon_audit_poll_segment(daemon);
        }
    }
    if (auditor->audit_log.unstored &&
        (daemon->now >= auditor->store_next || daemon->leave_until != 0)) {
        daemon_audit_store_log(daemon, auditor);
    }
}
