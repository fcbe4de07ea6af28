/* SPDX-License-Identifier: MIT */
/*
 * The health checks that start from a snapshot of this host's segment, such as for full limits,
 * full tables and connections without a slot. Each adds its findings to the list of problems
 * (list.h).
 *
 * The bridge calls problems_detect_in_segment() for its own node, and publishes the problems of the
 * whole cluster in its status file. Commands call problems_detect(), which starts from that file,
 * and checks the segment itself where the file is missing or not enough. Its sources, in order:
 *
 *     add_slot_and_socket_problems()    always
 *     add_problems_from_status_file()   always
 *     add_local_state_problems()        always
 *     add_slow_host_problems()          on request, without a status file
 *     problems_detect_in_segment()      unless status_file_is_enough(); repeats the first and third
 *     add_drained_node_notes()          always
 *     add_bridge_problems()             unless the bridge waits to start
 *     problem_add_pause_note()          always
 *
 * So a problem can be added twice. The list then keeps the texts of the first entry (what, cost,
 * advice and command), the worse level, the earlier `since` and the longer wait. As an exception,
 * waiting mail replaces an override of the same counter. A check that must supply the texts
 * therefore comes early, and any later one can raise the level.
 *
 * Some checks also look beyond the snapshot, at the host's processes and files, or for systemd.
 *
 * In struct problem_facts, `.node = ""` marks a problem of the whole cluster, and no `.node` one of
 * this node. `cost` is what follows from the problem. `advice` is printed before `command`, so it
 * is often only the start of a sentence, as in "why: slotshare explain NAME".
 */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#include "base/time_units.h"
#include "conf/ruleset/describe.h"
#include "include/private/pauses.h"
#include "shm/monitor/bridge_reply.h"
#include "shm/monitor/bypass/detect_bypass.h"
#include "shm/monitor/health/host.h"
#include "shm/monitor/health/limit_problems.h"
#include "shm/monitor/health/mail_problems.h"
#include "shm/monitor/health/server_probe.h"
#include "shm/monitor/pauses.h"
#include "shm/monitor/snapshot_mail.h"
#include "shm/monitor/suggested_command.h"
#include "shm/util/text.h"

enum {
    FULL_PERCENT = 90,          /* a table counts as nearly full from here on */
    PROCESSES_TEXT_BYTES = 400, /* for a list of processes within the `cost` of a problem */
};

/* Return the time so many milliseconds ago, in seconds since 1970. */
static int64_t wall_time_ms_ago(int64_t ms) {
    return time(NULL) - ms / 1000;
}

static bool is_listed(struct problem_list *list, const char *kind) {
    return problem_list_find(list, kind, /* node = */ NULL, /* about = */ NULL) != NULL;
}

/* These two are the only facts that checks read back from the list. They come from the counters or
 * from the status file, and so are false until those have been added. */
static bool lists_waiting_mail(struct problem_list *list) {
    return is_listed(list, PROBLEM_WAITS);
}

static bool lists_bridge_waiting_to_start(struct problem_list *list) {
    return is_listed(list, "start-waits");
}

/* ---- this node ---- */

void problem_write_reload_command(const char *path, char out[PROBLEM_PART_MAX]) {
    suggested_command_format(out, PROBLEM_PART_MAX, "slotshare reload --config", path);
}

void problem_add_if_certificates_expire(struct problem_list *out, int64_t expires_at) {
    const int64_t left_s = expires_at - time(NULL);
    const bool has_expired = left_s <= 0;
    struct problem_facts facts = {.kind = "certificate",
                                  .level = has_expired ? PROBLEM_CRITICAL : PROBLEM_WARNING,
                                  .since = has_expired ? expires_at : expires_at - PROBLEM_RENEW_S,
                                  .cost = "without it, members cannot connect again",
                                  .advice = "make a new one, with slotshare pki or your own CA; "
                                            "after slotshare init or join",
                                  .command = "slotshare enroll --renew"};

    if (expires_at == 0) {
        return;
    }

    if (has_expired) {
        problem_add(out, &facts, "its certificate or that of its CA is expired");
    } else if (left_s < PROBLEM_RENEW_S) {
        facts.since = 0;
        problem_add(out, &facts, "its certificate or that of its CA expires in %" PRId64 " days",
                    left_s / DAY_S);
    }
}

