/* SPDX-License-Identifier: MIT */
/*
 * List the audit log, and say of each change whether it is still in force. That status is computed
 * for each query, by comparing the entry with the current limits and members. It is not stored in
 * the entry, because only the node that made a change could update it, and that node may be down.
 */
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "bridge/daemon/audit/write.h"
#include "bridge/daemon/base/members.h"
#include "bridge/daemon/config/propose.h"
#include "conf/backoff/policy.h"
#include "shm/monitor/bridge_reply.h"

enum { LISTED_MAX = 1000, TOGETHER_MS = 3600000, KEY_MAX = 2 * AUDIT_LOG_ENTRY_MAX };

struct change_status {
    const char *state;
    char note[1100];
};

struct listing {
    struct daemon *daemon;
    json_t *live;     /* by id: overrides, throttles and drains that have not ended */
    json_t *covered;  /* by "of": one of them that is in force */
    json_t *later;    /* by subject: the oldest entry of those that were judged */
    char waits[1024]; /* what the pending configuration waits for; "": there is none */
    bool agreed;      /* all members in contact have the same configuration */
};

/* Make the status of a change. Its note is `note` followed by `more`. */
static struct change_status make_change_status(const char *state, const char *note,
                                               const char *more) {
    struct change_status out = {.state = state};
    (void)snprintf(out.note, sizeof out.note, "%s%s", note, more);
    return out;
}

static struct change_status status_of_uncommitted_change(const struct listing *listing,
                                                         bool in_force) {
    return make_change_status(in_force ? CHANGE_IN_FORCE : "waiting", "not yet confirmed by ",
                              *listing->waits != '\0' ? listing->waits : "the coordinator");
}

/* ---- what has not ended ---- */

static void add_active_change_to_listing(struct listing *listing, json_t *entry,
                                         struct change_status change_status) {
    set_field(entry, "state", json_string(change_status.state));
    set_field(entry, "note", text_to_json_string(change_status.note));
    if (field_equals(entry, "state", CHANGE_IN_FORCE)) {
        (void)json_object_set(listing->covered, field_text(entry, "of"), entry);
    }
    set_field(listing->live, field_text(entry, "id"), entry);
}

static bool changes_contain_override(const struct conf_changes *changes,
                                     const struct conf_override *override) {
    const struct conf_override *found = conf_override_find(changes, override);
    return found != NULL && !found->over && conf_stamp_compare(&found->last, &override->last) == 0;
}

static void add_live_overrides(struct listing *listing, const struct conf *committed) {
    const struct daemon *daemon = listing->daemon;
    const struct conf_changes *now = &daemon->changes.now;
    for (uint32_t i = 0; i < now->overrides; i++) {
        const struct conf_override *one = &now->override[i];
        if (one->over) {
            continue;
        }
        const char *problem = conf_why_override_is_ineffective(committed, one);
        add_active_change_to_listing(
            listing, audit_override_entry(daemon, one),
            problem != NULL ? make_change_status("without effect", problem, "")
            : changes_contain_override(&committed->changes, one)
                ? make_change_status(CHANGE_IN_FORCE, "", "")
                : status_of_uncommitted_change(listing,
                                               daemon_committed_limit(daemon, one) == one->limit));
    }
    /* The end of a lower limit is a raise, which can wait for long. */
    for (uint32_t i = 0; i < committed->changes.overrides; i++) {
        const struct conf_override *one = &committed->changes.override[i];
        const struct conf_override *next = conf_override_find(now, one);
        if (!one->over && !changes_contain_override(now, one) &&
            daemon_committed_limit(daemon, one) == one->limit &&
            (next == NULL || next->over || next->limit != one->limit) && *listing->waits != '\0') {
            add_active_change_to_listing(
                listing, audit_override_entry(daemon, one),
                make_change_status(CHANGE_IN_FORCE, "its end waits for ", listing->waits));
        }
    }
    for (uint32_t i = 0; i < now->nodes; i++) {
        const struct conf_member *member = conf_member_find(committed, now->node[i].name);
        if (now->node[i].drained) {
            add_active_change_to_listing(listing, audit_node_entry(daemon, &now->node[i], "drain"),
                                         member != NULL && member->drained
                                             ? make_change_status(CHANGE_IN_FORCE, "", "")
                                             : status_of_uncommitted_change(listing, true));
        }
    }
}

