/* SPDX-License-Identifier: MIT */
/*
 * slotshare explain: select the problems and the failed attempts that belong to the mail in
 * question.
 *
 * question.h defines the *question*, and collects the counters of its mail, which are exclusive or
 * shared. This file compares two things with them. Each problem of `slotshare status` says which
 * mail it affects, and is kept if that includes the mail in question. Of the
 * rows of the table of mail, one is chosen that best shows the failed attempts of that mail.
 *
 * Functions named query_ can run an adapter's program.
 */
#include "tools/slotshare/explain/concern.h"

#include <string.h>

#include "conf/base/parser.h"
#include "conf/base/sender.h"
#include "conf/cluster/windows.h"
#include "shm/monitor/mail/limits.h"
#include "shm/monitor/mail/table.h"
#include "tools/slotshare/explain/question.h"
#include "tools/slotshare/explain/waiting.h"
#include "tools/slotshare/limits/limit_source.h"

/* ---- the receiver of the mail ---- */

/* Return whether a problem's receiver is the host or domain `name`, or the group of hosts to
 * which `name` belongs. */
static bool receiver_covers_name(const char *receiver, const char *name) {
    char normalized[SLOTSHARE_DOMAIN_MAX + 1], family[NAME_RECEIVER_SIZE];
    if (name_normalize_domain(name, normalized, SLOTSHARE_DOMAIN_MAX) <= 0) {
        return false;
    }
    name_of_receiver(normalized, NULL, family);
    return strcmp(receiver, normalized) == 0 || strcmp(receiver, family) == 0;
}

bool explain_goes_to(const struct findings *facts, const char *receiver) {
    for (size_t i = 0; i < facts->target.mx.count; i++) {
        if (receiver_covers_name(receiver, facts->target.mx.host[i].name)) {
            return true;
        }
    }

    struct name_parts counter;
    const struct slotshare_connection *to = &facts->connection;
    if (name_split_counter(facts->target.counter, &counter)) {
        to = &counter.connection;
    }
    return receiver_covers_name(receiver, to->domain) || receiver_covers_name(receiver, to->host) ||
           receiver_covers_name(receiver, facts->target.relay.name);
}

/* Return whether the mail goes to the receiver of a problem.
 * @param about  that receiver: the name of a row in the table of mail, a host or a domain */
static bool is_for_receiver(const struct question *question, const char *about) {
    struct name_parts name;
    if (name_split_counter(about, &name)) {
        return question_is_under_limit(question, about);
    }
    return explain_goes_to(question->facts, about) ||
           (explain_asks_about_counter(question->facts) &&
            question_leads_to_asked_counter(question,
                                            (struct slotshare_connection){"", about, about}));
}

/* Return whether a connection to the relay counts against the counter in the question. */
static bool relay_has_asked_counter(const struct question *question, const struct findings *facts,
                                    const char *relay) {
    struct name_parts name;
    struct slotshare_explanation why;
    (void)name_split_counter(facts->target.counter, &name);
    question_find_limits(
        question, (struct slotshare_connection){name.connection.binding, relay, relay}, &why);
    return question_limits_include(&why, facts->target.counter);
}

/* Ask for the route of the receiver. If the server has a relay without brackets,
 * `relay` is one of its MX hosts, so the names cannot be compared. */
static bool query_whether_server_uses_relay(const char *server, const struct findings *facts,
                                            const char *relay) {
    const struct relay route = routes_find_one(server, facts->connection.domain, /* sender = */ "");
    return *route.name != '\0' && (!route.is_host || strcmp(route.name, relay) == 0);
}

/* Return whether the mail may go through this relay. Mail takes its server's relay, unless the
 * question names another next hop, or the server's tables have one. This can run subprocesses. */
static bool query_may_take_relay(const struct question *question, const char *relay) {
    const struct findings *facts = question->facts;
    const bool has_host = *facts->connection.host != '\0';
    if (has_host && (facts->target.mx.count == 0 || facts->target.is_relayed)) {
        return false;
    }
    const char *server = explain_server_that_hides_domains(facts);
    if (server == NULL) {
        return true;
    }

    if (explain_asks_about_counter(facts)) {
        return relay_has_asked_counter(question, facts, relay);
    }
    if (!question_has_receiver(facts)) {
        return true;
    }
    return query_whether_server_uses_relay(server, facts, relay);
}