void problem_add_no_session(struct problem_list *out, int64_t since, bool has_majority) {
    const struct problem_facts facts = {
        .kind = "no-session",
        .level = PROBLEM_WARNING,
        .since = since,
        .cost = "it sends mail only slowly, and mail under a quota can wait",
        .advice = has_majority
                      ? "enough hosts run, so this ends by itself, unless a link is cut or "
                        "the files differ"
                      : "more than half of the hosts must run and reach each other"};
    problem_add(out, &facts, "no session");
}

void problem_add_if_table_is_full(struct problem_list *out, const struct problem_table *table,
                                  uint32_t used, uint32_t max) {
    char cost[PROBLEM_PART_MAX];
    const struct problem_facts facts = {.kind = table->is_record ? PROBLEM_RECORD : PROBLEM_TABLE,
                                        .level = table->is_record ? PROBLEM_NOTE : PROBLEM_WARNING,
                                        .about = table->name,
                                        .cost = cost,
                                        .advice = table->advice};

    if (max > 0 && (uint64_t)used * 100 >= (uint64_t)max * FULL_PERCENT) {
        (void)snprintf(cost, sizeof cost, "%u of %u in use; when it is full, %s", used, max,
                       table->when_full);
        problem_add(out, &facts, "the table of %s is nearly full", table->name);
    }
}

/* The size of a table is fixed when the segment is created. */
#define NEXT_BOOT ", which takes effect at the next boot"

static const struct problem_table tables[SNAPSHOT_TABLES] = {
    [SLOTSHARE_TABLE_COUNTERS] = {.name = "counters",
                                  .when_full = "mail of further senders or receivers waits",
                                  .advice = "raise counters_max in [node]" NEXT_BOOT},
    [SLOTSHARE_TABLE_SLOTS] = {.name = "slots",
                               .when_full = "further connections wait",
                               .advice = "raise slots in [node]" NEXT_BOOT},
    [SLOTSHARE_TABLE_OWNERS] = {.name = "owners",
                                .when_full = "the mail of further processes waits",
                                .advice = "raise owners in [node]" NEXT_BOOT},
    [SLOTSHARE_TABLE_OVERRIDES] =
        {.name = "overrides",
         .when_full =
             "further raises are refused, and other overrides and pauses once they alone fill it",
         .advice = "put them into the file, and clear them"},
    [SLOTSHARE_TABLE_THROTTLES] =
        {.name = "throttles",
         .when_full = "replies lower no further counter",
         .advice = "put the limits of 'slotshare override list' into the file, and clear them"},
    [SLOTSHARE_TABLE_REPLIES] = {.name = "replies",
                                 .when_full =
                                     "a receiver that complains seldom is throttled late, or never",
                                 .is_record = true},
};

/* Add the problems of the segment itself: its own trouble, damage, and tables that are full. */
static void add_segment_problems(const struct snapshot *snapshot, struct problem_list *out) {
    struct problem_facts facts = {.kind = "segment",
                                  .level = snapshot->is_segment_unshared ? PROBLEM_WARNING
                                                                         : PROBLEM_CRITICAL};

    if (snapshot->problem[0] != '\0') {
        facts.cost = snapshot->problem;
        problem_add(out, &facts, "slotshare's shared memory has a problem");
    }

    if (snapshot->damaged) {
        facts = (struct problem_facts){.kind = "segment",
                                       .level = PROBLEM_CRITICAL,
                                       .about = "damaged",
                                       .cost = "some entries are left out",
                                       .command = "shmstat verify"};
        problem_add(out, &facts, "the segment is damaged");
    }

    for (size_t i = 0; i < SNAPSHOT_TABLES; i++) {
        problem_add_if_table_is_full(out, &tables[i], snapshot->table[i].used,
                                     snapshot->table[i].max);
    }

    if (snapshot->blocked_count >= SNAPSHOT_BLOCKED) {
        facts = (struct problem_facts){.kind = PROBLEM_RECORD,
                                       .about = "blocked",
                                       .cost = "only those that replied last are listed",
                                       .advice = "the log of the mail server has all"};
        problem_add(out, &facts, "the table of receivers that block this host is full");
    }
}

