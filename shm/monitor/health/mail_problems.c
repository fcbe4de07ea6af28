/* SPDX-License-Identifier: MIT */
#include "shm/monitor/health/mail_problems.h"

#include <inttypes.h>
#include <string.h>
#include <time.h>

#include "conf/base/sender.h"
#include "shm/monitor/mail/outcomes.h"
#include "shm/monitor/mail/reports.h"
#include "shm/monitor/mail/table.h"
#include "shm/monitor/suggested_command.h"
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

static void add_unreachable_problem(const json_t *report, struct problem_list *out) {
    const int64_t for_s = mail_report_get_number_field(report, "unreachable_s");
    const struct problem_facts facts = {
        .kind = "unreachable",
        .level = PROBLEM_WARNING,
        .since = time(NULL) - for_s,
        .cost = "no mail leaves",
        .advice =
            "check DNS, the firewall for port 25, and any relay; the mail log has the errors"};
    if (for_s > 0) {
        problem_add(out, &facts, "%s reaches no receiver", field_text(report, "server"));
    }
}

/* receiver: "": all of them */
static void add_refused_problem(const char *receiver, int64_t since, const char *reply,
                                struct problem_list *out) {
    const struct problem_facts facts = {.kind = "refused",
                                        .level = PROBLEM_WARNING,
                                        .about = receiver,
                                        .since = since < UINT32_MAX ? since : 0,
                                        .cost = reply,
                                        .advice =
                                            "correct what the reply names, or ask the receiver"};
    problem_add(out, &facts, "%s%s nearly all mail", receiver,
                *receiver != '\0' ? " refuses" : "receivers refuse");
}

/* A receiver that is paused gets too few attempts to look large, but its backlog shows its size. */
static bool has_refused_backlog(const json_t *row, const struct mail_outcomes *outcomes) {
    enum { LASTING_S = 1800, ATTEMPTS = 3 };
    const int64_t held = mail_report_get_number_field(row, "queued") -
                         mail_report_get_number_field(row, "elsewhere");
    return held >= MAIL_MANY_MESSAGES && outcomes->failures >= ATTEMPTS &&
           outcomes->reply_at - outcomes->failing_since >= LASTING_S;
}

/* A provider can host many small domains, which only its [limit] shows as one receiver. */
static bool is_rejecting_provider(const char *name, const struct mail_outcomes *outcomes) {
    enum { IN_A_ROW = 50 };
    return outcomes->failures >= IN_A_ROW && outcomes->recent[MAIL_REJECTED] >= IN_A_ROW &&
           strncmp(name, "limit:", strlen("limit:")) == 0 && strstr(name, ",domain:") == NULL &&
           !mail_reply_refuses_mailbox(outcomes->reply);
}

static void add_refused_problem_of_row(const json_t *row, struct problem_list *out) {
    const char *name = field_text(row, "name");
    if (counter_is_of_sender(name) || strcmp(name, MAIL_ROW_OF_SENDERS) == 0) {
        return;
    }

    const struct mail_outcomes outcomes = mail_outcomes_read(row);
    if (has_refused_backlog(row, &outcomes) || is_rejecting_provider(name, &outcomes)) {
        add_refused_problem(name, outcomes.failing_since, outcomes.reply, out);
    }
}

static void add_refused_problems(const json_t *report, struct problem_list *out) {
    const json_t *refusing = json_object_get(report, "refusing");
    size_t i;
    json_t *entry;
    json_array_foreach(refusing, i, entry) {
        add_refused_problem(field_text(entry, "name"),
                            time(NULL) - mail_report_get_number_field(entry, "for_s"),
                            field_text(entry, "reply"), out);
    }
    if (json_array_size(refusing) == 0) {
        json_array_foreach(json_object_get(report, "limits"), i, entry) {
            add_refused_problem_of_row(entry, out);
        }
    }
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
            add_unreachable_problem(report, out);
            add_refused_problems(report, out);
        }
    }
}

/* ---- the table ---- */

void problem_add_flood(struct problem_list *out, const char *counter, const char *cost) {
    char name[SLOTSHARE_COUNTER_MAX + 1];
    char sender[SLOTSHARE_SENDER_MAX + 1];
    char command[2 * PROBLEM_PART_MAX];
    mail_row_name(counter, name);
    const char *part = mail_row_sender(name);
    if (part == NULL) {
        return;
    }

    (void)snprintf(sender, sizeof sender, "%.*s", (int)strcspn(part, ","), part);
    format_command(command, sizeof command, "slotshare override set 0 --for 1d --sender", sender);
    const struct problem_facts facts = {.kind = PROBLEM_FLOOD,
                                        .level = PROBLEM_WARNING,
                                        .node = "",
                                        .about = name,
                                        .cost = cost,
                                        .advice = "if the account is hacked, stop it",
                                        .command = command};
    problem_add(out, &facts, "sender %s floods the queue", sender);
}

static void add_outlives_queue_problem(const json_t *row, struct problem_list *out) {
    char cost[PROBLEM_PART_MAX];
    const struct problem_facts facts = {
        .kind = "outlives-queue",
        .level = PROBLEM_WARNING,
        .node = "",
        .about = field_text(row, "name"),
        .cost = cost,
        .advice = "raise the limit or maximal_queue_lifetime, or delete mail"};
    (void)snprintf(cost, sizeof cost,
                   "its backlog of %" PRId64 " needs longer than Postfix keeps mail",
                   mail_report_get_number_field(row, "queued"));
    problem_add(out, &facts, "mail under %s will bounce before its turn", facts.about);
}

/* Hours and overrides end by themselves, and a file can open single receivers. */
void problem_add_if_all_mail_is_held(const struct snapshot *snapshot, struct problem_list *out) {
    const struct problem_facts facts = {.kind = "all-held",
                                        .level = PROBLEM_CRITICAL,
                                        .node = "",
                                        .cost = "a limit for all receivers is 0",
                                        .advice = "raise that limit in the file, then",
                                        .command = "slotshare reload"};
    bool is_held = false, leaves = false;
    size_t i;
    json_t *row;
    json_array_foreach(json_object_get(snapshot->mail, "limits"), i, row) {
        is_held |= field_equals(row, "state", MAIL_CLOSED) && field_number(row, "opens_at") == 0;
        leaves |= field_number(row, "sent_per_minute") > 0;
    }

    if (snapshot->closes_all && is_held && !leaves) {
        problem_add(out, &facts, "all mail is held");
    }
}

void problems_detect_in_mail_table(const json_t *table, struct problem_list *out) {
    size_t i;
    json_t *row;
    json_array_foreach(json_object_get(table, "limits"), i, row) {
        if (field_is_true(row, "floods")) {
            problem_add_flood(out, field_text(row, "name"),
                              "more of its mail waits than its limit allows in a further window");
        } else if (field_is_true(row, "outlives_queue") &&
                   !field_equals(row, "name", MAIL_ROW_OF_SENDERS)) {
            add_outlives_queue_problem(row, out);
        }
    }
}
