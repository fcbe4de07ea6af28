/* SPDX-License-Identifier: MIT */
/*
 * Derive problems from what happens to the mail itself. There are two sources:
 *
 * - The *reports* of this host (mail/report.h). A *holder* is a service that holds slots for a mail
 *   server, such as the watcher of Postfix. Its report has its warnings, the receivers that accept
 *   no mail, and a *row* of queued mail for each limit. Mail is *stuck* if it does not leave
 *   although its limits have room.
 * - The *table* of mail, which adds up the rows of all hosts (mail/table.h). Only those sums show
 *   that a sender floods the queue, that most of its recipients do not exist, or that a
 *   backlog will bounce before its turn.
 */
#include "shm/monitor/health/mail_problems.h"

#include <inttypes.h>
#include <string.h>
#include <time.h>

#include "conf/base/local_user.h"
#include "shm/monitor/mail/reports.h"
#include "shm/monitor/mail/table.h"
#include "shm/monitor/senders/title.h"
#include "shm/monitor/suggested_command.h"
#include "shm/util/json_fields.h"

/* Report at most so many limits with stuck mail for one holder, because one cause can stop the mail
 * of all limits. */
enum { STUCK_MAX = 3 };

/* Add that mail is stuck. `row_name` is the name of its row, or NULL for mail that was never
 * tried, whose limits are unknown. */
static void add_stuck_mail_problem(const char *row_name, int64_t queued, int64_t stuck_s,
                                   struct problem_list *out) {
    char cost[PROBLEM_PART_MAX];
    const struct problem_facts facts = {
        .kind = "stuck",
        .level = PROBLEM_WARNING,
        .about = row_name,
        .since = time(NULL) - stuck_s,
        .cost = cost,
        .advice = "if no other entry names the cause, look in the mail log of that host"};

    const char *verb = queued == 1 ? " is" : "s are";
    const char *symptom = row_name != NULL ? "and mail does not leave although its limits have room"
                                           : "but the mail server asks for no slot";
    (void)snprintf(cost, sizeof cost, "%" PRId64 " message%s queued, %s", queued, verb, symptom);

    if (row_name != NULL) {
        problem_add(out, &facts, "mail under %s is stuck", row_name);
    } else {
        problem_add(out, &facts, "mail that was never tried is stuck");
    }
}

static void add_hung_slot_holder_problem(const struct mail_report *report,
                                         struct problem_list *out) {
    const struct problem_facts facts = {
        .kind = "holder",
        .level = PROBLEM_CRITICAL,
        .about = "silent",
        .since = report->time,
        .cost = "mail that needs a slot waits",
        .advice = "end the process that hangs, and it is started again; its number",
        .command = "shmstat --once"};
    problem_add(out, &facts, "the process that holds the slots of %s hangs", report->server);
}

static struct problem_facts facts_of_unreachable(int64_t for_s) {
    return (struct problem_facts){
        .kind = "unreachable",
        .level = PROBLEM_WARNING,
        .since = time(NULL) - for_s,
        .cost = "no mail leaves",
        .advice =
            "check DNS, the firewall for port 25, and any relay; the mail log has the errors"};
}

static void add_failing_receiver(const char *server, const struct mail_failing *receiver,
                                 struct problem_list *out) {
    struct problem_facts facts = facts_of_unreachable(receiver->for_s);
    facts.about = receiver->name;
    facts.is_relay = receiver->is_relay;

    if (receiver->is_unreachable) {
        facts.cost = "its mail stays in the queue, unless another MX host takes it";
        problem_add(out, &facts, "%s cannot reach %s", server, receiver->name);
        return;
    }

    facts.kind = "refused";
    facts.cost = receiver->reply;
    facts.advice = "correct what the reply names, or ask the receiver";
    if (*receiver->reply == '\0') {
        facts.cost = "each session fails without a reply";
        facts.advice = "check that it runs, and the settings for TLS and the login; the mail log "
                       "has the errors";
    }

    if (*receiver->name != '\0') {
        problem_add(out, &facts, "%s accepts no mail", receiver->name);
    } else {
        problem_add(out, &facts, "one domain after another rejects mail");
    }
}

