/* SPDX-License-Identifier: MIT */
/* Find in a snapshot what is wrong: list.h. */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#include "shm/monitor/bridge_reply.h"
#include "shm/monitor/bypass/detect_bypass.h"
#include "shm/monitor/health/gate_problems.h"
#include "shm/monitor/health/list.h"
#include "shm/util/text.h"

enum { FULL_PERCENT = 90, DAY_S = 86400 };
enum { THROTTLES_MAX = 512, BLOCKED = 10 }; /* rows of these tables in a segment */

static int64_t time_before(int64_t ms) {
    return time(NULL) - ms / 1000;
}

/* ---- limits ---- */

int trouble_by_need(const void *one, const void *other) {
    const struct counter_row *a = one, *b = other;
    if (a->stat.longest_wait_ms != b->stat.longest_wait_ms) {
        return a->stat.longest_wait_ms > b->stat.longest_wait_ms ? -1 : 1;
    }
    if (a->refusals_rate != b->refusals_rate && (a->refusals_rate > 0 || b->refusals_rate > 0)) {
        return a->refusals_rate > b->refusals_rate ? -1 : 1;
    }
    if (a->overridden != b->overridden) {
        return a->overridden ? -1 : 1;
    }
    return snapshot_by_use(one, other);
}

void trouble_write_kept(const json_t *bulletin, int unused, int reserve, unsigned seconds,
                        char *out, size_t size) {
    const char *name = "";
    int64_t down = 0;
    size_t i;
    json_t *node;
    json_array_foreach(json_object_get(bulletin, "cluster"), i, node) {
        if (ask_says(node, "state", "down") && !ask_says(node, "role", "witness")) {
            name = down++ == 0 ? ask_text(node, "name") : name;
        }
    }
    const int64_t kept = unused < down * reserve ? unused : down * reserve;
    const char *which = down > 1 ? " and others that are down" : ", which is down";
    out[0] = '\0';
    if (down > 0 && unused > 0 &&
        seconds != 0) { /* nobody knows what it has begun before its end */
        (void)snprintf(out, size, "; %s%s, may have used some of the rest", name, which);
    } else if (kept > 0) {
        (void)snprintf(out, size, "; %" PRId64 " %s kept for %s%s", kept, kept == 1 ? "is" : "are",
                       name, which);
    }
}

void trouble_write_next(FILE *out, int64_t retry_ms, int unused) {
    fprintf(out, "; the next can begin %s%s", text_ahead(retry_ms).text,
            unused > 0 ? ", unless another node has some left" : "");
}

/* Write "5 of 5 in use, override until 07:38". */
static void write_limit(FILE *out, const struct snapshot *snapshot, const struct counter_row *row) {
    const struct slotshare_counter_stat *stat = &row->stat;
    char kept[TROUBLE_PART_MAX];
    if (row->closed) {
        fputs(row->cause_text, out);
    } else if (stat->limit == 0) {
        fputs("closed by the limit 0", out);
    } else if (stat->limit < 0) {
        fprintf(out, "%d in use, no limit", stat->cluster_in_use);
    } else if (stat->seconds != 0) {
        fprintf(out, "%d of %d begun within %s", stat->cluster_in_use, stat->limit,
                text_span(stat->seconds).text);
    } else {
        fprintf(out, "%d of %d in use", stat->cluster_in_use, stat->limit);
    }
    if (row->overridden && !row->closed) {
        fprintf(out, ", %s", row->cause_text);
    }
    if (row->held_since == 0 || stat->limit <= 0) {
        return;
    }
    trouble_write_kept(snapshot->bulletin, stat->limit - stat->cluster_in_use, stat->reserve,
                       stat->seconds, kept, sizeof kept);
    fputs(kept, out);
    if (kept[0] == '\0' && snapshot->segment.stat.clustered && stat->cluster_in_use < stat->limit) {
        fprintf(out, ", and %s ", snapshot->segment.stat.node);
        if (stat->share == 0) {
            fputs("has no share of it now", out);
        } else {
            fprintf(out, "uses %d of its share of %d", stat->in_use, stat->share);
        }
    }
    if (row->retry_ms > 0) {
        trouble_write_next(out, row->retry_ms, stat->limit - stat->cluster_in_use);
    }
}

