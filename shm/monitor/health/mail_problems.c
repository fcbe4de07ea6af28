/* SPDX-License-Identifier: MIT */
#include "shm/monitor/health/mail_problems.h"

#include <inttypes.h>
#include <time.h>

#include "shm/monitor/mail/reports.h"
#include "shm/util/json_fields.h"

enum { STUCK_MAX = 3 /* of one report; one cause can stop the mail of all limits */ };

static void add_stuck_mail_problem(const json_t *entry, struct problem_list *out) {
    const int64_t queued = mail_report_number(entry, "queued");
    char cost[PROBLEM_PART_MAX];
    const struct problem_facts facts = {
        .kind = "stuck",
        .level = PROBLEM_WARNING,
        .about = field_text(entry, "name"),
        .since = time(NULL) - mail_report_number(entry, "stuck_s"),
        .cost = cost,
        .advice = "if no other entry names the cause, look in the mail log of that host"};
    (void)snprintf(cost, sizeof cost,
                   "%" PRId64 " message%s queued and none leaves, although no limit is in use, "
                   "used up or closed",
                   queued, queued == 1 ? " is" : "s are");
    problem_add(out, &facts, "mail under %s is stuck", facts.about);
}

static void add_silent_holder_problem(const json_t *report, struct problem_list *out) {
    const int64_t since = field_number(report, "time");
    const struct problem_facts facts = {
        .kind = "holder",
        .level = PROBLEM_CRITICAL,
        .about = "silent",
        .since = since > 0 && since < UINT32_MAX ? since : 0,
        .cost = "mail that needs a slot waits",
        .advice = "end the process that hangs, and it is started again; its number",
        .command = "shmstat --once"};
    problem_add(out, &facts, "the process that holds the slots of %s hangs",
                field_text(report, "server"));
}

static void add_report_problems(const json_t *report, struct problem_list *out) {
    unsigned stuck = 0;
    size_t i;
    json_t *entry;
    json_array_foreach(json_object_get(report, "warnings"), i, entry) {
        const struct problem_facts facts = {.kind = "holder",
                                            .level = PROBLEM_WARNING,
                                            .about = field_text(entry, "about"),
                                            .cost = field_text(entry, "text")};
        problem_add(out, &facts, "%s needs attention", field_text(report, "server"));
    }
    json_array_foreach(json_object_get(report, "limits"), i, entry) {
        if (mail_report_number(entry, "stuck_s") > 0 && stuck++ < STUCK_MAX) {
            add_stuck_mail_problem(entry, out);
        }
    }
}

void problem_add_mail_reports(const json_t *reports, struct problem_list *out) {
    size_t i;
    json_t *report;
    json_array_foreach(reports, i, report) {
        if (field_is_true(report, "silent")) {
            add_silent_holder_problem(report, out);
        } else {
            add_report_problems(report, out);
        }
    }
}