static void add_stuck_mail_problems(const struct mail_report *report, struct problem_list *out) {
    /* The row of all senders repeats the mail of the other rows, including mail that limits
     * hold. So it is only a fallback. */
    const struct mail_row *senders = mail_report_find_row(report, MAIL_ROW_OF_SENDERS);
    unsigned stuck_rows = 0;

    for (const struct mail_row *row = report->row; row < report->row + report->rows; row++) {
        /* A minor row repeats the mail of others, so report it only if it is the first. */
        const unsigned stuck_max = mail_row_is_minor(row->rank, row->mail.queued) ? 1 : STUCK_MAX;
        if (row == senders || row->mail.stuck_s <= 0) {
            continue;
        }

        if (stuck_rows < stuck_max) {
            add_stuck_mail_problem(row->name, row->mail.queued, row->mail.stuck_s, out);
        }
        stuck_rows++;
    }

    if (stuck_rows == 0 && senders != NULL && senders->mail.stuck_s > 0) {
        add_stuck_mail_problem(senders->name, senders->mail.queued, senders->mail.stuck_s, out);
    }
    if (report->untried_stuck_s > 0) {
        add_stuck_mail_problem(/* row_name = */ NULL, report->untried, report->untried_stuck_s,
                               out);
    }
}

static void add_report_problems(const struct mail_report *report, struct problem_list *out) {
    for (size_t i = 0; i < report->warnings; i++) {
        const struct problem_facts facts = {.kind = "holder",
                                            .level = PROBLEM_WARNING,
                                            .about = report->warning[i].about,
                                            .cost = report->warning[i].text};
        problem_add(out, &facts, "%s needs attention", report->server);
    }

    add_stuck_mail_problems(report, out);

    if (report->unreachable_s > 0) {
        const struct problem_facts facts = facts_of_unreachable(report->unreachable_s);
        problem_add(out, &facts, "%s reaches no receiver", report->server);
    }
    for (size_t i = 0; i < report->failings; i++) {
        add_failing_receiver(report->server, &report->failing[i], out);
    }

    if (report->failings == MAIL_REPORT_FAILING) {
        const struct problem_facts facts = {.kind = PROBLEM_RECORD,
                                            .about = "refused",
                                            .advice = "the log of the mail server has all"};
        problem_add(out, &facts, "the list of receivers that accept no mail is full");
    }
}

void problems_detect_in_mail_reports(const struct mail_reports *reports, struct problem_list *out) {
    for (size_t i = 0; i < reports->count; i++) {
        if (reports->report[i]->is_silent) {
            add_hung_slot_holder_problem(reports->report[i], out);
        } else {
            add_report_problems(reports->report[i], out);
        }
    }
}

/* ---- the table ---- */

/* Name a sender in an alarm. A local user's name means little without the host that has it. */
static void name_sender(const char *sender, const json_t *hosts, char out[PROBLEM_PART_MAX]) {
    memset(out, 0, PROBLEM_PART_MAX);

    FILE *text = fmemopen(out, PROBLEM_PART_MAX - 1, "w");
    if (text == NULL) {
        return;
    }

    if (sender_is_local_user(sender)) {
        fputs(sender_title(sender).text, text);
    } else {
        fprintf(text, "sender %s", sender);
    }
    sender_write_hosts(text, hosts);
    (void)fclose(text);
}

/* Add an alarm that can mean that a sender is hacked.
 * @param hosts    an array with the names of those that have its mail; NULL: a single host
 * @param symptom  follows the sender's name */
static void add_sender_alarm(struct problem_list *out, struct problem_facts facts,
                             const json_t *hosts, const char *symptom) {
    const struct sender_name sender = sender_of_counter(facts.about);
    char who[PROBLEM_PART_MAX];
    char command[2 * PROBLEM_PART_MAX]; /* so that problem_add() sees if it is too long */

    if (*sender.text == '\0') {
        return;
    }

    name_sender(sender.text, hosts, who);
    suggested_command_format(command, sizeof command, "slotshare pause --from", sender.text);

    facts.level = PROBLEM_WARNING;
    facts.node = "";
    facts.advice = "if the account is hacked, stop it";
    facts.command = command;
    problem_add(out, &facts, "%s %s", who, symptom);
}