/* Return whether none of the mail's limits names its receiver. */
static bool is_for_other_domain(const struct question *question) {
    const struct findings *facts = question->facts;
    struct slotshare_explanation common;
    question_find_limits(
        question,
        (struct slotshare_connection){facts->connection.binding, ANY_RECEIVER, ANY_RECEIVER},
        &common);

    for (uint32_t i = 0; i < facts->why.count; i++) {
        if (limit_names_receiver(&facts->why.counter[i], &common)) {
            return false;
        }
    }
    return true;
}

/* ---- selecting the problems and the failing row ---- */

static bool is_quota_of_senders(const struct conf_limit *limit) {
    return limit->seconds > CONF_SECONDS_STORED && (limit->parts & CONF_PART_SENDER) != 0;
}

/* A question without a sender also concerns the quota that each sender has. */
static bool has_quota(const struct findings *facts) {
    for (uint32_t i = 0; i < facts->why.count; i++) {
        if (facts->why.counter[i].seconds > CONF_SECONDS_STORED) {
            return true;
        }
    }

    if (facts->conf == NULL || *identity_split(facts->connection.binding).sender != '\0') {
        return false;
    }
    for (size_t i = 0; i < facts->conf->limits; i++) {
        if (is_quota_of_senders(&facts->conf->limit[i])) {
            return true;
        }
    }
    return false;
}

/* Return whether a limit of the mail has hours or a warm-up. Without the file, assume that it has.
 */
static bool has_schedule(const struct findings *facts) {
    const struct conf *conf = facts->conf;
    if (conf == NULL) {
        return true;
    }

    for (const struct conf_limit *limit = conf->limit; limit < conf->limit + conf->limits;
         limit++) {
        char header[CONF_SECTION_TEXT];
        if ((limit->hours != 0 || conf_has_warm_up(&limit->warm_up)) &&
            limits_have_section(&facts->why, section_format_header(limit, header))) {
            return true;
        }
    }
    return false;
}

static bool decisive_limit_is_closed(const struct findings *facts) {
    const struct slotshare_limit *limit = explain_decisive_limit(facts);
    return limit->limit == 0 && !limit->observed;
}

static bool problem_concerns_mail(const struct question *question, const struct problem *problem) {
    switch (problem->mail) {
    case PROBLEM_MAIL_ALL:
        return true;
    case PROBLEM_MAIL_OF_LIMIT:
        return question_is_under_limit(question, problem->about);
    case PROBLEM_MAIL_OF_QUOTAS:
        return has_quota(question->facts);
    case PROBLEM_MAIL_OF_CLOSED_LIMITS:
        return decisive_limit_is_closed(question->facts);
    case PROBLEM_MAIL_OF_SCHEDULES:
        return has_schedule(question->facts);
    case PROBLEM_MAIL_TO_RECEIVER:
        return is_for_receiver(question, problem->about);
    case PROBLEM_MAIL_TO_RELAY:
        return is_for_receiver(question, problem->about) ||
               query_may_take_relay(question, problem->about);
    case PROBLEM_MAIL_TO_OTHER_DOMAINS:
        return is_for_other_domain(question);
    case PROBLEM_MAIL_NONE:
        break;
    }
    return false;
}

int64_t explain_failed_percent(const json_t *row) {
    return field_number(row, "deferred_percent") + field_number(row, "rejected_percent") +
           field_number(row, "unreachable_percent");
}

/* How a row of the table of mail relates to the mail in question. */
enum relation {
    OF_OTHER_MAIL, /* the row has none of it */
    SHARED,        /* the row also has other mail */
    EXCLUSIVE,     /* the row has only this mail */
    RELATIONS
};

