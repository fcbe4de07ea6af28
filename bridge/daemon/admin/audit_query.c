/* SPDX-License-Identifier: MIT */
/*
 * List the audit log for `slotshare changes`, and say of each change whether it is still in force.
 * audit/write.h describes an entry.
 *
 * That status is computed for each query. It is not stored in the entry, because only the node that
 * made a change could update it, and that node may be down. A query has two steps:
 * - Collect the *live* changes from the present state of the bridge: the overrides, throttles,
 *   paces and drains that have not ended.
 * - Go through the entries from the newest to the oldest. An entry of a live change has the status
 *   of that change. Any other is judged by the configuration, and by the next later entry of the
 *   same *topic* and subject, which may have replaced it.
 *
 * The *subject* of an entry is its field "of": a limit, or a node.
 */
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "base/macros.h"
#include "bridge/daemon/audit/write.h"
#include "bridge/daemon/base/members.h"
#include "bridge/daemon/config/pending.h"
#include "conf/backoff/policy.h"
#include "conf/base/limit_title.h"
#include "conf/overrides/pause.h"
#include "shm/monitor/bridge_reply.h"
#include "shm/monitor/pauses.h"

enum {
    LISTED_MAX = 1000,     /* rows in one reply */
    MERGE_WITHIN_S = 3600, /* the same edit on several nodes within this time is one row */
    KEY_MAX = 2 * AUDIT_LOG_ENTRY_MAX,
};

/* What a row says in its fields "state" and "note". */
struct change_status {
    const char *state;
    char note[1100];
};

/* What one query has found out so far. */
struct listing {
    struct daemon *daemon;
    json_t *live;         /* the entries of the live changes, by their id */
    json_t *in_force;     /* by subject: an entry of `live` that is in force */
    json_t *later;        /* by topic, node and subject: the oldest entry that was judged so far */
    char waits_for[1024]; /* the members that the pending configuration waits for; "": none */
    bool members_agree;   /* all members in contact have the same configuration */
};

/* Make the status of a change. Its note is `note` followed by `detail`. */
static struct change_status make_status(const char *state, const char *note, const char *detail) {
    struct change_status out = {.state = state};
    (void)snprintf(out.note, sizeof out.note, "%s%s", note, detail);
    return out;
}

static struct change_status plain_status(const char *state) {
    return make_status(state, "", "");
}

/* @param in_force  the change applies already, before its commit */
static struct change_status status_of_uncommitted_change(const struct listing *listing,
                                                         bool in_force) {
    return make_status(in_force ? CHANGE_IN_FORCE : "waiting", "not yet confirmed by ",
                       *listing->waits_for != '\0' ? listing->waits_for : "the coordinator");
}

/* ---- live changes ---- */

/* Add the status to an entry, and note the entry as live. This takes over the reference to it. */
static void add_live_change(struct listing *listing, json_t *entry,
                            struct change_status change_status) {
    set_field(entry, "state", json_string(change_status.state));
    set_field(entry, "note", text_to_json_string(change_status.note));
    if (field_equals(entry, "state", CHANGE_IN_FORCE)) {
        (void)json_object_set(listing->in_force, field_text(entry, "of"), entry);
    }
    set_field(listing->live, field_text(entry, "id"), entry);
}

static bool changes_contain_override(const struct conf_changes *changes,
                                     const struct conf_override *override) {
    const struct conf_override *found = conf_override_find(changes, override);
    return found != NULL && !found->over && conf_stamp_compare(&found->last, &override->last) == 0;
}

/* Return whether a committed override has been ended or replaced, but its limit still applies. The
 * end of a lower limit is a raise, which can wait for long. */
static bool end_of_override_waits(const struct listing *listing, const struct daemon *daemon,
                                  const struct conf_override *override) {
    const struct conf_changes *changes = &daemon->changes.now;
    const struct conf_override *next = conf_override_find(changes, override);

    if (override->over || changes_contain_override(changes, override)) {
        return false;
    }
    if (daemon_section_limit_in_force(daemon, override) != override->limit) {
        return false;
    }

    const bool limit_continues = next != NULL && !next->over && next->limit == override->limit;
    return !limit_continues && *listing->waits_for != '\0';
}

