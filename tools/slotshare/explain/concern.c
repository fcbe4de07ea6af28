/* SPDX-License-Identifier: MIT */
/*
 * slotshare explain: select the problems and the failed attempts that belong to the mail in
 * question.
 *
 * The operator's *question* leaves names open, such as the MX host or the binding, so its mail
 * can be under more limits than those of the one connection that is explained. This file first
 * collects the counters of all connections that fit the question. It then compares each problem
 * of `slotshare status`, and each row of the table of mail, with them.
 *
 * A counter is *exclusive* if only the mail in question has it, and *shared* if unrelated mail
 * has it too. To find out which, the same connection is explained for ANY_RECEIVER, a name that
 * no limit lists. An *identity* is a binding with a source address and a sender
 * (conf/base/sender.h).
 */
#include "tools/slotshare/explain/concern.h"

#include <string.h>

#include "conf/base/parser.h"
#include "conf/base/sender.h"
#include "conf/cluster/windows.h"
#include "shm/monitor/mail/limits.h"
#include "shm/monitor/mail/table.h"
#include "tools/slotshare/explain/waiting.h"
#include "tools/slotshare/limit_source.h"

/* What a question is about. The first that applies counts. */
enum question_kind {
    /* The operand was resolved to target.counter (explain_asks_about_counter()). The operand
     * itself, target.text, can be that name, a part of it, or the name of a whole [limit]. */
    QUESTION_COUNTER,
    QUESTION_RECEIVER, /* the explained connection has a domain or a host (has_receiver()) */
    QUESTION_IDENTITY, /* only a binding, an address or a sender */
};

/* The mail that the operator asks about. */
struct question {
    const struct limits *limits;
    const struct findings *facts;
    struct identity from; /* only the parts that the operator has named */
    /* An object with a key for each counter of this mail. Its value is true if the counter is
     * exclusive, and false if it is shared. */
    json_t *counters;
};

static bool has_receiver(const struct findings *facts) {
    return *facts->connection.domain != '\0' || *facts->connection.host != '\0';
}

static const char *text_or(const char *text, const char *fallback) {
    return text != NULL && *text != '\0' ? text : fallback;
}

/* ---- the limits of the mail ---- */

/* Find the limits of a connection. Invalid names have none. */
static void find_limits(const struct question *question, struct slotshare_connection to,
                        struct slotshare_explanation *why) {
    if (limits_explain(question->limits, &to, /* counter = */ "", why) != SLOTSHARE_OK) {
        why->count = 0;
    }
}

static bool explanation_has_counter(const struct slotshare_explanation *why, const char *counter) {
    for (uint32_t i = 0; i < why->count; i++) {
        if (mail_table_joins(why->counter[i].counter, counter)) {
            return true;
        }
    }
    return false;
}

/* Record a counter of the mail. If it is recorded already, the later record replaces the earlier.
 */
static void record_counter(struct question *question, const char *counter, bool is_exclusive) {
    (void)json_object_set_new_nocheck(question->counters, counter, json_boolean(is_exclusive));
}

/* Add the counters of a connection to question->counters.
 * @param unrelated  a connection of other mail. The counters that it has, too, are the shared
 *     ones.
 * @param with_shared  add the shared counters as well as the exclusive ones */
static void add_counters(struct question *question, struct slotshare_connection to,
                         struct slotshare_connection unrelated, bool with_shared) {
    struct slotshare_explanation of_connection, of_unrelated;
    find_limits(question, to, &of_connection);
    find_limits(question, unrelated, &of_unrelated);

    for (uint32_t i = 0; i < of_connection.count; i++) {
        const bool is_exclusive =
            !explanation_has_counter(&of_unrelated, of_connection.counter[i].counter);
        if (is_exclusive || with_shared) {
            record_counter(question, of_connection.counter[i].counter, is_exclusive);
        }
    }
}

/* Add the counters of an identity's connections to the explained host, and to each MX host. */
static void add_counters_of_each_host(struct question *question, const char *identity,
                                      bool with_shared) {
    const struct findings *facts = question->facts;
    const struct slotshare_connection anywhere = {identity, ANY_RECEIVER, ANY_RECEIVER};
    struct slotshare_connection to = {identity, facts->connection.domain, facts->connection.host};

    add_counters(question, to, anywhere, with_shared);
    for (size_t i = 0; i < facts->target.mx.count; i++) {
        to.host = facts->target.mx.host[i].name;
        add_counters(question, to, anywhere, with_shared);
    }
}