/* Return the level for a receiver that blocks this host. `is_judged` means that a holder of
 * slots follows the outcomes of deliveries (mail/receiver_health.h). That holder also knows what
 * the receiver accepts, and raises the alarm itself, with the kind "refused". */
static enum problem_level level_of_blocking(const struct slotshare_blocked_stat *blocked,
                                            bool is_judged) {
    enum { MANY_REPLIES = 20 };

    return !is_judged && blocked->replies >= MANY_REPLIES ? PROBLEM_WARNING : PROBLEM_NOTE;
}

static void add_blocking_receiver_problems(const struct snapshot *snapshot,
                                           struct problem_list *out) {
    bool is_judged = false;
    for (size_t i = 0; i < snapshot->reports.count; i++) {
        is_judged |= snapshot->reports.report[i]->is_judged;
    }

    for (size_t i = 0; i < snapshot->blocked_count; i++) {
        const struct slotshare_blocked_stat *blocked = &snapshot->blocked[i];
        const struct problem_facts facts = {
            .kind = "blocked",
            .level = level_of_blocking(blocked, is_judged),
            .about = blocked->receiver,
            .since = wall_time_ms_ago((int64_t)blocked->age_ms),
            .cost = blocked->reply,
            .advice =
                "a lower limit does not help: ask the receiver, or send from another address"};
        problem_add(out, &facts, "%s blocks this host", blocked->receiver);
    }
}

/* Add the note for a receiver whose pace was given up, because slowing down has not helped. The
 * advice names no [limit], because a second section of that name would replace a provider's. */
static void add_futile_pace_note(const struct slotshare_pace_stat *pace, struct problem_list *out) {
    const char *section_type = "host";
    const char *section_name = pace->host;
    if (pace->host[0] == '\0') {
        section_type = "domain";
        section_name = pace->domain;
    }

    char advice[2 * SLOTSHARE_COUNTER_MAX], name[SLOTSHARE_COUNTER_MAX + 1];
    (void)snprintf(advice, sizeof advice,
                   "if it has a rate, set that under [%s \"%s\"], as in: message_rate = 5/min",
                   section_type, section_name);
    mail_row_name(pace->name, name);

    const struct problem_facts facts = {
        .kind = "paced", .node = "", .about = pace->counter, .cost = pace->reply, .advice = advice};
    problem_add(out, &facts, "%s still refuses mail, and slowing has not helped", name);
}

/* Add a note for each *pace*: a rate to which slotshare has slowed mail because a receiver has
 * replied "too fast". Hosts share a pace, so it is one note of the cluster. */
static void add_pace_notes(const struct snapshot *snapshot, struct problem_list *out) {
    for (size_t i = 0; i < snapshot->paces && i < SNAPSHOT_PACES; i++) {
        const struct slotshare_pace_stat *pace = &snapshot->pace[i];
        if (pace->has_let_go) {
            add_futile_pace_note(pace, out);
            continue;
        }

        char cost[DESCRIBE_CAUSE_TEXT], name[SLOTSHARE_COUNTER_MAX + 1];
        const struct problem_facts facts = {
            .kind = "paced", .node = "", .about = pace->counter, .cost = cost};
        describe_pace(pace->per_minute, pace->paused_until,
                      text_day_and_time(pace->paused_until).text, pace->reply, cost);
        mail_row_name(pace->name, name);
        problem_add(out, &facts, "%s has asked for less mail", name);
    }

    if (snapshot->paces > SNAPSHOT_PACES) {
        problem_add(out, &(struct problem_facts){.kind = "paced", .node = ""},
                    "more receivers are slowed: 'slotshare override list' has all");
    }
}

/* Name the mail server if the first process without a slot belongs to one. This goes by its user,
 * because the bridge cannot see the programs of other users. */
static void add_bypassing_program(const json_t *process, struct problem_facts facts,
                                  struct problem_list *out) {
    const struct server_probe *server = probe_of_user(field_text(process, "user"));
    char command[64];
    if (server == NULL) {
        problem_add(out, &facts, "a program does not ask for slots");
        return;
    }

    (void)snprintf(command, sizeof command, "sudo slotshare %s on", server->command);
    facts.advice = "there, run";
    facts.command = command;
    problem_add(out, &facts, "%s ignores the limits, and does not ask for slots", server->name);
}