/* @param problem  why the override has no effect; NULL: it has one */
static struct change_status status_of_live_override(const struct listing *listing,
                                                    const struct daemon *daemon,
                                                    const struct conf *committed,
                                                    const struct conf_override *override,
                                                    const char *problem) {
    if (problem != NULL) {
        return make_status("without effect", problem, "");
    }
    if (conf_override_is_pause(override) ||
        changes_contain_override(&committed->changes, override)) {
        return plain_status(CHANGE_IN_FORCE);
    }
    return status_of_uncommitted_change(listing, daemon_section_limit_in_force(daemon, override) ==
                                                     override->limit);
}

static struct change_status status_of_live_drain(const struct listing *listing,
                                                 const struct conf_member *member) {
    if (member != NULL && member->drained) {
        return plain_status(CHANGE_IN_FORCE);
    }
    return status_of_uncommitted_change(listing, /* in_force = */ true);
}

/* Add the overrides and the drains of a cluster. */
static void add_live_overrides(struct listing *listing, const struct conf *committed) {
    const struct daemon *daemon = listing->daemon;
    const struct conf_changes *changes = &daemon->changes.now;

    for (uint32_t i = 0; i < changes->overrides; i++) {
        const struct conf_override *override = &changes->override[i];
        if (override->over) {
            continue;
        }

        const char *problem = conf_why_override_is_ineffective(committed, override);
        add_live_change(listing, daemon_audit_override_entry(daemon, override),
                        status_of_live_override(listing, daemon, committed, override, problem));
    }

    for (uint32_t i = 0; i < committed->changes.overrides; i++) {
        const struct conf_override *override = &committed->changes.override[i];
        if (end_of_override_waits(listing, daemon, override)) {
            add_live_change(listing, daemon_audit_override_entry(daemon, override),
                            make_status(CHANGE_IN_FORCE, "its end waits for ", listing->waits_for));
        }
    }

    for (uint32_t i = 0; i < changes->nodes; i++) {
        const struct conf_member *member = conf_member_find(committed, changes->node[i].name);
        if (changes->node[i].drained) {
            add_live_change(listing, daemon_audit_node_entry(daemon, &changes->node[i], "drain"),
                            status_of_live_drain(listing, member));
        }
    }
}

static void add_live_throttles(struct listing *listing) {
    const struct daemon *daemon = listing->daemon;
    struct throttle_entry found;

    for (uint32_t next = 0; control_next_throttle(daemon->control, &next, &found);) {
        const struct conf_override *throttle = &found.override;
        const bool has_risen = conf_override_is_back_off(throttle) && throttle->lowered.times == 0;
        if (!throttle_is_effective(throttle,
                                   control_counter_limit(daemon->control, throttle->counter))) {
            continue;
        }

        control_throttle_as_written(daemon->control, &found.override);
        json_t *entry = daemon_audit_override_entry(daemon, throttle);
        if (back_off_is_provisional(throttle)) { /* the audit log has no entry for it */
            set_field(entry, "from", json_integer(throttle->lowered.goal));
        }
        add_live_change(listing, entry,
                        make_status(CHANGE_IN_FORCE, has_risen ? "has risen to " : "",
                                    has_risen ? log_format_int(throttle->limit).text : ""));
    }
}

/* A pace has no stamp, so the newest entry about it stands for it. */
static void add_live_pace(struct listing *listing, const char *name) {
    const struct audit_log *log = &listing->daemon->auditor->audit_log;

    for (size_t i = 0; i < log->count; i++) {
        if (field_equals(log->entry[i], "of", name)) {
            add_live_change(listing, json_copy(log->entry[i]), plain_status(CHANGE_IN_FORCE));
            return;
        }
    }
}

