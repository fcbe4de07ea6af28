/* SPDX-License-Identifier: MIT */
#include "shm/monitor/trouble.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "shm/monitor/answer.h"
#include "shm/monitor/clock.h"
#include "shm/monitor/text.h"
#include "shm/monitor/view.h"
#include "shm/monitor/without_slot.h"

enum {
    OF_A_KIND = 3,
    FULL_PERCENT = 90,
    SILENT_MS = 10000, /* a bridge that restarts is silent for less */
};

#define PLAIN "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._:-@%+/,"

void trouble_add(struct troubles *out, enum trouble_level level, const char *format, ...) {
    va_list arguments;
    size_t at = out->count;
    if (out->count == TROUBLES_MAX) {
        return;
    }
    for (; at > 0 && out->row[at - 1].level < level; at--) {
        out->row[at] = out->row[at - 1];
    }
    out->row[at].level = level;
    va_start(arguments, format);
    /* NOLINTNEXTLINE(clang-analyzer-valist.Uninitialized): va_start() is above */
    (void)vsnprintf(out->row[at].text, sizeof out->row[at].text, format, arguments);
    va_end(arguments);
    text_make_utf8(out->row[at].text);
    out->count++;
}

void trouble_add_certificates(struct troubles *out, int64_t end) {
    enum { DAY_S = 86400 };
    const int64_t left = end - time(NULL);
    if (end != 0 && left <= 0) {
        trouble_add(out, TROUBLE_CRITICAL,
                    "the certificate of this node or its CA has expired: members cannot connect "
                    "again; make a new one: slotshare pki");
    } else if (end != 0 && left < TROUBLE_RENEW_S) {
        trouble_add(out, TROUBLE_WARNING,
                    "the certificate of this node or its CA expires in %" PRId64
                    " days; make a new one: slotshare pki",
                    left / DAY_S);
    }
}

/* ---- limits ---- */

static bool holds_back(const struct counter_row *row) {
    return !row->stat.observed && (row->stat.waiting > 0 || row->refusals_rate > 0);
}

/* Has an operator or a receiver's reply set the limit, not the file? */
static bool is_overridden(const struct counter_row *row) {
    return row->stat.lowered || strncmp(row->stat.source, "override until ", 15) == 0;
}

int trouble_by_need(const void *one, const void *other) {
    const struct counter_row *a = one, *b = other;
    if (a->stat.longest_wait_ms != b->stat.longest_wait_ms) {
        return a->stat.longest_wait_ms > b->stat.longest_wait_ms ? -1 : 1;
    }
    if (a->refusals_rate != b->refusals_rate && (a->refusals_rate > 0 || b->refusals_rate > 0)) {
        return a->refusals_rate > b->refusals_rate ? -1 : 1;
    }
    if (is_overridden(a) != is_overridden(b)) {
        return is_overridden(a) ? -1 : 1;
    }
    return snapshot_by_use(one, other);
}

static int by_need(const void *one, const void *other) {
    return trouble_by_need(*(const void *const *)one, *(const void *const *)other);
}

/* Write ", override for another 59m", or also the reply that has lowered the limit. The source is
 * "override until TIME, then ..." or "lowered until TIME by reply "...", then ...". */
static void describe_override(const char *source, char *out, size_t size) {
    struct tm utc = {0};
    const char *until = strstr(source, " until ");
    const char *rest =
        until != NULL ? strptime(until + strlen(" until "), "%Y-%m-%dT%H:%M:%SZ", &utc) : NULL;
    const char *end = rest != NULL ? strstr(rest, ", then ") : NULL;
    if (end != NULL) {
        const int64_t left = (int64_t)timegm(&utc) * 1000 - clock_of(CLOCK_REALTIME);
        (void)snprintf(out, size, ", %.*s for another %s%.*s", (int)(until - source), source,
                       text_age(left).text, (int)(end - rest), rest);
    }
}