/* Add SMTP connections without a slot, from the result of bypass_detect_once(). */
static void add_bypass_problem(const json_t *found, struct problem_list *out) {
    const json_t *first = json_array_get(json_object_get(found, "holders"), 0);
    const char *address = json_string_value(json_array_get(json_object_get(first, "to"), 0));
    const int count = bypass_connection_count(found);
    char processes[PROCESSES_TEXT_BYTES];
    char cost[PROBLEM_PART_MAX];
    char command[128];
    struct problem_facts facts = {.kind = "without-slot", .cost = field_text(found, "unknown")};

    if (*facts.cost != '\0') {
        problem_add(out, &facts, "connections without a slot are unknown");
        return;
    }
    if (count <= 0) {
        return;
    }

    bypass_format_processes(found, processes, sizeof processes);
    (void)snprintf(cost, sizeof cost, "%d connection%s no slot, so limits can be exceeded: %s",
                   count, count == 1 ? " has" : "s have", processes);
    (void)snprintf(command, sizeof command, "ignore_connections_to = %s",
                   address != NULL ? address : "ADDRESS");

    facts.level = PROBLEM_WARNING;
    facts.cost = cost;
    facts.advice = "let it use slotshare (slotshare postfix on, exim on or haraka on), or "
                   "enable slotshare-gate; if that is no receiver, add this to [node] and reload";
    facts.command = command;
    add_bypassing_program(first, facts, out);
}

/* Add slots without a connection. A mail server that sends through a proxy has these for a while,
 * so warn only of those that are stuck while mail waits. Otherwise this is a note. */
static void add_idle_slots_problem(const json_t *found, struct problem_list *out) {
    const json_t *idle = json_object_get(found, "idle");
    const int64_t count = field_number(idle, "count");
    const bool mail_waits = lists_waiting_mail(out);
    char processes[PROCESSES_TEXT_BYTES];
    char cost[PROBLEM_PART_MAX];
    const struct problem_facts facts = {
        .kind = "idle-slots",
        .level = mail_waits && field_is_true(idle, "stuck") ? PROBLEM_WARNING : PROBLEM_NOTE,
        .since = field_number(idle, "since"),
        .cost = cost,
        .advice = "restart the program if it hangs; its slots, on that node",
        .command = "shmstat --once"};

    if (count > 0) {
        bypass_format_processes(idle, processes, sizeof processes);
        (void)snprintf(cost, sizeof cost, "no other mail can use %" PRId64 " of them: %s", count,
                       processes);
        problem_add(out, &facts, "slots have no SMTP connection");
    }
}

/* Add the counters that delay mail, are overridden or run low, and the senders that flood. Add
 * nothing if the snapshot has the counters of another node (`from`). */
static void add_counter_problems(const struct snapshot *snapshot, int64_t warn_after_ms,
                                 struct problem_list *out) {
    for (size_t i = 0; snapshot->from == NULL && i < snapshot->counters; i++) {
        if (counter_is_of_pause(snapshot->counter[i].stat.name)) {
            continue; /* see add_pause_notes() */
        }
        if (snapshot->counter[i].held_since != 0 || snapshot->counter[i].overridden) {
            problem_add_for_limit(snapshot, &snapshot->counter[i], warn_after_ms, out);
        }
        if (snapshot_quota_is_low(&snapshot->counter[i].stat)) {
            problem_add_low_quota_note(&snapshot->counter[i].stat, out);
        }
        if (snapshot_shows_unreported_flood(snapshot, &snapshot->counter[i].stat)) {
            problem_add_flood(out, snapshot->counter[i].stat.name,
                              "its limit refuses far more than it allows");
        }
    }
}

/* Add connections without a slot, and slots without a connection. */
static void add_slot_and_socket_problems(const struct snapshot *snapshot,
                                         struct problem_list *out) {
    add_bypass_problem(snapshot->without_slot, out);
    add_idle_slots_problem(snapshot->without_slot, out);
}