static void add_live_paces(struct listing *listing) {
    for (uint32_t row = 0; row < PACES_MAX; row++) {
        struct pace_entry entry;
        struct ruleset_match limit;
        struct slotshare_pace_stat stat;

        if (!control_read_pace(listing->daemon->control, row, &entry, &limit)) {
            continue;
        }
        if (entry.delays_mail && !limit.observed) {
            pacing_get_stat(&entry, &stat);
            add_live_pace(listing, stat.name);
        }
    }
}

static void find_live_changes(struct listing *listing) {
    struct daemon *daemon = listing->daemon;
    const struct conf_changes *seen = &daemon->auditor->seen;

    /* Only a single host has these overrides. */
    for (uint32_t i = 0; i < seen->overrides; i++) {
        if (seen->override[i].ms > daemon->now) {
            add_live_change(listing, daemon_audit_override_entry(daemon, &seen->override[i]),
                            plain_status(CHANGE_IN_FORCE));
        }
    }

    add_live_throttles(listing);
    add_live_paces(listing);
    if (!daemon->conf->clustered) {
        return;
    }

    daemon_describe_awaited_members(daemon, listing->waits_for, sizeof listing->waits_for);
    add_live_overrides(listing, daemon->configs.committed.conf);

    listing->members_agree = true;
    daemon_each_member(daemon, member) {
        uint64_t digest = 0;
        if (daemon_member_config_digest(daemon, member, &digest) && listing->members_agree) {
            listing->members_agree = digest == daemon_latest_config(daemon)->digest;
        }
    }
}

/* ---- judging one entry ---- */

/* These functions return the status of an entry, and note it in `listing->later`. So each
 * entry must be judged exactly once, the newest first. */

/* Return the entry that came next after this one with the same topic, node and subject, or NULL.
 * Entries are visited from the newest to the oldest, so this one then takes its place.
 * @param topic  a name for the kinds of entries that can replace each other
 * @param node   "": an entry of any node can replace this one */
static const json_t *exchange_later_entry(struct listing *listing, json_t *entry, const char *topic,
                                          const char *node) {
    char key[KEY_MAX];

    (void)snprintf(key, sizeof key, "%s %s %s", topic, node, field_text(entry, "of"));

    /* The entry stays valid when it is replaced here, because others have references to it. */
    const json_t *later = json_object_get(listing->later, key);
    (void)json_object_set(listing->later, key, entry);
    return later;
}

/* Return the limit "from" or "to" of an entry as an unsigned number, so that "unlimited" (-1) and a
 * missing limit are higher than all others. */
static uint64_t comparable_limit(const json_t *entry, const char *key) {
    if (json_object_get(entry, key) == NULL) {
        return UINT64_MAX;
    }
    return (uint64_t)field_number(entry, key);
}

static bool sets_other_limit(const json_t *later, const json_t *entry) {
    return comparable_limit(later, "to") != comparable_limit(entry, "to");
}

static bool lowers_limit(const json_t *entry) {
    return comparable_limit(entry, "to") < comparable_limit(entry, "from");
}

/* Return the status of an edit on `node` that is not committed yet.
 * @param in_contact  this bridge knows which configuration that node has */
static struct change_status status_of_uncommitted_file(const struct listing *listing,
                                                       const struct daemon *daemon,
                                                       const json_t *entry, const char *node,
                                                       bool in_contact) {
    if (in_contact && listing->members_agree) {
        const bool in_force = core_uses_pending_higher_limit(daemon->core) || lowers_limit(entry);
        return status_of_uncommitted_change(listing, in_force);
    }

    if (in_contact ||
        problem_list_find(&daemon->status.problems, "files-differ", node, NULL) != NULL) {
        return make_status("waiting", "not all hosts have this file", "");
    }
    return make_status("waiting", "no contact with ", node);
}