/* Write "5 of 5 in use, override for another 59m". */
static void describe_limit(const struct snapshot *snapshot, const struct counter_row *row,
                           char *out, size_t size) {
    const struct slotshare_counter_stat *stat = &row->stat;
    const bool clustered = snapshot->segment.stat.clustered != 0;
    char window[32] = "";
    char share[64] = "";
    if (stat->seconds != 0) {
        (void)snprintf(window, sizeof window, " within %u s", stat->seconds);
    }
    if (clustered && stat->share >= 0 && stat->cluster_in_use < stat->limit) {
        (void)snprintf(share, sizeof share, ", %d of %d of this node", stat->in_use, stat->share);
    }
    const int length = stat->limit == 0
                           ? snprintf(out, size, "closed by the limit 0")
                           : snprintf(out, size, "%d of %d in use%s%s", stat->cluster_in_use,
                                      stat->limit, window, share);
    if (is_overridden(row) && length > 0 && (size_t)length < size) {
        describe_override(stat->source, out + length, size - (size_t)length);
    }
}

static void add_waiting(const struct snapshot *snapshot, const struct counter_row *row,
                        int64_t wait_ms, struct troubles *out) {
    char limit[400];
    describe_limit(snapshot, row, limit, sizeof limit);
    /* Only a name that a shell takes as it is. */
    const char *name = row->stat.name[strspn(row->stat.name, PLAIN)] == '\0' ? row->stat.name : "";
    const char *why = *name != '\0' ? "; why: slotshare explain " : "";
    if (row->stat.waiting > 0) {
        trouble_add(out, row->stat.longest_wait_ms > wait_ms ? TROUBLE_WARNING : TROUBLE_NOTE,
                    "%s: mail waits for %s; %s%s%s", row->stat.name,
                    text_age(row->stat.longest_wait_ms).text, limit, why, name);
    } else {
        trouble_add(out, TROUBLE_NOTE, "%s: refuses connections; %s%s%s", row->stat.name, limit,
                    why, name);
    }
}

static void add_limits(const struct snapshot *snapshot, int64_t wait_ms, struct troubles *out) {
    size_t count = 0;
    size_t waits = 0;
    size_t lower = 0;
    const void **list = view_list(snapshot, VIEW_COUNTERS, &count);
    if (list != NULL) {
        qsort(list, count, sizeof *list, by_need);
    }
    for (size_t i = 0; list != NULL && i < count; i++) {
        const struct counter_row *row = list[i];
        if (holds_back(row)) {
            if (waits++ < OF_A_KIND) {
                add_waiting(snapshot, row, wait_ms, out);
            }
        } else if (is_overridden(row) && lower++ < OF_A_KIND) {
            char limit[400];
            describe_limit(snapshot, row, limit, sizeof limit);
            trouble_add(out, TROUBLE_NOTE, "%s: %s; who: slotshare override list", row->stat.name,
                        limit);
        }
    }
    free(list);
    if (waits > OF_A_KIND) {
        trouble_add(out, TROUBLE_NOTE, "%zu more limit%s mail back", waits - OF_A_KIND,
                    waits - OF_A_KIND == 1 ? " holds" : "s hold");
    }
    if (lower > OF_A_KIND) {
        trouble_add(out, TROUBLE_NOTE, "%zu more limit%s overridden: slotshare override list",
                    lower - OF_A_KIND, lower - OF_A_KIND == 1 ? " is" : "s are");
    }
}

/* ---- receivers, members, this node ---- */

static void add_blocked(const struct snapshot *snapshot, struct troubles *out) {
    for (size_t i = 0; i < snapshot->blocked_count; i++) {
        const struct slotshare_blocked_stat *blocked = &snapshot->blocked[i];
        trouble_add(out, TROUBLE_WARNING, "%s blocks this host for %s: %s", blocked->receiver,
                    text_age((int64_t)blocked->age_ms).text, blocked->reply);
    }
}