static void add_notifier_problem(const struct notifier_report *notifier, struct problem_list *out) {
    struct problem_facts facts = {.kind = PROBLEM_NOTIFY, .level = PROBLEM_WARNING};

    if (notifier->is_needed && !notifier->runs) {
        facts.cost = "notify and pause_when have no effect there";
        facts.advice = host_has_systemd() ? "start it" : "let your service manager run";
        facts.command =
            host_has_systemd() ? "systemctl start slotshare-notify" : "slotshare notify --every 15";
        problem_add(out, &facts, "slotshare notify does not run");
    } else if (notifier->is_needed && notifier->error[0] != '\0') {
        facts.cost = notifier->error;
        facts.advice = "correct that, then";
        facts.command = "slotshare notify --test";
        problem_add(out, &facts, "notices cannot be sent");
    }
}

/* Add the problems of the gate, of the notifier, of the holders' reports and of the segment. */
static void add_local_state_problems(const struct snapshot *snapshot, struct problem_list *out) {
    problems_detect_in_gate(&snapshot->gate, out);
    add_notifier_problem(&snapshot->notifier, out);
    problems_detect_in_mail_reports(&snapshot->reports, out);
    add_segment_problems(snapshot, out);
}

void problems_detect_in_segment(const struct snapshot *snapshot, int64_t warn_after_ms,
                                struct problem_list *out) {
    add_counter_problems(snapshot, warn_after_ms, out);

    /* If the status file has a table of mail, the bridge has already judged it. */
    if (json_object_get(snapshot->status_file, "mail") == NULL) {
        problems_detect_in_mail_table(snapshot->mail, out);
    }

    problem_add_if_all_mail_is_held(snapshot, out);
    add_blocking_receiver_problems(snapshot, out);
    add_pace_notes(snapshot, out);
    add_slot_and_socket_problems(snapshot, out); /* after the counters, for lists_waiting_mail() */
    add_local_state_problems(snapshot, out);
}

/* ---- the cluster ---- */

static void add_drained_node_note(const char *name, struct problem_list *out) {
    const struct problem_facts facts = {.kind = "drained",
                                        .node = name,
                                        .cost = "it gets no new slots",
                                        .advice = "to end that, run there",
                                        .command = "slotshare resume"};
    problem_add(out, &facts, "%s is drained", *name != '\0' ? name : "this host");
}

/* Add the members from which a bridge without a status file receives nothing. */
static void add_silent_member_problems(const struct snapshot *snapshot, struct problem_list *out) {
    for (size_t i = 0; i < snapshot->members; i++) {
        const struct slotshare_member_stat *member = &snapshot->member[i].stat;
        /* A member that was never heard has been silent since the segment was created. */
        const int64_t silent_ms =
            member->silent_ms >= 0 ? member->silent_ms : (int64_t)snapshot->segment.stat.age_ms;
        const struct problem_facts facts = {
            .kind = "down",
            .level = silent_ms < PROBLEM_SILENT_MS ? PROBLEM_NOTE : PROBLEM_WARNING,
            .node = member->name,
            .since = wall_time_ms_ago(silent_ms)};
        if (!member->connected && !member->self) {
            problem_add(out, &facts, "member %s is silent", member->name);
        }
    }
}

static bool is_about_unchosen_counter(const struct snapshot *snapshot, const json_t *entry,
                                      const char *kind) {
    const bool is_about_counter =
        strcmp(kind, PROBLEM_WAITS) == 0 || strcmp(kind, PROBLEM_OVERRIDE) == 0;

    return is_about_counter && snapshot->chosen_counter != NULL &&
           !field_equals(entry, "about", snapshot->chosen_counter);
}

/* Add the problems that the bridge has published. */
static void add_problems_from_status_file(const struct snapshot *snapshot, int64_t warn_after_ms,
                                          struct problem_list *out) {
    size_t i;
    json_t *entry;

    json_array_foreach(json_object_get(snapshot->status_file, "trouble"), i, entry) {
        const char *kind = field_text(entry, "kind");
        if (is_about_unchosen_counter(snapshot, entry, kind)) {
            continue;
        }

        /* The segment knows better than the file whether this node has a session. */
        if (snapshot->segment.stat.session && strcmp(kind, "no-session") == 0 &&
            field_equals(entry, "node", out->node)) {
            continue;
        }
        problem_add_json(out, entry, warn_after_ms);
    }
}