/* An entry without an "epoch" needs no commit, and so counts as committed. */
static bool edit_is_committed(const struct daemon *daemon, const json_t *entry) {
    return (uint64_t)field_number(entry, "epoch") <= daemon->configs.epoch;
}

/* Return the status of an edit that is in force. An override may hide the limit that it sets. */
static struct change_status status_of_file_in_force(const struct listing *listing,
                                                    const json_t *entry, bool is_of_limit) {
    const json_t *override = json_object_get(listing->in_force, field_text(entry, "of"));
    const bool is_overridden = override != NULL && is_of_limit;

    return make_status(CHANGE_IN_FORCE, is_overridden ? "but now it is " : "",
                       is_overridden ? log_format_int(field_number(override, "to")).text : "");
}

/* Judge an edit of the configuration file. Its entry has an "epoch" if the edit needs a commit, and
 * an empty subject if it is about anything other than the number of one limit. The first row that
 * applies decides:
 *
 *     committed, not of a limit, and its node has a later edit        in force, perhaps in part
 *     its node has a later edit, or a later commit has another limit  replaced
 *     its node has left, and no commit has included the edit          ended
 *     not committed, nor is its node known to have the committed file status_of_uncommitted_file()
 *     otherwise                                                       in force
 */
static struct change_status judge_and_note_file_entry(struct listing *listing, json_t *entry) {
    const struct daemon *daemon = listing->daemon;
    const char *node = field_text(entry, "node");
    const bool is_of_limit = !field_equals(entry, "of", "");
    const bool needs_commit = json_object_get(entry, "epoch") != NULL;
    const struct member *member = daemon_member(daemon, name_hash_text(node));
    uint64_t digest = 0;
    const bool in_contact = daemon_member_config_digest(daemon, member, &digest);
    const bool is_committed = edit_is_committed(daemon, entry);

    /* A later edit on the same node replaces this one, and so does a committed one on any node. */
    const json_t *later_on_node = exchange_later_entry(listing, entry, "file", node);
    const json_t *later_commit = NULL;
    if (needs_commit && is_committed) {
        later_commit = exchange_later_entry(listing, entry, "commit", "");
    }

    /* All settings other than limits share one subject. */
    if (later_on_node != NULL && !is_of_limit && is_committed) {
        return make_status(CHANGE_IN_FORCE, "unless a later file has changed it", "");
    }
    if (later_on_node != NULL || (later_commit != NULL && sets_other_limit(later_commit, entry))) {
        const char *note = is_of_limit ? "" : "by a later file, which may keep some of it";
        return make_status("replaced", note, "");
    }

    const bool node_has_left = daemon->conf->clustered && member == NULL;
    if (node_has_left && (!needs_commit || !is_committed)) {
        return make_status("ended", "that host is no member", "");
    }
    if (!is_committed && (!in_contact || digest != daemon->configs.committed.digest)) {
        return status_of_uncommitted_file(listing, daemon, entry, node, in_contact);
    }

    return status_of_file_in_force(listing, entry, is_of_limit);
}

/* Judge an entry of the kind "override", "reply" or "clear", as if its change were not live. */
static struct change_status judge_and_note_override_entry(struct listing *listing, json_t *entry) {
    const json_t *later = exchange_later_entry(listing, entry, "override", "");
    const json_t *in_force = json_object_get(listing->in_force, field_text(entry, "of"));
    const int64_t until = field_number(entry, "until");

    if (field_equals(entry, "kind", "clear")) {
        if (later != NULL) {
            return plain_status("replaced");
        }
        if (in_force != NULL) {
            return status_of_uncommitted_change(listing, /* in_force = */ false);
        }
        return plain_status(CHANGE_IN_FORCE);
    }

    const bool was_cut_short = later != NULL && field_number(later, "at_ms") / 1000 < until;
    if (was_cut_short) {
        const char *state = field_equals(later, "kind", "clear") ? "cleared" : "replaced";
        return plain_status(state);
    }
    if (in_force != NULL && until > time(NULL)) {
        return plain_status("replaced");
    }
    return plain_status("ended");
}