static void add_flood(struct problem_list *out, const char *counter, const json_t *hosts,
                      const char *cost) {
    char row_name[SLOTSHARE_COUNTER_MAX + 1];
    const struct problem_facts facts = {.kind = PROBLEM_FLOOD, .about = row_name, .cost = cost};

    mail_row_name(counter, row_name);
    add_sender_alarm(out, facts, hosts, "floods the queue");
}

static void add_unknown_recipients(struct problem_list *out, const json_t *sender) {
    char about[SLOTSHARE_COUNTER_MAX + 1];
    char cost[PROBLEM_PART_MAX];
    const struct problem_facts facts = {.kind = PROBLEM_REJECTED, .about = about, .cost = cost};

    (void)snprintf(about, sizeof about, PROBLEM_REJECTED_OF "%s", field_text(sender, "name"));
    (void)snprintf(cost, sizeof cost,
                   "within an hour, %" PRId64 " recipients were unknown, and %" PRId64 " accepted",
                   field_number(sender, "unknown"), field_number(sender, "accepted"));
    add_sender_alarm(out, facts, json_object_get(sender, "hosts"),
                     "sends mostly to addresses that do not exist");
}

void problem_add_flood(struct problem_list *out, const char *counter, const char *cost) {
    json_t *hosts = *out->node != '\0' ? json_pack("[o]", text_to_json_string(out->node)) : NULL;

    add_flood(out, counter, hosts, cost);
    json_decref(hosts);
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
                   field_number(row, "queued"));

    const struct sender_name sender = sender_of_counter(facts.about);
    if (*sender.text == '\0') {
        problem_add(out, &facts, "mail under %s will bounce before its turn", facts.about);
        return;
    }

    char who[PROBLEM_PART_MAX];
    name_sender(sender.text, json_object_get(row, "hosts"), who);
    problem_add(out, &facts, "mail of %s will bounce before its turn", who);
}

/* Limits that are closed by their hours or by an override open again by themselves, so they do not
 * count. Nor is all mail held if some leaves, because the file can open single receivers. */
void problem_add_if_all_mail_is_held(const struct snapshot *snapshot, struct problem_list *out) {
    const struct problem_facts facts = {.kind = "all-held",
                                        .level = PROBLEM_CRITICAL,
                                        .node = "",
                                        .cost = "a limit for all receivers is 0",
                                        .advice = "raise that limit in the file, then",
                                        .command = "slotshare reload"};

    bool is_held = false;
    bool some_mail_leaves = false;
    size_t i;
    json_t *row;
    json_array_foreach(json_object_get(snapshot->mail, "limits"), i, row) {
        is_held |= field_equals(row, "state", MAIL_CLOSED) && field_number(row, "opens_at") == 0;
        some_mail_leaves |= field_number(row, "sent_per_minute") > 0;
    }

    if (snapshot->closes_all && is_held && !some_mail_leaves) {
        problem_add(out, &facts, "all mail is held");
    }
}

void problems_detect_in_mail_table(const json_t *table, struct problem_list *out) {
    size_t i;
    json_t *row;
    json_array_foreach(json_object_get(table, "limits"), i, row) {
        if (field_is_true(row, "floods")) {
            add_flood(out, field_text(row, "name"), json_object_get(row, "hosts"),
                      "more of its mail is waiting than it may send in one period of its limit");
        } else if (field_is_true(row, "outlives_queue") &&
                   !field_equals(row, "name", MAIL_ROW_OF_SENDERS)) {
            add_outlives_queue_problem(row, out);
        }
    }

    /* The worst come first. Leave room in the list for other problems. */
    json_array_foreach(json_object_get(table, "senders"), i, row) {
        if (i < MAIL_REPORT_LIMITS && field_is_true(row, "mostly_unknown")) {
            add_unknown_recipients(out, row);
        }
    }
}