static void add_live_throttles(struct listing *listing) {
    const struct daemon *daemon = listing->daemon;
    struct throttle_entry found;
    for (uint32_t next = 0; control_next_throttle(daemon->control, &next, &found);) {
        const struct conf_override *one = &found.override;
        const bool climbs = conf_override_is_back_off(one) && one->lowered.times == 0;
        if (throttle_is_effective(one, control_counter_limit(daemon->control, one->counter))) {
            json_t *entry = audit_override_entry(daemon, one);
            if (back_off_is_provisional(one)) { /* the audit log has no entry for it */
                set_field(entry, "from", json_integer(one->lowered.goal));
            }
            add_active_change_to_listing(
                listing, entry,
                make_change_status(CHANGE_IN_FORCE, climbs ? "has risen to " : "",
                                   climbs ? log_format_int(one->limit).text : ""));
        }
    }
}

/* A pace has no stamp, so the newest entry about it stands for it. */
static void add_live_pace(struct listing *listing, const char *name) {
    const struct audit_log *log = &listing->daemon->auditor->audit_log;
    for (size_t i = 0; i < log->count; i++) {
        if (field_equals(log->entry[i], "of", name)) {
            add_active_change_to_listing(listing, json_copy(log->entry[i]),
                                         make_change_status(CHANGE_IN_FORCE, "", ""));
            return;
        }
    }
}

static void add_live_paces(struct listing *listing) {
    for (uint32_t row = 0; row < PACES_MAX; row++) {
        struct pace_entry entry;
        struct ruleset_match limit;
        struct slotshare_pace_stat stat;
        if (control_read_pace(listing->daemon->control, row, &entry, &limit) && entry.delays_mail &&
            !limit.observed) {
            pacing_get_stat(&entry, &stat);
            add_live_pace(listing, stat.name);
        }
    }
}

static void find_live_changes(struct listing *listing) {
    struct daemon *daemon = listing->daemon;
    const struct conf_changes *seen = &daemon->auditor->seen;
    for (uint32_t i = 0; i < seen->overrides; i++) {
        if (seen->override[i].ms > daemon->now) {
            add_active_change_to_listing(listing, audit_override_entry(daemon, &seen->override[i]),
                                         make_change_status(CHANGE_IN_FORCE, "", ""));
        }
    }
    add_live_throttles(listing);
    add_live_paces(listing);
    if (!daemon->conf->clustered) {
        return;
    }
    daemon_describe_awaited_members(daemon, listing->waits, sizeof listing->waits);
    add_live_overrides(listing, daemon->configs.committed.conf);
    listing->agreed = true;
    daemon_each_member(daemon, member) {
        uint64_t digest = 0;
        if (daemon_member_config_digest(daemon, member, &digest)) {
            listing->agreed = listing->agreed && digest == daemon_latest_config(daemon)->digest;
        }
    }
}

/* ---- one entry ---- */

/* Return the entry that came after this one about the same subject, and take its place. */
static const json_t *exchange_later_entry_of_subject(struct listing *listing, json_t *entry,
                                                     const char *subject, const char *node) {
    char key[KEY_MAX];
    (void)snprintf(key, sizeof key, "%s %s %s", subject, node, field_text(entry, "of"));
    const json_t *later = json_object_get(listing->later, key); /* others have references, too */
    (void)json_object_set(listing->later, key, entry);
    return later;
}