/* Judge an entry of the kind "add", "remove", "drain" or "resume". */
static struct change_status judge_and_note_node_entry(struct listing *listing, json_t *entry) {
    const struct conf *committed = listing->daemon->configs.committed.conf;
    const struct conf_member *member = conf_member_find(committed, field_text(entry, "of"));
    const bool changes_members =
        field_equals(entry, "kind", "add") || field_equals(entry, "kind", "remove");
    const char *topic = changes_members ? "member" : "drain";

    if (exchange_later_entry(listing, entry, topic, "") != NULL) {
        return plain_status("replaced");
    }
    if (committed != NULL && field_equals(entry, "kind", "drain")) {
        return plain_status("ended"); /* unless judge_and_note_entry() finds it live */
    }

    bool is_committed;
    if (changes_members) {
        is_committed = (member != NULL) == field_equals(entry, "kind", "add");
    } else {
        is_committed = member == NULL || !member->drained;
    }

    if (is_committed) {
        return plain_status(CHANGE_IN_FORCE);
    }
    if (listing->daemon->configs.pending.conf != NULL) {
        return status_of_uncommitted_change(listing, /* in_force = */ false);
    }
    return plain_status("ended");
}

static struct change_status judge_and_note_stated_usage_entry(struct listing *listing,
                                                              json_t *entry) {
    if (exchange_later_entry(listing, entry, "quota", "") != NULL) {
        return plain_status("replaced");
    }

    const bool is_in_window = field_number(entry, "until") > time(NULL);
    return plain_status(is_in_window ? CHANGE_IN_FORCE : "ended");
}

static struct change_status judge_and_note_entry_by_kind(struct listing *listing, json_t *entry) {
    if (field_equals(entry, "kind", "file")) {
        return judge_and_note_file_entry(listing, entry);
    }
    if (field_equals(entry, "kind", "override") || field_equals(entry, "kind", "reply") ||
        field_equals(entry, "kind", "clear")) {
        return judge_and_note_override_entry(listing, entry);
    }
    return judge_and_note_node_entry(listing, entry);
}

static struct change_status judge_and_note_entry(struct listing *listing, json_t *entry) {
    if (field_equals(entry, "kind", "quota")) {
        return judge_and_note_stated_usage_entry(listing, entry);
    }

    /* Judge a live entry, too, so that it is noted as the later one of its subject. */
    const json_t *live = json_object_get(listing->live, field_text(entry, "id"));
    const struct change_status change_status = judge_and_note_entry_by_kind(listing, entry);
    if (live != NULL) {
        return make_status(field_text(live, "state"), field_text(live, "note"), "");
    }
    return change_status;
}

/* ---- the list ---- */

/* Return the field "what" of a row as a new string, such as "mta1 drained". */
static json_t *describe_audit_entry(const json_t *entry) {
    enum { KIND, PHRASE, COLUMNS };
    static const char *const deeds[][COLUMNS] = {{"drain", "drained"},
                                                 {"resume", "resumed"},
                                                 {"add", "added to the members"},
                                                 {"remove", "removed from the members"},
                                                 {"clear", "override cleared"}};
    const struct limit_title title = limit_title(field_text(entry, "of"));
    const bool is_of_counter = json_object_get(entry, "counter") != NULL;
    const char *subject = is_of_counter ? title.text : field_text(entry, "of");
    const bool has_from = json_object_get(entry, "from") != NULL;
    const bool has_to = json_object_get(entry, "to") != NULL;

    for (size_t i = 0; i < ARRAY_SIZE(deeds); i++) {
        if (field_equals(entry, "kind", deeds[i][KIND])) {
            return json_sprintf("%s %s", subject, deeds[i][PHRASE]);
        }
    }

    if (has_from && has_to) {
        return json_sprintf("%s %s -> %s", subject,
                            text_format_limit(field_number(entry, "from")).text,
                            text_format_limit(field_number(entry, "to")).text);
    }
    if (has_to) {
        return json_sprintf("%s set to %s", subject,
                            text_format_limit(field_number(entry, "to")).text);
    }
    if (has_from) {
        return json_sprintf("%s removed, was %s", subject,
                            text_format_limit(field_number(entry, "from")).text);
    }
    return json_string(field_text(entry, "what"));
}

