/* SPDX-License-Identifier: MIT */
/*
 * Print the answer of `slotshare status`, which is short however many overrides there are. Its
 * parts are:
 *   1. the warnings or "OK", and the state of the hosts, such as
 *      "OK. 3 of 3 hosts are up, with the same limits."
 *   2. the table of the mail that waits for each limit
 *   3. the notes, except those that only repeat another part
 *   4. a pending change, a few overrides, and the breakdown of each quota for which mail waits
 *
 * `status` is the bridge's answer to "status". The snapshot has what was read from the segment
 * and from the bridge's status file.
 */
#include "tools/slotshare/status/status_brief.h"

#include <inttypes.h>
#include <string.h>

#include "shm/monitor/bypass/detect_bypass.h"
#include "shm/monitor/format/mail.h"
#include "shm/monitor/format/tables.h"
#include "shm/monitor/mail/table.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/host/bridge_change.h"
#include "tools/slotshare/status/quota_breakdown.h"
#include "tools/slotshare/status/status_overrides.h"

static bool members_have_same_limits(const json_t *status) {
    size_t i;
    json_t *member;
    json_array_foreach(json_object_get(status, "members"), i, member) {
        const bool is_other_member =
            field_is_true(member, "member_now") && !field_is_true(member, "self");
        if (is_other_member && !field_equals(member, "digest", field_text(status, "digest"))) {
            return false;
        }
    }
    return json_object_get(status, "pending") == NULL;
}

/* Print "OK", or each problem that is more than a note. A monitoring system shows only the first
 * line, so that has the cause and the remedy, too. */
static void print_verdict(const struct problem_list *problems, bool may_be_ok) {
    struct problem_list shown = *problems;

    while (shown.count > 0 && shown.row[shown.count - 1].level == PROBLEM_NOTE) {
        shown.count--;
    }
    tables_print_problem_list(stdout, &shown);
    fputs(shown.count == 0 && may_be_ok ? "OK. " : "", stdout);
}

static void print_hosts(const json_t *status, const struct snapshot *snapshot) {
    const json_t *nodes = json_object_get(snapshot->status_file, "cluster");
    const size_t total = json_array_size(nodes);

    size_t up = 0;
    size_t i;
    json_t *node;
    json_array_foreach(nodes, i, node) {
        if (!field_equals(node, "state", "down")) {
            up++;
        }
    }

    if (json_object_get(status, "members") == NULL) {
        fputs("Single host.", stdout);
    } else if (total <= 1) {
        printf("Member of a cluster%s.", total == 1 ? " of one host" : "");
    } else {
        const bool all_agree = up == total && members_have_same_limits(status);
        printf("%zu of %zu hosts %s up%s.", up, total, up == 1 ? "is" : "are",
               all_agree ? ", with the same limits" : "");
    }
}

/* Print the mail servers that report to slotshare, and the gate if it runs. */
static void print_mail_servers(const struct snapshot *snapshot) {
    const char *last_server = "";
    for (size_t i = 0; i < snapshot->reports.count; i++) {
        const struct mail_report *report = snapshot->reports.report[i];
        if (report->is_listed && strcmp(report->server, last_server) != 0) {
            last_server = report->server;
            putchar(' ');
            print_text(last_server);
            fputs(": on.", stdout);
        }
    }

    fputs(snapshot->gate.state == GATE_RUNS ? " Gate: on." : "", stdout);
}

/* Say so if each connection has a slot. Those without one are in the list of problems. */
static void print_counted_connections(const json_t *without_slot) {
    const int64_t connections = field_number(without_slot, "connections");
    if (bypass_connection_count(without_slot) == 0 && connections > 0) {
        printf("\nEach open SMTP connection is counted (%" PRId64 " on this host).", connections);
    }
}