/* Return the limit after or before a change, so that no limit is the highest. */
static uint64_t audit_limit_as_ordered_number(const json_t *entry, const char *key) {
    return json_object_get(entry, key) != NULL ? (uint64_t)field_number(entry, key) : UINT64_MAX;
}

static struct change_status file_change_status(struct listing *listing, json_t *entry) {
    const struct daemon *daemon = listing->daemon;
    const char *node = field_text(entry, "node");
    const bool limit = !field_equals(entry, "of", "");
    const bool shared = json_object_get(entry, "epoch") != NULL;
    const struct member *member = daemon_member(daemon, name_hash_text(node));
    uint64_t digest = 0;
    const bool contact = daemon_member_config_digest(daemon, member, &digest);
    const bool committed = (uint64_t)field_number(entry, "epoch") <= daemon->configs.epoch;
    const json_t *here = exchange_later_entry_of_subject(listing, entry, "file", node);
    const json_t *anywhere =
        shared && committed ? exchange_later_entry_of_subject(listing, entry, "commit", "") : NULL;
    if (here != NULL && !limit && committed) { /* all other settings share one subject */
        return make_change_status(CHANGE_IN_FORCE, "unless a later file has changed it", "");
    }
    if (here != NULL || (anywhere != NULL && audit_limit_as_ordered_number(anywhere, "to") !=
                                                 audit_limit_as_ordered_number(entry, "to"))) {
        return make_change_status("replaced",
                                  limit ? "" : "by a later file, which may keep some of it", "");
    }
    if (daemon->conf->clustered && member == NULL && (!shared || !committed)) {
        return make_change_status("ended", "that host is no member", "");
    }
    if (!committed && (!contact || digest != daemon->configs.committed.digest)) {
        if (!contact || !listing->agreed) {
            const bool known = contact || problem_list_find(&daemon->status.problems,
                                                            "files-differ", node, NULL) != NULL;
            return make_change_status("waiting",
                                      known ? "not all hosts have this file" : "no contact with ",
                                      known ? "" : node);
        }
        return status_of_uncommitted_change(listing,
                                            core_uses_pending_higher_limit(daemon->core) ||
                                                audit_limit_as_ordered_number(entry, "to") <
                                                    audit_limit_as_ordered_number(entry, "from"));
    }
    const json_t *cover = json_object_get(listing->covered, field_text(entry, "of"));
    return make_change_status(
        CHANGE_IN_FORCE, cover != NULL && limit ? "but now it is " : "",
        cover != NULL && limit ? log_format_int(field_number(cover, "to")).text : "");
}

static struct change_status status_of_override_entry(struct listing *listing, json_t *entry) {
    const json_t *later = exchange_later_entry_of_subject(listing, entry, "override", "");
    const json_t *cover = json_object_get(listing->covered, field_text(entry, "of"));
    const int64_t until = field_number(entry, "until");
    if (field_equals(entry, "kind", "clear")) {
        return later != NULL   ? make_change_status("replaced", "", "")
               : cover != NULL ? status_of_uncommitted_change(listing, false)
                               : make_change_status(CHANGE_IN_FORCE, "", "");
    }
    if (later != NULL && field_number(later, "at_ms") / 1000 < until) {
        return make_change_status(field_equals(later, "kind", "clear") ? "cleared" : "replaced", "",
                                  "");
    }
    return make_change_status(cover != NULL && until > time(NULL) ? "replaced" : "ended", "", "");
}

static struct change_status node_change_status(struct listing *listing, json_t *entry) {
    const struct conf *committed = listing->daemon->configs.committed.conf;
    const struct conf_member *member = conf_member_find(committed, field_text(entry, "of"));
    const bool lists = field_equals(entry, "kind", "add") || field_equals(entry, "kind", "remove");
    if (exchange_later_entry_of_subject(listing, entry, lists ? "member" : "drain", "") != NULL) {
        return make_change_status("replaced", "", "");
    }
    if (committed != NULL && field_equals(entry, "kind", "drain")) {
        return make_change_status("ended", "", ""); /* unless it is live */
    }
    const bool done = lists ? (member != NULL) == field_equals(entry, "kind", "add")
                            : member == NULL || !member->drained;
    return done ? make_change_status(CHANGE_IN_FORCE, "", "")
           : listing->daemon->configs.pending.conf != NULL
               ? status_of_uncommitted_change(listing, false)
               : make_change_status("ended", "", "");
}