/* Word the row of an entry of a pause as the command that has made it. */
static void reword_row_of_pause(json_t *row) {
    const struct pause_name name = pause_name_of_counter(field_text(row, "counter"));
    if (name.kind == PAUSE_NONE) {
        return;
    }

    const bool ends = field_equals(row, "kind", "clear");
    const struct pause_words words = pause_words(&name);
    set_field(row, "what", json_sprintf("%s %s", ends ? "resume" : "pause", words.text));
    set_field(row, "kind", json_string(ends ? "pause-end" : "pause"));
    set_field(row, "of", json_string(words.text));

    (void)json_object_del(row, "counter");
    (void)json_object_del(row, "from");
    (void)json_object_del(row, "to");
    if (ends || !pause_has_end(field_number(row, "until"))) {
        (void)json_object_del(row, "until");
    }
}

/* Make a row of the list. Copy only fields of the right type, because other members wrote them. */
static json_t *make_output_row(const json_t *entry, const struct change_status *change_status) {
    static const char *const texts[] = {"of", "counter", "user", "reason", "reply", "how"};
    static const char *const numbers[] = {"from", "to", "until"};

    /* clang-format off */
    json_t *row = json_pack("{s:I, s:s, s:o, s:[s], s:s, s:o*}",
        "at", (json_int_t)(field_number(entry, "at_ms") / 1000),
        "kind", field_text(entry, "kind"),
        "what", describe_audit_entry(entry),
        "nodes", field_text(entry, "node"),
        "state", change_status->state,
        "note", text_json_if_nonempty(change_status->note));
    /* clang-format on */

    for (size_t i = 0; i < ARRAY_SIZE(texts); i++) {
        set_field(row, texts[i], text_json_if_nonempty(field_text(entry, texts[i])));
    }
    for (size_t i = 0; i < ARRAY_SIZE(numbers); i++) {
        json_t *number = json_object_get(entry, numbers[i]);
        (void)json_object_set(row, numbers[i], json_is_integer(number) ? number : NULL);
    }

    reword_row_of_pause(row);
    return row;
}

/* Rows that agree in these fields can be merged. */
static const char *const merge_fields[] = {"kind", "what",  "user", "reason",
                                           "how",  "state", "note"};

static bool is_same_edit(const json_t *later, const json_t *row) {
    if (field_number(later, "at") - field_number(row, "at") >= MERGE_WITHIN_S) {
        return false;
    }

    for (size_t i = 0; i < ARRAY_SIZE(merge_fields); i++) {
        if (!field_equals(later, merge_fields[i], field_text(row, merge_fields[i]))) {
            return false;
        }
    }
    return true;
}

/* Return whether the list has a row for the same command, because a pause has several entries. */
static bool repeats_row_of_pause(const json_t *rows, const json_t *row) {
    const bool is_of_pause =
        field_equals(row, "kind", "pause") || field_equals(row, "kind", "pause-end");

    for (size_t i = json_array_size(rows); is_of_pause && i > 0; i--) {
        const json_t *later = json_array_get(rows, i - 1);
        if (field_number(later, "at") - field_number(row, "at") > 1) {
            return false;
        }
        if (is_same_edit(later, row)) {
            return true;
        }
    }
    return false;
}

static bool lacks_node(const json_t *nodes, const json_t *node) {
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        if (json_equal(json_array_get(nodes, i), node)) {
            return false;
        }
    }
    return true;
}

/* If this row is an edit of the file, and the same user has made the same edit on other nodes at
 * about that time, add its node to the row of those.
 * @return false: there is no such row */
