/* SPDX-License-Identifier: MIT */
#include "shm/monitor/health/mail_problems.h"

#include <inttypes.h>
#include <time.h>

#include "shm/monitor/mail/reports.h"
#include "shm/util/json_fields.h"

enum { STUCK_MAX = 3 /* of one report; one cause can stop the mail of all limits */ };

/* limit: NULL: the mail was never tried */
static void add_stuck_mail_problem(const char *limit, int64_t queued, int64_t stuck_s,
                                   struct problem_list *out) {
    char cost[PROBLEM_PART_MAX];
    const struct problem_facts facts = {
        .kind = "stuck",
        .level = PROBLEM_WARNING,
        .about = limit,
        .since = time(NULL) - stuck_s,
        .cost = cost,
        .advice = "if no other entry names the cause, look in the mail log of that host"};
    (void)snprintf(cost, sizeof cost, "%" PRId64 " message%s queued and none leaves, %s", queued,
                   queued == 1 ? " is" : "s are",
                   limit != NULL ? "although no limit is in use, used up or closed"
                                 : "but the mail server asks for no slot");
    if (limit != NULL) {
        problem_add(out, &facts, "mail under %s is stuck", limit);
    } else {
        problem_add(out, &facts, "mail that was never tried is stuck");
    }
}

static void add_hung_slot_holder_problem(const json_t *report, struct problem_list *out) {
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
        const bool is_minor =
            mail_row_is_minor(field_number(entry, "rank"), field_number(entry, "queued"));
        if (mail_report_get_number_field(entry, "stuck_s") > 0 &&
            stuck++ < (is_minor ? 1 : STUCK_MAX)) {
            add_stuck_mail_problem(field_text(entry, "name"),
                                   mail_report_get_number_field(entry, "queued"),
                                   mail_report_get_number_field(entry, "stuck_s"), out);
        }
    }
    if (mail_report_get_number_field(report, "untried_stuck_s") > 0) {
        add_stuck_mail_problem(NULL, mail_report_get_number_field(report, "untried"),
                               mail_report_get_number_field(report, "untried_stuck_s"), out);
    }
}

void problems_detect_in_mail_reports(const json_t *reports, struct problem_list *out) {
    size_t i;
    json_t *report;
    json_array_foreach(reports, i, report) {
        if (field_is_true(report, "silent")) {
            add_hung_slot_holder_problem(report, out);
        } else {
            add_report_problems(report, out);
        }
    }
}