void problem_add_missing_bridge(struct problem_list *out, enum problem_level level,
                                const char *cost) {
    const struct problem_facts facts = {
        .kind = "bridge-dead",
        .level = level,
        .cost = cost,
        .advice = host_has_systemd() ? "start it" : "run your mail server's 'on' again, such as",
        .command =
            host_has_systemd() ? "systemctl start slotshare-bridge" : "sudo slotshare postfix on"};

    problem_add(out, &facts, "the bridge does not run");
}

static void add_drained_node_notes(const struct snapshot *snapshot, struct problem_list *out) {
    const struct slotshare_segment_stat *stat = &snapshot->segment.stat;

    for (size_t i = 0; i < snapshot->members; i++) {
        if (snapshot->member[i].stat.drained) {
            add_drained_node_note(snapshot->member[i].stat.name, out);
        }
    }
    if (!stat->clustered && stat->drained) {
        add_drained_node_note("", out);
    }
}

static void add_pause_note(struct problem_list *out, const json_t *pause, bool is_unsure) {
    char cost[PROBLEM_PART_MAX] = "";
    char command[PROBLEM_PART_MAX] = "";
    const struct problem_facts facts = {.kind = PROBLEM_PAUSE,
                                        .node = "",
                                        .about = field_text(pause, "counter"),
                                        .cost = cost,
                                        .advice = "to end the pause",
                                        .command = command};
    const struct pause_name name = pause_name_of_counter(facts.about);

    FILE *text = fmemopen(cost, sizeof cost - 1, "w");
    if (text != NULL) {
        pause_write_circumstances(text, pause);
        (void)fclose(text);
    }
    text = fmemopen(command, sizeof command - 1, "w");
    if (text != NULL) {
        pause_write_command(text, "resume", &name);
        (void)fclose(text);
    }
    problem_add(out, &facts, "%s: %s", is_unsure ? "Paused, unless a relay takes it" : "PAUSED",
                field_text(pause, "pause"));
}

void problem_add_pause_note(struct problem_list *out, const json_t *pause) {
    add_pause_note(out, pause, /* is_unsure = */ false);
}

/* Drained nodes and witnesses get no session. */
static bool lacks_session(const struct snapshot *snapshot) {
    const struct slotshare_segment_stat *stat = &snapshot->segment.stat;
    if (stat->session || stat->drained) {
        return false;
    }

    return !status_file_has_witness(snapshot->status_file, stat->node);
}

static bool hears_majority(const struct snapshot *snapshot) {
    size_t heard = 0;

    for (size_t i = 0; i < snapshot->members; i++) {
        heard += snapshot->member[i].stat.self || snapshot->member[i].stat.connected;
    }
    return 2 * heard > snapshot->members;
}

/* Add what keeps this node from working with the others. */
static void add_cluster_problems(const struct snapshot *snapshot, struct problem_list *out) {
    if (lacks_session(snapshot)) {
        problem_add_no_session(out, /* since = */ 0, hears_majority(snapshot));
    }
    if (snapshot->status_file == NULL) {
        add_silent_member_problems(snapshot, out);
    }
}

/* Return whether the bridge's entries can stand in for problems_detect_in_segment(). */
static bool status_file_is_enough(const struct snapshot *snapshot, bool bridge_waits_to_start) {
    return snapshot->status_file != NULL && snapshot->chosen_counter == NULL &&
           !bridge_waits_to_start;
}

static void add_slow_host_problems(const struct snapshot *snapshot, struct problem_list *out) {
    host_check_mail_servers(snapshot->segment.stat.path, snapshot, out);
    host_check_files(snapshot, /* is_confined = */ true, out);
}

/* Add the problem of a bridge that is dead or silent. */
static void add_failed_bridge(const struct snapshot *snapshot, enum problem_level level,
                              const char *cost, struct problem_list *out) {
    struct problem_facts facts = {.kind = "bridge-dead", .level = level, .cost = cost};

    if (snapshot->segment.stat.bridge_alive) {
        facts.advice = "if that lasts, restart it";
        facts.command = "systemctl restart slotshare-bridge";
        problem_add(out, &facts, "the bridge does not answer");
    } else if (snapshot->segment.stat.clustered) {
        facts.advice = "start it";
        facts.command = "systemctl start slotshare-bridge";
        problem_add(out, &facts, "the bridge is dead");
    } else {
        problem_add_missing_bridge(out, level, cost);
    }
}