void trouble_add_override(struct troubles *out, const char *counter, const char *cost) {
    const struct trouble_facts facts = {.kind = TROUBLE_OVERRIDE,
                                        .node = "",
                                        .about = counter,
                                        .cost = cost,
                                        .advice = "who",
                                        .command = "slotshare override list"};
    trouble_add(out, &facts, "%s has another limit than in the file", counter);
}

static void add_limit(const struct snapshot *snapshot, const struct counter_row *row,
                      int64_t wait_ms, struct troubles *out) {
    const char *name = row->stat.name;
    char cost[TROUBLE_PART_MAX] = "";
    char command[TROUBLE_PART_MAX] = "";
    struct trouble_facts facts = {.node = "", .about = name, .cost = cost, .command = command};
    FILE *text = fmemopen(cost, sizeof cost - 1, "w");
    if (text != NULL) {
        write_limit(text, snapshot, row);
        (void)fclose(text);
    }
    if (row->held_since == 0) {
        trouble_add_override(out, name, cost);
        return;
    }
    text = fmemopen(command, sizeof command - 1, "w");
    if (text != NULL) {
        fputs("slotshare explain ", text);
        text_quote(text, name);
        (void)fclose(text);
    }
    facts.advice = "why";
    facts.kind = TROUBLE_WAITS;
    facts.since = row->held_since;
    facts.closed = row->closed;
    /* A wait for the hours of a limit is no reason for a warning. */
    facts.wait_ms = row->stat.longest_wait_ms > 0 && !row->closed ? row->stat.longest_wait_ms : 0;
    facts.level = facts.wait_ms > wait_ms ? TROUBLE_WARNING : TROUBLE_NOTE;
    trouble_add(out, &facts, "%s: mail waits", name);
}

/* ---- this node ---- */

void trouble_add_certificates(struct troubles *out, int64_t end) {
    const int64_t left = end - time(NULL);
    struct trouble_facts facts = {.kind = "certificate",
                                  .level = left <= 0 ? TROUBLE_CRITICAL : TROUBLE_WARNING,
                                  .since = left <= 0 ? end : end - TROUBLE_RENEW_S,
                                  .cost = "without it, members cannot connect again",
                                  .advice = "make a new one, with slotshare pki or your own CA; "
                                            "after slotshare init or join",
                                  .command = "slotshare enroll --renew"};
    if (end != 0 && left <= 0) {
        trouble_add(out, &facts, "its certificate or that of its CA is expired");
    } else if (end != 0 && left < TROUBLE_RENEW_S) {
        facts.since = 0;
        trouble_add(out, &facts, "its certificate or that of its CA expires in %" PRId64 " days",
                    left / DAY_S);
    }
}

void trouble_add_no_session(struct troubles *out, int64_t since) {
    const struct trouble_facts facts = {
        .kind = "no-session",
        .level = TROUBLE_WARNING,
        .since = since,
        .cost = "it keeps to its reserves",
        .advice = "it needs a coordinator, and that needs a majority of the members"};
    trouble_add(out, &facts, "no session");
}

void trouble_add_table(struct troubles *out, const struct trouble_table *table, uint32_t used,
                       uint32_t max) {
    char cost[TROUBLE_PART_MAX];
    const struct trouble_facts facts = {.kind = TROUBLE_TABLE,
                                        .level = TROUBLE_WARNING,
                                        .about = table->name,
                                        .cost = cost,
                                        .advice = table->advice};
    if (max > 0 && (uint64_t)used * 100 >= (uint64_t)max * FULL_PERCENT) {
        (void)snprintf(cost, sizeof cost, "%u of %u in use; when it is full, %s", used, max,
                       table->when_full);
        trouble_add(out, &facts, "the table of %s is nearly full", table->name);
    }
}

/* Sizes belong to the segment. */
#define NEXT_BOOT ", which takes effect at the next boot"

static const struct trouble_table slots = {"slots", "further connections wait",
                                           "raise slots in [node]" NEXT_BOOT};
static const struct trouble_table owners = {"owners", "the mail of further processes waits",
                                            "raise owners in [node]" NEXT_BOOT};
static const struct trouble_table counters = {"counters", "mail to further receivers waits",
                                              "raise counters_max in [node]" NEXT_BOOT};
static const struct trouble_table throttles = {
    "lowerings", "replies lower no further counter",
    "put the limits of 'slotshare override list' into the file, and clear them"};