/* Add the counters of the identity in the question. Take the parts that the question leaves
 * open from `fallback`, except that Postfix's transport for the receiver is preferred as the
 * binding. */
static void add_counters_of_identity(struct question *question, const char *fallback,
                                     bool with_shared) {
    const struct identity *from = &question->from;
    const struct identity defaults = identity_split(fallback);
    const char *transport = question->facts->target.relay.transport;
    char without_sender[SLOTSHARE_BINDING_MAX + 1], identity[SLOTSHARE_BINDING_MAX + 1];

    const char *binding = text_or(from->binding, text_or(transport, defaults.binding));
    const char *address = text_or(from->address, defaults.address);
    identity_join_binding_address(without_sender, binding, address);

    const char *sender = text_or(from->sender, defaults.sender);
    if (slotshare_with_sender(identity, without_sender, sender) == SLOTSHARE_OK) {
        add_counters_of_each_host(question, identity, with_shared);
    }
}

/* Return a new object whose keys are the identities that the file or a problem names. */
static json_t *list_known_identities(const struct question *question,
                                     const struct problem_list *all_problems) {
    json_t *identities = json_object();
    waiting_add_bindings_of_file(question->facts->conf, identities);
    for (size_t i = 0; i < all_problems->count; i++) {
        struct name_parts name;
        if (name_split_counter(all_problems->row[i].about, &name) &&
            name.connection.binding != NULL) {
            (void)json_object_set_new_nocheck(identities, name.connection.binding, json_true());
        }
    }
    return identities;
}

/* Mail to a receiver can have any identity. Add the counters of these, in rising precedence:
 *   1. each known identity; only its exclusive counters, because the shared ones would belong to
 *      every question;
 *   2. the identity as the question names it;
 *   3. the identity of the connection that is explained. */
static void add_counters_of_receiver(struct question *question,
                                     const struct problem_list *all_problems) {
    json_t *identities = list_known_identities(question, all_problems);
    const char *identity;
    json_t *unused;
    json_object_foreach(identities, identity, unused) {
        add_counters_of_identity(question, identity, /* with_shared = */ false);
    }
    json_decref(identities);

    add_counters_of_identity(question, /* fallback = */ "", /* with_shared = */ true);
    add_counters_of_each_host(question, question->facts->connection.binding,
                              /* with_shared = */ true);
}

/* Return the kind of the question. For QUESTION_COUNTER, set *counter to the parts of its name. */
static enum question_kind classify_question(const struct findings *facts,
                                            struct name_parts *counter) {
    if (name_split_counter(facts->target.counter, counter)) {
        return QUESTION_COUNTER;
    }
    return has_receiver(facts) ? QUESTION_RECEIVER : QUESTION_IDENTITY;
}

/* Fill in question->counters. */
static void find_counters(struct question *question, const struct problem_list *all_problems) {
    static const struct slotshare_connection any_mail = {"", ANY_RECEIVER, ANY_RECEIVER};
    const struct findings *facts = question->facts;
    struct name_parts name;

    const enum question_kind kind = classify_question(facts, &name);
    if (kind == QUESTION_COUNTER) {
        if (connection_has_any_name(&name.connection)) {
            add_counters(question, name.connection, any_mail, /* with_shared = */ true);
        }
        record_counter(question, facts->target.counter, /* is_exclusive = */ true);
    } else if (kind == QUESTION_RECEIVER) {
        add_counters_of_receiver(question, all_problems);
    } else {
        add_counters(question, facts->connection, any_mail, /* with_shared = */ true);
    }
}

/* Return whether two counters are of the same limit. Their source addresses must be equal too,
 * but only if both the question and `other` have one. */
static bool counters_match(const struct question *question, const char *counter,
                           const char *other) {
    struct name_parts name;
    if (!mail_table_joins(counter, other) || !name_split_counter(other, &name)) {
        return false;
    }

    const struct identity from = identity_split(name.connection.binding);
    if (*question->from.address == '\0' || *from.address == '\0') {
        return true;
    }
    return name_split_counter(counter, &name) &&
           strcmp(identity_split(name.connection.binding).address, from.address) == 0;
}