static void add_members(const struct snapshot *snapshot, struct troubles *out) {
    const struct slotshare_segment_stat *stat = &snapshot->segment.stat;
    if (snapshot->bulletin.text[BULLETIN_START_WAITS][0] != '\0') {
        return; /* it is not dead, but knows nothing yet */
    }
    if (stat->clustered && !stat->bridge_alive) {
        trouble_add(out, TROUBLE_CRITICAL,
                    "the bridge is dead: this node keeps to its reserves; start it");
        return; /* so nothing is known about the others */
    }
    if (stat->clustered && !stat->session && !stat->drained) { /* a drained node gets none */
        trouble_add(
            out, TROUBLE_WARNING,
            "no session: this node keeps to its reserves; 'slotshare status' shows the members");
    }
    for (size_t i = 0; i < snapshot->members; i++) {
        const struct slotshare_member_stat *member = &snapshot->member[i].stat;
        if (member->drained) {
            trouble_add(out, TROUBLE_NOTE,
                        "%s is drained and gets no new slots, until: slotshare resume",
                        member->name);
        }
        if (member->connected || member->self) {
            continue;
        }
        const int64_t silent_ms =
            member->silent_ms >= 0 ? member->silent_ms : (int64_t)stat->age_ms;
        const enum trouble_level level = silent_ms < SILENT_MS ? TROUBLE_NOTE : TROUBLE_WARNING;
        trouble_add(out, level,
                    member->silent_ms >= 0 ? "member %s is silent for %s"
                                           : "member %s was never reached in %s",
                    member->name, text_age(silent_ms).text);
    }
    if (stat->drained && !stat->clustered) {
        trouble_add(out, TROUBLE_NOTE,
                    "this host is drained and gets no new slots, until: slotshare resume");
    }
}

static void add_room(const char *table, uint32_t used, uint32_t max, struct troubles *out) {
    if (max > 0 && (uint64_t)used * 100 >= (uint64_t)max * FULL_PERCENT) {
        trouble_add(out, TROUBLE_WARNING,
                    "the table of %s is nearly full: %u of %u; raise %s in [node]", table, used,
                    max, strcmp(table, "counters") == 0 ? "counters_max" : table);
    }
}

static void add_segment(const struct snapshot *snapshot, struct troubles *out) {
    const struct slotshare_segment_stat *stat = &snapshot->segment.stat;
    if (snapshot->damaged) {
        trouble_add(out, TROUBLE_CRITICAL, "the segment is damaged: some entries are left out");
    }
    if (snapshot->problem[0] != '\0') {
        trouble_add(out, snapshot->apart ? TROUBLE_WARNING : TROUBLE_CRITICAL, "%s",
                    snapshot->problem);
    }
    add_room("slots", stat->slots_used, stat->slots_max, out);
    add_room("owners", stat->owners_used, stat->owners_max, out);
    add_room("counters", stat->counters_used, stat->counters_max, out);
}

static void add_without_slot(const json_t *found, struct troubles *out) {
    const int count = without_slot_count(found);
    const char *reason = ask_text(found, "unknown");
    char holders[400];
    if (*reason != '\0') {
        trouble_add(out, TROUBLE_NOTE, "connections without a slot are unknown: %s", reason);
    } else if (count > 0) {
        without_slot_print_holders(found, holders, sizeof holders);
        trouble_add(out, TROUBLE_WARNING, "%d connection%s no slot, so limits can be exceeded: %s",
                    count, count == 1 ? " has" : "s have", holders);
    }
}

void trouble_find(const struct snapshot *snapshot, int64_t wait_ms, struct troubles *out) {
    out->count = 0;
    if (snapshot->from == NULL) { /* else the counters are of another node */
        add_limits(snapshot, wait_ms, out);
    }
    for (size_t i = 0; i < BULLETIN_KINDS; i++) {
        if (snapshot->bulletin.text[i][0] != '\0') {
            trouble_add(out, i == BULLETIN_START_WAITS ? TROUBLE_CRITICAL : TROUBLE_WARNING, "%s",
                        snapshot->bulletin.text[i]);
        }
    }
    add_blocked(snapshot, out);
    add_members(snapshot, out);
    add_without_slot(snapshot->without_slot, out);
    add_segment(snapshot, out);
}

enum trouble_level trouble_worst(const struct troubles *troubles) {
    return troubles->count > 0 ? troubles->row[0].level : TROUBLE_NOTE;
}

json_t *trouble_json(const struct troubles *troubles) {
    static const char *const words[] = {"note", "warning", "critical"};
    json_t *out = json_array();
    for (size_t i = 0; i < troubles->count; i++) {
        (void)json_array_append_new(out,
                                    json_pack("{s:s, s:o}", "level", words[troubles->row[i].level],
                                              "text", text_json(troubles->row[i].text)));
    }
    return out;
}