static void add_tables(const struct snapshot *snapshot, struct troubles *out) {
    const struct slotshare_segment_stat *stat = &snapshot->segment.stat;
    struct trouble_facts facts = {.kind = "segment",
                                  .level = snapshot->apart ? TROUBLE_WARNING : TROUBLE_CRITICAL};
    if (snapshot->problem[0] != '\0') {
        facts.cost = snapshot->problem;
        trouble_add(out, &facts, "the segment needs an operator");
    }
    if (snapshot->damaged) {
        facts = (struct trouble_facts){.kind = "segment",
                                       .level = TROUBLE_CRITICAL,
                                       .about = "damaged",
                                       .cost = "some entries are left out",
                                       .command = "shmstat verify"};
        trouble_add(out, &facts, "the segment is damaged");
    }
    trouble_add_table(out, &slots, stat->slots_used, stat->slots_max);
    trouble_add_table(out, &owners, stat->owners_used, stat->owners_max);
    trouble_add_table(out, &counters, stat->counters_used, stat->counters_max);
    trouble_add_table(out, &throttles, snapshot->lowered, THROTTLES_MAX);
    if (snapshot->blocked_count >= BLOCKED) {
        facts = (struct trouble_facts){.kind = TROUBLE_TABLE,
                                       .level = TROUBLE_WARNING,
                                       .about = "blocked",
                                       .cost = "only those that replied last are listed",
                                       .advice = "the log of the mail server has all"};
        trouble_add(out, &facts, "the table of receivers that block this host is full");
    }
}

static void add_blocked(const struct snapshot *snapshot, struct troubles *out) {
    for (size_t i = 0; i < snapshot->blocked_count; i++) {
        const struct slotshare_blocked_stat *blocked = &snapshot->blocked[i];
        const struct trouble_facts facts = {
            .kind = "blocked",
            .level = TROUBLE_WARNING,
            .about = blocked->receiver,
            .since = time_before((int64_t)blocked->age_ms),
            .cost = blocked->reply,
            .advice = "no limit helps: ask the receiver, or send from another address"};
        trouble_add(out, &facts, "%s blocks this host", blocked->receiver);
    }
}

static void add_without_slot(const json_t *found, struct troubles *out) {
    const json_t *first = json_array_get(json_object_get(found, "holders"), 0);
    const char *address = json_string_value(json_array_get(json_object_get(first, "to"), 0));
    const int count = without_slot_count(found);
    char holders[400];
    char cost[TROUBLE_PART_MAX];
    char command[128];
    struct trouble_facts facts = {.kind = "without-slot", .cost = ask_text(found, "unknown")};
    if (*facts.cost != '\0') {
        trouble_add(out, &facts, "connections without a slot are unknown");
    } else if (count > 0) {
        without_slot_print_holders(found, holders, sizeof holders);
        (void)snprintf(cost, sizeof cost, "%d connection%s no slot, so limits can be exceeded: %s",
                       count, count == 1 ? " has" : "s have", holders);
        (void)snprintf(command, sizeof command, "ignore_connections_to = %s",
                       address != NULL ? address : "ADDRESS");
        facts.level = TROUBLE_WARNING;
        facts.cost = cost;
        facts.advice = "let it use slotshare (slotshare postfix on, exim on or haraka on), or "
                       "enable slotshare-gate; if that is no receiver, add to [node]";
        facts.command = command;
        trouble_add(out, &facts, "a program does not ask for slots");
    }
}

/* Add slots without a connection. A mail server that sends through a proxy has these for a while,
 * so warn only of those that are stuck while mail waits. */
static void add_idle(const json_t *found, struct troubles *out) {
    const json_t *idle = json_object_get(found, "idle");
    const int64_t count = ask_number(idle, "count");
    const bool waits = trouble_get(out, TROUBLE_WAITS, NULL, NULL) != NULL;
    char holders[400];
    char cost[TROUBLE_PART_MAX];
    const struct trouble_facts facts = {
        .kind = "idle-slots",
        .level = waits && ask_is(idle, "stuck") ? TROUBLE_WARNING : TROUBLE_NOTE,
        .since = ask_number(idle, "since"),
        .cost = cost,
        .advice = "restart the program if it hangs; its slots, on that node",
        .command = "shmstat --once"};
    if (count > 0) {
        without_slot_print_holders(idle, holders, sizeof holders);
        (void)snprintf(cost, sizeof cost, "no other mail can use %" PRId64 " of them: %s", count,
                       holders);
        trouble_add(out, &facts, "slots have no SMTP connection");
    }
}