/* Return whether this connection counts against the counter in the question, and unrelated mail
 * does not. */
static bool leads_to_asked_counter(const struct question *question,
                                   struct slotshare_connection to) {
    struct slotshare_explanation of_connection, of_any_mail;
    const char *counter = question->facts->target.counter;

    find_limits(question, to, &of_connection);
    find_limits(question, (struct slotshare_connection){"", ANY_RECEIVER, ANY_RECEIVER},
                &of_any_mail);
    return explanation_has_counter(&of_connection, counter) &&
           !explanation_has_counter(&of_any_mail, counter);
}

/* Set asked->limit to the [limit] that the operand names as a whole, as "limit:NAME" or just
 * "NAME". Set it to NULL if the operand is a counter with the names of a connection.
 * name_split_counter() overwrites *asked even if it fails, and leaves an absent limit NULL. */
static void find_whole_limit_of_operand(const struct target *target, struct name_parts *asked) {
    if (name_split_counter(target->text, asked) && connection_has_any_name(&asked->connection)) {
        asked->limit = NULL;
    } else if (asked->limit == NULL) {
        asked->limit = target->text;
    }
}

/* Return whether the counter `name` counts some mail of the counter in the question. If the
 * operand names a whole [limit], each counter of that section does. */
static bool has_mail_of_asked_counter(const struct question *question,
                                      const struct name_parts *name) {
    const struct target *target = &question->facts->target;

    struct name_parts asked = {.limit = target->text};
    find_whole_limit_of_operand(target, &asked);

    if (name->limit != NULL && asked.limit != NULL && strcmp(name->limit, asked.limit) == 0) {
        return true;
    }
    return connection_has_any_name(&name->connection) &&
           leads_to_asked_counter(question, name->connection);
}

static bool is_given_and_equal(const char *asked, const char *name) {
    return *asked != '\0' && strcmp(asked, name) == 0;
}

static bool selector_names_identity(const struct conf_selector *selector,
                                    const struct identity *from) {
    if (selector->part == CONF_PART_BINDING && is_given_and_equal(from->binding, selector->name)) {
        return true;
    }
    return selector->part == CONF_PART_SENDER && is_given_and_equal(from->sender, selector->name);
}

/* Return whether the [limit] of this name lists the binding or the sender. A [limit] keeps its
 * name in the field `binding`. */
static bool section_lists_identity(const struct conf *conf, const char *section,
                                   const struct identity *from) {
    if (conf == NULL) {
        return false;
    }

    for (size_t i = 0; i < conf->limits; i++) {
        const struct conf_limit *limit = &conf->limit[i];
        if (limit->scope != SLOTSHARE_SCOPE_LIMIT || strcmp(limit->binding, section) != 0) {
            continue;
        }
        for (uint32_t k = limit->selector; k < limit->selector + limit->selectors; k++) {
            if (selector_names_identity(&conf->selector[k], from)) {
                return true;
            }
        }
    }
    return false;
}

/* Return whether a counter, or its [limit], names the binding, address or sender of the
 * question. If the question has no receiver, its mail is under each such counter. */
static bool counter_names_identity(const struct question *question, const struct name_parts *name) {
    const struct identity *from = &question->from;
    const struct identity of_counter = identity_split(name->connection.binding);
    if (name->connection.binding == NULL) {
        return name->limit != NULL &&
               section_lists_identity(question->facts->conf, name->limit, from);
    }
    return is_given_and_equal(from->binding, of_counter.binding) ||
           is_given_and_equal(from->address, of_counter.address) ||
           is_given_and_equal(from->sender, of_counter.sender);
}

/* Return whether a limit that is not in question->counters has a part of the mail. */
static bool counter_has_part_of_mail(const struct question *question, const char *counter) {
    struct name_parts name;
    if (!name_split_counter(counter, &name)) {
        return false;
    }
    if (explain_asks_about_counter(question->facts)) {
        return has_mail_of_asked_counter(question, &name);
    }
    return !has_receiver(question->facts) && counter_names_identity(question, &name);
}