static bool merge_into_identical_row(json_t *rows, const json_t *row) {
    json_t *node = json_array_get(json_object_get(row, "nodes"), 0);

    for (size_t i = json_array_size(rows); field_equals(row, "kind", "file") && i > 0; i--) {
        const json_t *later = json_array_get(rows, i - 1);
        json_t *nodes = json_object_get(later, "nodes");

        if (is_same_edit(later, row) && lacks_node(nodes, node)) {
            return json_array_insert(nodes, 0, node) == 0;
        }
    }
    return false;
}

/* Return the entries of the audit log, and those of live changes that it lacks, the newest first.
 * The log lacks a change that is too old.
 * @return an array to free(), which holds no references; NULL: out of memory */
static json_t **collect_audit_entries(const struct listing *listing, size_t *count) {
    const struct audit_log *audit_log = &listing->daemon->auditor->audit_log;
    json_t **entries =
        calloc(audit_log->count + json_object_size(listing->live) + 1, sizeof(json_t *));
    json_t *not_logged = json_copy(listing->live);
    const char *id;
    json_t *entry;

    *count = 0;
    if (entries == NULL) {
        json_decref(not_logged);
        return NULL;
    }

    for (size_t i = 0; i < audit_log->count; i++) {
        entries[(*count)++] = audit_log->entry[i];
        (void)json_object_del(not_logged, field_text(audit_log->entry[i], "id"));
    }
    json_object_foreach(not_logged, id, entry) {
        entries[(*count)++] = entry;
    }
    qsort(entries, *count, sizeof(json_t *), audit_log_compare_newest_first);

    json_decref(not_logged);
    return entries;
}

static bool entry_matches_search(const json_t *entry, const char *find) {
    return strcasestr(field_text(entry, "of"), find) != NULL ||
           strcasestr(field_text(entry, "counter"), find) != NULL ||
           strcasestr(field_text(entry, "what"), find) != NULL;
}

/* Return whether this is a live change, a drain that is in force, or a change that still waits. */
static bool is_listed_at_any_age(const struct listing *listing, json_t *const *entry,
                                 const struct change_status *change_status) {
    if (json_object_get(listing->live, field_text(*entry, "id")) != NULL) {
        return true;
    }
    if (strcmp(change_status->state, "waiting") == 0) {
        return true;
    }
    return field_equals(*entry, "kind", "drain") &&
           strcmp(change_status->state, CHANGE_IN_FORCE) == 0;
}

json_t *daemon_audit_query(void *daemon, int64_t since, const char *find) {
    struct listing listing = {
        .daemon = daemon, .live = json_object(), .in_force = json_object(), .later = json_object()};
    json_t *rows = json_array();
    json_t **entries = NULL;
    size_t count = 0;
    json_int_t left_out = 0;

    if (listing.daemon->auditor != NULL) {
        find_live_changes(&listing);
        entries = collect_audit_entries(&listing, &count);
    }

    for (size_t i = 0; i < count; i++) {
        const struct change_status change_status = judge_and_note_entry(&listing, entries[i]);
        const bool is_too_old = !is_listed_at_any_age(&listing, &entries[i], &change_status) &&
                                field_number(entries[i], "at_ms") / 1000 < since;
        if (is_too_old || !entry_matches_search(entries[i], find)) {
            continue;
        }

        json_t *row = NULL;
        if (json_array_size(rows) < LISTED_MAX) {
            row = make_output_row(entries[i], &change_status);
        }
        if (row == NULL) {
            left_out++;
        } else if (!repeats_row_of_pause(rows, row) && !merge_into_identical_row(rows, row)) {
            (void)json_array_append(rows, row);
        }
        json_decref(row);
    }

    free(entries);
    json_decref(listing.live);
    json_decref(listing.in_force);
    json_decref(listing.later);
    return json_pack("{s:I, s:o, s:I}", "since", (json_int_t)since, "changes", rows, "left_out",
                     left_out);
}