void trouble_add_segment(const struct snapshot *snapshot, int64_t wait_ms, struct troubles *out) {
    for (size_t i = 0; snapshot->from == NULL && i < snapshot->counters; i++) {
        if (snapshot->counter[i].held_since != 0 || snapshot->counter[i].overridden) {
            add_limit(snapshot, &snapshot->counter[i], wait_ms, out);
        }
    }
    add_blocked(snapshot, out);
    add_without_slot(snapshot->without_slot, out);
    add_idle(snapshot->without_slot, out);
    trouble_add_gate(&snapshot->gate, out);
    add_tables(snapshot, out);
}

/* ---- the cluster ---- */

static void add_drained(const char *name, struct troubles *out) {
    const struct trouble_facts facts = {.kind = "drained",
                                        .node = name,
                                        .cost = "it gets no new slots",
                                        .advice = "to end that, run there",
                                        .command = "slotshare resume"};
    trouble_add(out, &facts, "%s is drained", *name != '\0' ? name : "this host");
}

/* Add the members that a bridge without a bulletin does not hear. */
static void add_silent(const struct snapshot *snapshot, struct troubles *out) {
    for (size_t i = 0; i < snapshot->members; i++) {
        const struct slotshare_member_stat *member = &snapshot->member[i].stat;
        const int64_t silent_ms =
            member->silent_ms >= 0 ? member->silent_ms : (int64_t)snapshot->segment.stat.age_ms;
        const struct trouble_facts facts = {
            .kind = "down",
            .level = silent_ms < TROUBLE_SILENT_MS ? TROUBLE_NOTE : TROUBLE_WARNING,
            .node = member->name,
            .since = time_before(silent_ms)};
        if (!member->connected && !member->self) {
            trouble_add(out, &facts, "member %s is silent", member->name);
        }
    }
}

/* Add the list of the bridge. The segment knows better whether this node has a session. */
static void add_posted(const struct snapshot *snapshot, int64_t wait_ms, struct troubles *out) {
    size_t i;
    json_t *entry;
    json_array_foreach(json_object_get(snapshot->bulletin, "trouble"), i, entry) {
        const char *kind = ask_text(entry, "kind");
        const bool of_counter =
            strcmp(kind, TROUBLE_WAITS) == 0 || strcmp(kind, TROUBLE_OVERRIDE) == 0;
        if ((of_counter && snapshot->only != NULL && !ask_says(entry, "about", snapshot->only)) ||
            (snapshot->segment.stat.session && strcmp(kind, "no-session") == 0 &&
             ask_says(entry, "node", out->node))) {
            continue;
        }
        trouble_add_json(out, entry, wait_ms);
    }
}

void trouble_find(const struct snapshot *snapshot, int64_t wait_ms, struct troubles *out) {
    static const struct trouble_facts dead = {.kind = "bridge-dead",
                                              .level = TROUBLE_CRITICAL,
                                              .cost = "this node keeps to its reserves",
                                              .advice = "start it",
                                              .command = "systemctl start slotshare-bridge"};
    const struct slotshare_segment_stat *stat = &snapshot->segment.stat;
    trouble_begin(out, stat->clustered ? stat->node : "");
    /* This is first, because a display of root knows more about programs than the bridge. */
    add_without_slot(snapshot->without_slot, out);
    add_idle(snapshot->without_slot, out);
    add_posted(snapshot, wait_ms, out);
    trouble_add_gate(&snapshot->gate, out);
    add_tables(snapshot, out);
    const bool starts = trouble_get(out, "start-waits", NULL, NULL) != NULL;
    if (snapshot->bulletin == NULL || snapshot->only != NULL || starts) {
        trouble_add_segment(snapshot, wait_ms, out);
    }
    for (size_t i = 0; i < snapshot->members; i++) {
        if (snapshot->member[i].stat.drained) {
            add_drained(snapshot->member[i].stat.name, out);
        }
    }
    if (!stat->clustered && stat->drained) {
        add_drained("", out);
    }
    if (!stat->clustered || starts) {
        return;
    }
    if (!stat->bridge_alive) {
        trouble_add(out, &dead, "the bridge is dead");
        return; /* so nothing is known about the others */
    }
    if (!stat->session && !stat->drained) { /* a drained node gets none */
        trouble_add_no_session(out, 0);
    }
    if (snapshot->bulletin == NULL) {
        add_silent(snapshot, out);
    }
}