/* A single host need not have a bridge, so it is missed only for what depends on it. */
static void add_failed_bridge_of_single_host(const struct snapshot *snapshot,
                                             struct problem_list *out) {
    const enum slotshare_bridge_use use = slotshare_private_bridge_use(snapshot->handle);
    const bool misses_pauses =
        use != SLOTSHARE_BRIDGE_NEVER_RAN && json_array_size(snapshot->pauses) > 0;

    if (snapshot->unserved_quota[0] != '\0') {
        char cost[PROBLEM_PART_MAX];
        (void)snprintf(cost, sizeof cost,
                       "mail under %.300s waits, because only the bridge remembers what was sent",
                       snapshot->unserved_quota);
        add_failed_bridge(snapshot, PROBLEM_CRITICAL, cost, out);
    } else if (use == SLOTSHARE_BRIDGE_STORES_QUOTAS) {
        add_failed_bridge(
            snapshot, PROBLEM_CRITICAL,
            "mail under a quota waits, because only the bridge remembers what was sent", out);
    } else if (misses_pauses || snapshot->notifier.is_needed ||
               snapshot->segment.stat.bridge_alive) {
        add_failed_bridge(snapshot, PROBLEM_WARNING, "no new pause is stored, so a reboot ends it",
                          out);
    }
}

/* Add what follows from a bridge that does not work, or does not reach the others. */
static void add_bridge_problems(const struct snapshot *snapshot, struct problem_list *out) {
    const struct slotshare_segment_stat *stat = &snapshot->segment.stat;
    const bool works = stat->bridge_alive && !snapshot->is_bridge_silent;

    if (stat->clustered && works) {
        add_cluster_problems(snapshot, out);
    } else if (stat->clustered) {
        add_failed_bridge(snapshot, PROBLEM_CRITICAL,
                          "this host sends mail only slowly, and soon none under a quota", out);
    } else if (!works && snapshot->handle != NULL) {
        add_failed_bridge_of_single_host(snapshot, out);
    }
}

void problems_detect_without_pauses(const struct snapshot *snapshot, int64_t warn_after_ms,
                                    struct problem_list *out) {
    const struct slotshare_segment_stat *stat = &snapshot->segment.stat;

    problem_list_init(out, stat->clustered ? stat->node : "");
    out->name = snapshot->name;
    out->directory = snapshot->directory;

    /* These go first to supply the texts: a command that runs as root knows more about programs
     * than the bridge. No waiting mail is listed yet, so idle slots begin as a note. The bridge's
     * entry or problems_detect_in_segment() can raise that to a warning. */
    add_slot_and_socket_problems(snapshot, out);
    add_problems_from_status_file(snapshot, warn_after_ms, out);
    add_local_state_problems(snapshot, out);

    /* If a bridge runs, it makes the slow checks. */
    if (snapshot->checks_host && snapshot->status_file == NULL) {
        add_slow_host_problems(snapshot, out);
    }

    const bool bridge_waits_to_start = lists_bridge_waiting_to_start(out);
    if (!status_file_is_enough(snapshot, bridge_waits_to_start)) {
        problems_detect_in_segment(snapshot, warn_after_ms, out);
    }
    add_drained_node_notes(snapshot, out);
    if (!bridge_waits_to_start) {
        add_bridge_problems(snapshot, out);
    }
}

void problems_detect(const struct snapshot *snapshot, int64_t warn_after_ms,
                     struct problem_list *out) {
    size_t i;
    const json_t *pause;

    problems_detect_without_pauses(snapshot, warn_after_ms, out);

    /* Each host has all pauses of the cluster, so these need not come from the status file. */
    json_array_foreach(snapshot->pauses, i, pause) {
        const struct pause_name name = pause_name_of_counter(field_text(pause, "counter"));
        add_pause_note(out, pause, pause_may_be_bypassed(&name, snapshot->mail));
    }
}