bool explain_is_about_limit(const struct findings *facts, const struct slotshare_limit *limit,
                            const char *about) {
    const struct slotshare_detail *detail = explain_details_of_limit(facts, limit);
    char section[SLOTSHARE_COUNTER_MAX + 1];
    name_of_section_counter(limit->scope, text_or(detail->section.limit, detail->section.binding),
                            text_or(detail->section.host, detail->section.domain),
                            name_find_limit_option(limit->option), section);

    if (strcmp(about, limit->counter) == 0) {
        return true;
    }
    if (*limit->section == '\0') {
        return false;
    }
    return strcmp(about, section) == 0 || strcmp(about, limit->section) == 0;
}

static bool is_limit_of_explained_connection(const struct findings *facts, const char *about) {
    for (uint32_t i = 0; i < facts->why.count; i++) {
        if (explain_is_about_limit(facts, &facts->why.counter[i], about)) {
            return true;
        }
    }
    return false;
}

static bool matches_recorded_counter(const struct question *question, const char *about) {
    const char *counter;
    json_t *unused;
    json_object_foreach(question->counters, counter, unused) {
        if (counters_match(question, counter, about)) {
            return true;
        }
    }
    return false;
}

static bool is_limit_of_held_sender(const struct findings *facts, const char *about) {
    return facts->local_mail.held_by_senders > 0 && field_equals(facts->held_sender, "name", about);
}

/* Return whether some of the mail is under a counter or a section.
 * @param about  its name, as a problem has it */
static bool is_under_limit(const struct question *question, const char *about) {
    const struct findings *facts = question->facts;
    if (is_limit_of_explained_connection(facts, about) ||
        matches_recorded_counter(question, about)) {
        return true;
    }
    return is_limit_of_held_sender(facts, about) || counter_has_part_of_mail(question, about);
}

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
        return is_under_limit(question, about);
    }
    return explain_goes_to(question->facts, about) ||
           (explain_asks_about_counter(question->facts) &&
            leads_to_asked_counter(question, (struct slotshare_connection){"", about, about}));
}

static bool is_sent_by_postfix(const struct findings *facts) {
    const struct mail_reports *reports = &facts->snapshot.reports;
    return reports->count == 1 && strcmp(reports->report[0]->server, "Postfix") == 0;
}

/* Return whether a connection to the relay counts against the counter in the question. */
static bool relay_has_asked_counter(const struct question *question, const struct findings *facts,
                                    const char *relay) {
    struct name_parts name;
    struct slotshare_explanation why;
    (void)name_split_counter(facts->target.counter, &name);
    find_limits(question, (struct slotshare_connection){name.connection.binding, relay, relay},
                &why);
    return explanation_has_counter(&why, facts->target.counter);
}

/* Run Postfix's tools to find the route of the receiver. If Postfix has a relay without brackets,
 * `relay` is one of its MX hosts, so the names cannot be compared. */
static bool query_whether_postfix_uses_relay(const struct findings *facts, const char *relay) {
    struct relay route;
    query_postfix_route(facts->connection.domain, /* sender = */ "", &route);
    return *route.name != '\0' && (!route.is_host || strcmp(route.name, relay) == 0);
}

/* Return whether the mail may go through this relay. Mail takes its server's relay, unless the
 * question names another next hop, or Postfix's tables have one. This can run subprocesses. */
static bool query_may_take_relay(const struct question *question, const char *relay) {
    const struct findings *facts = question->facts;
    const bool has_host = *facts->connection.host != '\0';
    if (has_host && (facts->target.mx.count == 0 || facts->target.is_relayed)) {
        return false;
    }
    if (!is_sent_by_postfix(facts)) {
        return true;
    }

    if (explain_asks_about_counter(facts)) {
        return relay_has_asked_counter(question, facts, relay);
    }
    if (!has_receiver(facts)) {
        return true;
    }
    return query_whether_postfix_uses_relay(facts, relay);
}

/* Return whether none of the mail's limits names its receiver. */
static bool is_for_other_domain(const struct question *question) {
    const struct findings *facts = question->facts;
    struct slotshare_explanation common;
    find_limits(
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

static bool has_quota(const struct findings *facts) {
    for (uint32_t i = 0; i < facts->why.count; i++) {
        if (facts->why.counter[i].seconds > CONF_SECONDS_STORED) {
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
        return is_under_limit(question, problem->about);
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
        counter_has_part_of_mail(question, row_name) ? EXCLUSIVE : OF_OTHER_MAIL;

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
    find_counters(&question, all_problems);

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