/* Return whether another part of the answer says what this note says. */
static bool is_repetition(const json_t *mail, const struct problem_list *problems,
                          const struct problem *note) {
    if (strcmp(note->kind, PROBLEM_WAITS) == 0) {
        return field_number(mail_table_find_row(mail, note->about), "queued") > 0;
    }
    if (strcmp(note->kind, PROBLEM_QUOTA_LOW) == 0) {
        return problem_list_find(problems, PROBLEM_WAITS, NULL, note->about) != NULL;
    }
    return strcmp(note->kind, PROBLEM_OVERRIDE) == 0;
}

static void print_notes(const json_t *mail, const struct problem_list *problems) {
    struct problem_list shown = *problems;

    /* Go backwards, because a removal moves the later rows. */
    size_t i = shown.count;
    while (i > 0) {
        i--;
        if (shown.row[i].level != PROBLEM_NOTE || is_repetition(mail, problems, &shown.row[i])) {
            problem_remove(&shown, &shown.row[i]);
        }
    }

    if (shown.count > 0) {
        putchar('\n');
        tables_print_problem_list(stdout, &shown);
    }
}

static bool mail_waits_for(const char *counter, const json_t *mail,
                           const struct problem_list *problems) {
    if (problem_list_find(problems, PROBLEM_WAITS, NULL, counter) != NULL) {
        return true;
    }
    return mail_row_sender(counter) == NULL &&
           field_number(mail_table_find_row(mail, counter), "queued") > 0;
}

static void print_quotas(const json_t *quotas, const json_t *mail,
                         const struct problem_list *problems, bool lists_all) {
    json_t *shown = json_array();
    size_t i;
    json_t *quota;
    json_array_foreach(quotas, i, quota) {
        if (lists_all || mail_waits_for(field_text(quota, "counter"), mail, problems)) {
            (void)json_array_append(shown, quota);
        }
    }

    quota_print_list(shown);
    json_decref(shown);
}

/* Print whose limits apply, if another member has replaced this host's file by 'reload --all'. */
static void print_origin_of_limits(const json_t *status) {
    const char *member = field_text(status, "sent_by");
    if (json_object_get(status, "reverts") == NULL) {
        return;
    }

    const bool is_adopted = *field_text(status, "adopted") != '\0';
    fputs(is_adopted ? "\nThis host uses " : "\nThis host has loaded its own file, which undoes ",
          stdout);
    print_text(*member != '\0' ? member : "another member");
    fputs(is_adopted ? "'s limits; its own file is older." : "'s changes.", stdout);
}

/* Print what to do if the other members have committed a configuration without this one. */
static void print_foreign_config(const json_t *foreign) {
    const char *remedy = "copy their file, except [node], and reload";

    if (field_is_true(foreign, "same_file")) {
        remedy = "this host was removed meanwhile. End its workers and bridge, remove the "
                 "segment and its files in state, and start the bridge";
    }
    print_wrapped(LABEL_WIDTH, "behind       the others have made a change without this host: %s",
                  remedy);
}

void status_print_brief(const json_t *status, const struct snapshot *snapshot,
                        const struct problem_list *problems, bool may_be_ok, bool lists_all) {
    const json_t *pending = json_object_get(status, "pending");
    const json_t *foreign = json_object_get(status, "foreign");

    print_verdict(problems, may_be_ok);
    print_hosts(status, snapshot);
    if (problem_worst_level(problems) == PROBLEM_NOTE && !snapshot->segment.stat.clustered) {
        print_mail_servers(snapshot);
    }
    print_origin_of_limits(status);
    print_counted_connections(json_object_get(status, "without_slot"));
    putchar('\n');

    if (snapshot->mail != NULL) {
        putchar('\n');
        mail_table_print(stdout, snapshot->mail);
    }
    print_notes(snapshot->mail, problems);

    if (foreign != NULL) {
        print_foreign_config(foreign);
    }
    if (pending != NULL) {
        print_wrapped(LABEL_WIDTH, "pending      %s", field_text(pending, "changes"));
        print_what_change_waits_for(pending);
    }
    status_print_overrides(status, snapshot, problems, lists_all);
    print_quotas(json_object_get(status, "quotas"), snapshot->mail, problems, lists_all);
}
