/* SPDX-License-Identifier: MIT */
#include "tools/slotshare/explain/concern.h"

#include <string.h>

#include "conf/base/parser.h"
#include "conf/base/sender.h"
#include "conf/cluster/windows.h"
#include "shm/monitor/mail/limits.h"
#include "shm/monitor/mail/table.h"
#include "tools/slotshare/explain/waiting.h"

struct question {
    const struct limits *limits;
    const struct found *found;
    struct identity from; /* only the parts that the operator has named */
    /* The limits of its mail, by their counters. false: other receivers' mail is under it, too. */
    json_t *counters;
};

static bool has_receiver(const struct found *found) {
    return *found->connection.domain != '\0' || *found->connection.host != '\0';
}

static bool is_of_counter(const struct found *found) {
    return *found->target.counter != '\0';
}

static const char *text_or(const char *text, const char *other) {
    return text != NULL && *text != '\0' ? text : other;
}

/* ---- the limits of the mail ---- */

/* @return no counters, if the names are invalid */
static void look_up(const struct question *question, struct slotshare_connection to,
                    struct slotshare_explanation *why) {
    if (limits_explain(question->limits, &to, "", why) != SLOTSHARE_OK) {
        why->count = 0;
    }
}

static bool has_counter(const struct slotshare_explanation *why, const char *counter) {
    for (uint32_t i = 0; i < why->count; i++) {
        if (mail_table_joins(why->counter[i].counter, counter)) {
            return true;
        }
    }
    return false;
}

/* Add the counters of a connection.
 * @param other        mail from which the question differs
 * @param adds_shared  also those that count the other mail */
static void add_counters(struct question *question, struct slotshare_connection to,
                         struct slotshare_connection other, bool adds_shared) {
    struct slotshare_explanation own, common;
    look_up(question, to, &own);
    look_up(question, other, &common);
    for (uint32_t i = 0; i < own.count; i++) {
        const bool is_own = !has_counter(&common, own.counter[i].counter);
        if (is_own || adds_shared) {
            (void)json_object_set_new_nocheck(question->counters, own.counter[i].counter,
                                              json_boolean(is_own));
        }
    }
}

static void add_counters_of_each_host(struct question *question, const char *identity,
                                      bool adds_shared) {
    const struct found *found = question->found;
    const struct slotshare_connection anywhere = {identity, ANY_RECEIVER, ANY_RECEIVER};
    struct slotshare_connection to = {identity, found->connection.domain, found->connection.host};

    add_counters(question, to, anywhere, adds_shared);
    for (size_t i = 0; i < found->target.mx.count; i++) {
        to.host = found->target.mx.host[i].name;
        add_counters(question, to, anywhere, adds_shared);
    }
}

/* Fill in the parts that the question leaves open from another identity. */
static void add_counters_of_identity(struct question *question, const char *other,
                                     bool adds_shared) {
    const struct identity *from = &question->from;
    const struct identity more = identity_split(other);
    const char *transport = question->found->target.relay.transport;
    char located[SLOTSHARE_BINDING_MAX + 1], identity[SLOTSHARE_BINDING_MAX + 1];

    identity_join_binding_address(located, text_or(from->binding, text_or(transport, more.binding)),
                                  text_or(from->address, more.address));
    if (slotshare_with_sender(identity, located, text_or(from->sender, more.sender)) ==
        SLOTSHARE_OK) {
        add_counters_of_each_host(question, identity, adds_shared);
    }
}

static void add_counters_of_receiver(struct question *question, const struct problem_list *all) {
    json_t *others = json_object();
    waiting_add_bindings_of_file(question->found->conf, others);
    for (size_t i = 0; i < all->count; i++) {
        struct name_parts name;
        if (name_split_counter(all->row[i].about, &name) && name.connection.binding != NULL) {
            (void)json_object_set_new_nocheck(others, name.connection.binding, json_true());
        }
    }

    const char *other;
    json_t *unused;
    json_object_foreach(others, other, unused) {
        add_counters_of_identity(question, other, false);
    }
    json_decref(others);

    add_counters_of_identity(question, "", true);
    add_counters_of_each_host(question, question->found->connection.binding, true);
}