/* Return how a row relates to the mail in question. A row can be the sum of all source
 * addresses, or of all senders. Such a sum is not exclusive if the question is about only one
 * of them. */
static enum relation relation_of_row(const struct question *question, const json_t *row) {
    const char *row_name = field_text(row, "name");
    enum relation relation =
        question_has_mail_in_other_counter(question, row_name) ? EXCLUSIVE : OF_OTHER_MAIL;

    const char *counter;
    json_t *is_exclusive;
    json_object_foreach(question->counters, counter, is_exclusive) {
        if (mail_table_find_row(question->facts->snapshot.mail, counter) != row) {
            continue;
        }

        char name_of_own_row[SLOTSHARE_COUNTER_MAX + 1];
        mail_row_name(counter, name_of_own_row);
        const bool is_sum = strcmp(name_of_own_row, row_name) != 0 &&
                            (*question->from.address != '\0' || counter_is_of_sender(counter));
        if (json_is_true(is_exclusive) && !is_sum) {
            return EXCLUSIVE;
        }
        if (relation != EXCLUSIVE) {
            relation = SHARED;
        }
    }
    return relation;
}

/* Return whether a problem is at least a warning, and is about a receiver of other mail. */
static bool is_alarm_of_other_receiver(const struct question *question,
                                       const struct problem_list *all_problems, size_t index) {
    const struct problem *problem = &all_problems->row[index];
    return problem_is_of_receiver(problem) && problem->level > PROBLEM_NOTE &&
           !problem_concerns_mail(question, problem);
}

/* Set facts->failing to the row that best shows the failed attempts of this mail. Mail is in
 * the row of its tightest limit, which can be any of its limits. Prefer an exclusive row. Use a
 * shared one only if nothing suggests that its failures are those of other mail. */
static void find_failing_row(const struct question *question,
                             const struct problem_list *all_problems, struct findings *facts) {
    const json_t *worst[RELATIONS] = {NULL};

    /* For each relation, find the row with the highest percentage of failed attempts. */
    size_t i;
    const json_t *row;
    json_array_foreach(json_object_get(facts->snapshot.mail, "limits"), i, row) {
        if (!json_is_integer(json_object_get(row, "deferred_percent"))) {
            continue; /* it has had no attempts */
        }
        const json_t **worst_of_relation = &worst[relation_of_row(question, row)];
        if (*worst_of_relation == NULL ||
            explain_failed_percent(row) > explain_failed_percent(*worst_of_relation)) {
            *worst_of_relation = row;
        }
    }

    /* Other mail explains the failures of a shared row if it fails with the same reply, or if
     * another receiver has a problem. */
    bool is_fault_of_others = explain_failed_percent(worst[OF_OTHER_MAIL]) > 0 &&
                              json_equal(json_object_get(worst[OF_OTHER_MAIL], "last_reply"),
                                         json_object_get(worst[SHARED], "last_reply"));
    for (i = 0; i < all_problems->count; i++) {
        if (is_alarm_of_other_receiver(question, all_problems, i)) {
            is_fault_of_others = true;
        }
    }

    facts->failing = worst[EXCLUSIVE];
    if (worst[EXCLUSIVE] == NULL && !is_fault_of_others) {
        facts->failing = worst[SHARED];
        facts->failing_is_shared = true;
    }
}

void explain_select_problems(const struct limits *limits, const char *identity,
                             const struct problem_list *all_problems, struct findings *facts) {
    struct question question = {.limits = limits,
                                .facts = facts,
                                .from = identity_split(identity),
                                .counters = json_object()};
    struct name_parts name;
    if (name_split_counter(facts->target.text, &name)) {
        question.from = identity_split(name.connection.binding);
    }
    question_find_counters(&question, all_problems);

    problem_list_init(&facts->problems, all_problems->node);
    for (const struct problem *row = all_problems->row;
         row < all_problems->row + all_problems->count; row++) {
        if (problem_concerns_mail(&question, row)) {
            facts->problems.row[facts->problems.count++] = *row;
        }
    }
    find_failing_row(&question, all_problems, facts);
    json_decref(question.counters);
}