static struct change_status stated_usage_status(struct listing *listing, json_t *entry) {
    if (exchange_later_entry_of_subject(listing, entry, "quota", "") != NULL) {
        return make_change_status("replaced", "", "");
    }
    return make_change_status(field_number(entry, "until") > time(NULL) ? CHANGE_IN_FORCE : "ended",
                              "", "");
}

/* Call it for all entries, the newest first. */
static struct change_status status_of_audit_entry(struct listing *listing, json_t *entry) {
    if (field_equals(entry, "kind", "quota")) {
        return stated_usage_status(listing, entry);
    }
    const json_t *live = json_object_get(listing->live, field_text(entry, "id"));
    const struct change_status change_status =
        field_equals(entry, "kind", "file") ? file_change_status(listing, entry)
        : field_equals(entry, "kind", "override") || field_equals(entry, "kind", "reply") ||
                field_equals(entry, "kind", "clear")
            ? status_of_override_entry(listing, entry)
            : node_change_status(listing, entry);
    return live != NULL
               ? make_change_status(field_text(live, "state"), field_text(live, "note"), "")
               : change_status;
}

/* ---- the list ---- */

static json_t *describe_audit_entry(const json_t *entry) {
    static const char *const deeds[][2] = {{"drain", "drained"},
                                           {"resume", "resumed"},
                                           {"add", "added to the members"},
                                           {"remove", "removed from the members"},
                                           {"clear", "override cleared"}};
    const char *of = field_text(entry, "of");
    const bool from = json_object_get(entry, "from") != NULL;
    const bool to = json_object_get(entry, "to") != NULL;
    for (size_t i = 0; i < sizeof deeds / sizeof *deeds; i++) {
        if (field_equals(entry, "kind", deeds[i][0])) {
            return json_sprintf("%s %s", of, deeds[i][1]);
        }
    }
    return from && to ? json_sprintf("%s %s -> %s", of,
                                     text_format_limit(field_number(entry, "from")).text,
                                     text_format_limit(field_number(entry, "to")).text)
           : to
               ? json_sprintf("%s set to %s", of, text_format_limit(field_number(entry, "to")).text)
           : from ? json_sprintf("%s removed, was %s", of,
                                 text_format_limit(field_number(entry, "from")).text)
                  : json_string(field_text(entry, "what"));
}

/* Make a row of the list. Copy only fields of the right type, because members wrote them. */
static json_t *make_output_row(const json_t *entry, const struct change_status *change_status) {
    static const char *const texts[] = {"of", "counter", "user", "reason", "reply", "how"};
    static const char *const numbers[] = {"from", "to", "until"};
    json_t *row = json_pack("{s:I, s:s, s:o, s:[s], s:s, s:o*}", "at",
                            (json_int_t)(field_number(entry, "at_ms") / 1000), "kind",
                            field_text(entry, "kind"), "what", describe_audit_entry(entry), "nodes",
                            field_text(entry, "node"), "state", change_status->state, "note",
                            text_json_if_nonempty(change_status->note));
    for (size_t i = 0; i < sizeof texts / sizeof *texts; i++) {
        set_field(row, texts[i], text_json_if_nonempty(field_text(entry, texts[i])));
    }
    for (size_t i = 0; i < sizeof numbers / sizeof *numbers; i++) {
        json_t *number = json_object_get(entry, numbers[i]);
        (void)json_object_set(row, numbers[i], json_is_integer(number) ? number : NULL);
    }
    return row;
}