static void find_counters(struct question *question, const struct problem_list *all) {
    static const struct slotshare_connection any_mail = {"", ANY_RECEIVER, ANY_RECEIVER};
    const struct found *found = question->found;
    struct name_parts name;

    if (name_split_counter(found->target.counter, &name)) {
        if (connection_has_any_name(&name.connection)) {
            add_counters(question, name.connection, any_mail, true);
        }
        (void)json_object_set_new_nocheck(question->counters, found->target.counter, json_true());
    } else if (has_receiver(found)) {
        add_counters_of_receiver(question, all);
    } else {
        add_counters(question, found->connection, any_mail, true);
    }
}

/* Unless the question names a source address, it is about all of them. */
static bool is_same_row(const struct question *question, const char *counter, const char *other) {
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

/* Return whether the mail of these names is under the counter that was asked for, and other mail
 * is not. */
static bool leads_to_counter(const struct question *question, struct slotshare_connection to) {
    struct slotshare_explanation own, common;
    const char *counter = question->found->target.counter;
    look_up(question, to, &own);
    look_up(question, (struct slotshare_connection){"", ANY_RECEIVER, ANY_RECEIVER}, &common);
    return has_counter(&own, counter) && !has_counter(&common, counter);
}

/* The name of a limit stands for each of its counters. */
static bool is_part_of_counter(const struct question *question, const struct name_parts *name) {
    const struct target *target = &question->found->target;
    struct name_parts asked = {.limit = target->text};
    if (name_split_counter(target->text, &asked) && connection_has_any_name(&asked.connection)) {
        asked.limit = NULL;
    } else if (asked.limit == NULL) {
        asked.limit = target->text;
    }

    if (name->limit != NULL && asked.limit != NULL && strcmp(name->limit, asked.limit) == 0) {
        return true;
    }
    return connection_has_any_name(&name->connection) &&
           leads_to_counter(question, name->connection);
}

static bool is_named(const char *asked, const char *name) {
    return *asked != '\0' && strcmp(asked, name) == 0;
}

static bool lists_identity(const struct conf *conf, const char *section,
                           const struct identity *from) {
    for (size_t i = 0; conf != NULL && i < conf->limits; i++) {
        const struct conf_limit *limit = &conf->limit[i];
        if (limit->scope != SLOTSHARE_SCOPE_LIMIT || strcmp(limit->binding, section) != 0) {
            continue;
        }
        for (uint32_t k = limit->selector; k < limit->selector + limit->selectors; k++) {
            const struct conf_selector *selector = &conf->selector[k];
            if ((selector->part == CONF_PART_BINDING && is_named(from->binding, selector->name)) ||
                (selector->part == CONF_PART_SENDER && is_named(from->sender, selector->name))) {
                return true;
            }
        }
    }
    return false;
}

/* Without a receiver, the mail of a binding, address or sender is under each limit that names it.
 */
static bool names_identity(const struct question *question, const struct name_parts *name) {
    const struct identity *from = &question->from;
    const struct identity its = identity_split(name->connection.binding);
    if (name->connection.binding == NULL) {
        return name->limit != NULL && lists_identity(question->found->conf, name->limit, from);
    }
    return is_named(from->binding, its.binding) || is_named(from->address, its.address) ||
           is_named(from->sender, its.sender);
}

/* Return whether a limit that is not in question->counters has a part of the mail. */
static bool has_part_of_mail(const struct question *question, const char *counter) {
    struct name_parts name;
    if (!name_split_counter(counter, &name)) {
        return false;
    }
    if (is_of_counter(question->found)) {
        return is_part_of_counter(question, &name);
    }
    return !has_receiver(question->found) && names_identity(question, &name);
}

bool explain_is_about_limit(const struct found *found, const struct slotshare_limit *limit,
                            const char *about) {
    const struct slotshare_detail *detail = explain_details_of_limit(found, limit);
    char section[SLOTSHARE_COUNTER_MAX + 1];
    counter_name_of_section(limit->scope, text_or(detail->section.limit, detail->section.binding),
                            text_or(detail->section.host, detail->section.domain),
                            find_limit_option_by_name(limit->option), section);
    return strcmp(about, limit->counter) == 0 ||
           (*limit->section != '\0' &&
            (strcmp(about, section) == 0 || strcmp(about, limit->section) == 0));
}

static bool is_under_limit(const struct question *question, const char *about) {
    const struct found *found = question->found;
    for (uint32_t i = 0; i < found->why.count; i++) {
        if (explain_is_about_limit(found, &found->why.counter[i], about)) {
            return true;
        }
    }

    const char *counter;
    json_t *unused;
    json_object_foreach(question->counters, counter, unused) {
        if (is_same_row(question, counter, about)) {
            return true;
        }
    }

    if (found->own.held_by_senders > 0 && field_equals(found->held_sender, "name", about)) {
        return true;
    }
    return has_part_of_mail(question, about);
}

/* ---- its receiver ---- */

static bool is_name_of(const char *receiver, const char *name) {
    char usual[SLOTSHARE_DOMAIN_MAX + 1], family[NAME_RECEIVER_SIZE];
    if (name_normalize_domain(name, usual, SLOTSHARE_DOMAIN_MAX) <= 0) {
        return false;
    }
    name_of_receiver(usual, NULL, family);
    return strcmp(receiver, usual) == 0 || strcmp(receiver, family) == 0;
}

bool explain_goes_to(const struct found *found, const char *receiver) {
    for (size_t i = 0; i < found->target.mx.count; i++) {
        if (is_name_of(receiver, found->target.mx.host[i].name)) {
            return true;
        }
    }

    struct name_parts counter;
    const struct slotshare_connection *to = &found->connection;
    if (name_split_counter(found->target.counter, &counter)) {
        to = &counter.connection;
    }
    return is_name_of(receiver, to->domain) || is_name_of(receiver, to->host) ||
           is_name_of(receiver, found->target.relay.name);
}

/* about: a row, a host or a domain */
static bool is_for_receiver(const struct question *question, const char *about) {
    struct name_parts name;
    if (name_split_counter(about, &name)) {
        return is_under_limit(question, about);
    }
    return explain_goes_to(question->found, about) ||
           (is_of_counter(question->found) &&
            leads_to_counter(question, (struct slotshare_connection){"", about, about}));
}

static bool is_sent_by_postfix(const struct found *found) {
    const struct mail_reports *reports = &found->snapshot.reports;
    return reports->count == 1 && strcmp(reports->report[0]->server, "Postfix") == 0;
}

/* Mail takes its server's relay, unless another next hop is named, or Postfix's tables have one. */
static bool may_take_relay(const struct question *question, const char *relay) {
    const struct found *found = question->found;
    const bool has_host = *found->connection.host != '\0';
    if (has_host && (found->target.mx.count == 0 || found->target.is_relayed)) {
        return false;
    }
    if (!is_sent_by_postfix(found)) {
        return true;
    }

    if (is_of_counter(found)) {
        struct name_parts name;
        struct slotshare_explanation why;
        (void)name_split_counter(found->target.counter, &name);
        look_up(question, (struct slotshare_connection){name.connection.binding, relay, relay},
                &why);
        return has_counter(&why, found->target.counter);
    }
    if (!has_receiver(found)) {
        return true;
    }

    /* Without brackets, the problem names an MX host of the relay. */
    struct relay route;
    query_postfix_route(found->connection.domain, "", &route);
    return *route.name != '\0' && (!route.is_host || strcmp(route.name, relay) == 0);
}

static bool is_for_other_domain(const struct question *question) {
    const struct found *found = question->found;
    struct slotshare_explanation common;
    look_up(question,
            (struct slotshare_connection){found->connection.binding, ANY_RECEIVER, ANY_RECEIVER},
            &common);

    for (uint32_t i = 0; i < found->why.count; i++) {
        if (limit_names_receiver(&found->why.counter[i], &common)) {
            return false;
        }
    }
    return true;
}

/* ---- the choice ---- */

static bool has_quota(const struct found *found) {
    for (uint32_t i = 0; i < found->why.count; i++) {
        if (found->why.counter[i].seconds > CONF_SECONDS_STORED) {
            return true;
        }
    }
    return false;
}

/* Without the file, any limit may have one. */
static bool has_schedule(const struct found *found) {
    const struct conf *conf = found->conf;
    if (conf == NULL) {
        return true;
    }

    for (const struct conf_limit *limit = conf->limit; limit < conf->limit + conf->limits;
         limit++) {
        char header[CONF_SECTION_TEXT];
        if ((limit->hours != 0 || conf_has_warm_up(&limit->warm_up)) &&
            limits_have_section(&found->why, section_format_header(limit, header))) {
            return true;
        }
    }
    return false;
}

static bool is_closed(const struct found *found) {
    const struct slotshare_limit *limit = explain_decisive_limit(found);
    return limit->limit == 0 && !limit->observed;
}

static bool concerns(const struct question *question, const struct problem *problem) {
    switch (problem->mail) {
    case PROBLEM_MAIL_ALL:
        return true;
    case PROBLEM_MAIL_OF_LIMIT:
        return is_under_limit(question, problem->about);
    case PROBLEM_MAIL_OF_QUOTAS:
        return has_quota(question->found);
    case PROBLEM_MAIL_OF_CLOSED_LIMITS:
        return is_closed(question->found);
    case PROBLEM_MAIL_OF_SCHEDULES:
        return has_schedule(question->found);
    case PROBLEM_MAIL_TO_RECEIVER:
        return is_for_receiver(question, problem->about);
    case PROBLEM_MAIL_TO_RELAY:
        return is_for_receiver(question, problem->about) ||
               may_take_relay(question, problem->about);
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

enum kinship { OF_OTHER_MAIL, SHARED, OWN, KINSHIPS };

/* The table adds up all source addresses, and all senders. */
static enum kinship kinship_of_row(const struct question *question, const json_t *row) {
    const char *name = field_text(row, "name");
    enum kinship kinship = has_part_of_mail(question, name) ? OWN : OF_OTHER_MAIL;
    const char *counter;
    json_t *is_own;
    json_object_foreach(question->counters, counter, is_own) {
        if (mail_table_find_row(question->found->snapshot.mail, counter) != row) {
            continue;
        }

        char exact[SLOTSHARE_COUNTER_MAX + 1];
        mail_row_name(counter, exact);
        const bool is_sum = strcmp(exact, name) != 0 &&
                            (*question->from.address != '\0' || counter_is_of_sender(counter));
        if (json_is_true(is_own) && !is_sum) {
            return OWN;
        }
        kinship = kinship == OWN ? OWN : SHARED;
    }
    return kinship;
}

/* Mail is in the row of its tightest limit, which can be any of its limits. The failures of a row
 * that other mail shares count only if nothing shows whose they are. */
static void find_failing_row(const struct question *question, const struct problem_list *all,
                             struct found *found) {
    const json_t *worst[KINSHIPS] = {NULL};
    size_t i;
    const json_t *row;
    json_array_foreach(json_object_get(found->snapshot.mail, "limits"), i, row) {
        if (!json_is_integer(json_object_get(row, "deferred_percent"))) {
            continue; /* it has had no attempts */
        }
        const json_t **of_kind = &worst[kinship_of_row(question, row)];
        if (*of_kind == NULL || explain_failed_percent(row) > explain_failed_percent(*of_kind)) {
            *of_kind = row;
        }
    }

    bool has_culprit = explain_failed_percent(worst[OF_OTHER_MAIL]) > 0 &&
                       json_equal(json_object_get(worst[OF_OTHER_MAIL], "last_reply"),
                                  json_object_get(worst[SHARED], "last_reply"));
    for (i = 0; i < all->count; i++) {
        has_culprit |= problem_is_of_receiver(&all->row[i]) && all->row[i].level > PROBLEM_NOTE &&
                       !concerns(question, &all->row[i]);
    }

    found->failing = worst[OWN];
    if (worst[OWN] == NULL && !has_culprit) {
        found->failing = worst[SHARED];
        found->failing_is_shared = true;
    }
}

void explain_select_problems(const struct limits *limits, const char *identity,
                             const struct problem_list *all, struct found *found) {
    struct question question = {limits, found, identity_split(identity), json_object()};
    struct name_parts name;
    if (name_split_counter(found->target.text, &name)) {
        question.from = identity_split(name.connection.binding);
    }
    find_counters(&question, all);

    problem_list_init(&found->problems, all->node);
    for (const struct problem *row = all->row; row < all->row + all->count; row++) {
        if (concerns(&question, row)) {
            found->problems.row[found->problems.count++] = *row;
        }
    }
    find_failing_row(&question, all, found);
    json_decref(question.counters);
}