/* Add the node of a file's row to a later row, if the same user has done the same there.
 * @return false: there is no such row */
static bool merge_into_identical_row(json_t *rows, const json_t *row) {
    static const char *const same[] = {"kind", "what", "user", "reason", "how", "state", "note"};
    json_t *node = json_array_get(json_object_get(row, "nodes"), 0);
    for (size_t i = json_array_size(rows); field_equals(row, "kind", "file") && i > 0; i--) {
        const json_t *later = json_array_get(rows, i - 1);
        json_t *nodes = json_object_get(later, "nodes");
        bool equal = field_number(later, "at") - field_number(row, "at") < TOGETHER_MS / 1000;
        for (size_t j = 0; equal && j < sizeof same / sizeof *same; j++) {
            equal = field_equals(later, same[j], field_text(row, same[j]));
        }
        for (size_t j = 0; equal && j < json_array_size(nodes); j++) {
            equal = !json_equal(json_array_get(nodes, j), node);
        }
        if (equal) {
            return json_array_insert(nodes, 0, node) == 0;
        }
    }
    return false;
}

/* Return the entries of the audit log, and those of live changes that it lacks, the newest first.
 * These are too old, or from a member of an earlier version. free() the array. */
static json_t **collect_audit_entries(const struct listing *listing, size_t *count) {
    const struct audit_log *audit_log = &listing->daemon->auditor->audit_log;
    json_t **all = calloc(audit_log->count + json_object_size(listing->live) + 1, sizeof(json_t *));
    json_t *lacking = json_copy(listing->live);
    const char *id;
    json_t *entry;
    *count = 0;
    for (size_t i = 0; all != NULL && i < audit_log->count; i++) {
        all[(*count)++] = audit_log->entry[i];
        (void)json_object_del(lacking, field_text(audit_log->entry[i], "id"));
    }
    if (all != NULL) {
        json_object_foreach(lacking, id, entry) {
            all[(*count)++] = entry;
        }
        qsort(all, *count, sizeof(json_t *), audit_log_compare_newest_first);
    }
    json_decref(lacking);
    return all;
}

static bool entry_matches_search(const json_t *entry, const char *find) {
    return strcasestr(field_text(entry, "of"), find) != NULL ||
           strcasestr(field_text(entry, "counter"), find) != NULL ||
           strcasestr(field_text(entry, "what"), find) != NULL;
}

json_t *daemon_audit_query(void *daemon, int64_t since, const char *find) {
    struct listing listing = {
        .daemon = daemon, .live = json_object(), .covered = json_object(), .later = json_object()};
    json_t *rows = json_array();
    json_t **all = NULL;
    size_t count = 0;
    json_int_t left_out = 0;
    if (listing.daemon->auditor != NULL) {
        find_live_changes(&listing);
        all = collect_audit_entries(&listing, &count);
    }
    for (size_t i = 0; i < count; i++) {
        const struct change_status change_status = status_of_audit_entry(&listing, all[i]);
        const bool lasts = json_object_get(listing.live, field_text(all[i], "id")) != NULL ||
                           strcmp(change_status.state, "waiting") == 0 ||
                           (field_equals(all[i], "kind", "drain") &&
                            strcmp(change_status.state, CHANGE_IN_FORCE) == 0);
        if ((!lasts && field_number(all[i], "at_ms") / 1000 < since) ||
            !entry_matches_search(all[i], find)) {
            continue;
        }
        json_t *row =
            json_array_size(rows) < LISTED_MAX ? make_output_row(all[i], &change_status) : NULL;
        left_out += row == NULL;
        if (row != NULL && !merge_into_identical_row(rows, row)) {
            (void)json_array_append(rows, row);
        }
        json_decref(row);
    }
    free(all);
    json_decref(listing.live);
    json_decref(listing.covered);
    json_decref(listing.later);
    return json_pack("{s:I, s:o, s:I}", "since", (json_int_t)since, "changes", rows, "left_out",
                     left_out);
}
