/* SPDX-License-Identifier: MIT */
/*
 * slotshare explain: collect the counters of the mail in question, and test others against them.
 *
 * A question leaves names open, such as the MX host or the binding, so its mail can be under more
 * limits than those of the one connection that is explained. question_find_counters() collects the
 * counters of all connections that fit. To find out which are exclusive, it explains the same
 * connection for ANY_RECEIVER, a name that no limit lists.
 *
 * question_is_under_limit() is the test of membership. A counter or section passes if it is a limit
 * of the explained connection, matches a collected counter, holds back the sender, or has a part of
 * the mail by its names alone.
 */
#include "tools/slotshare/explain/question.h"

#include <string.h>

#include "conf/base/local_user.h"
#include "conf/base/parser.h"
#include "shm/monitor/mail/limits.h"
#include "shm/monitor/mail/table.h"
#include "tools/slotshare/explain/waiting.h"

/* What a question is about. The first that applies counts. */
enum question_kind {
    /* The operand was resolved to target.counter (explain_asks_about_counter()). The operand
     * itself, target.text, can be that name, a part of it, or the name of a whole [limit]. */
    QUESTION_COUNTER,
    QUESTION_RECEIVER, /* the explained connection has a domain or a host (question_has_receiver())
                        */
    QUESTION_IDENTITY, /* only a binding, an address or a sender */
};

bool question_has_receiver(const struct findings *facts) {
    return *facts->connection.domain != '\0' || *facts->connection.host != '\0';
}

static const char *text_or(const char *text, const char *fallback) {
    return text != NULL && *text != '\0' ? text : fallback;
}

void question_find_limits(const struct question *question, struct slotshare_connection to,
                          struct slotshare_explanation *why) {
    if (limits_explain(question->limits, &to, /* counter = */ "", why) != SLOTSHARE_OK) {
        why->count = 0;
    }
}

bool question_limits_include(const struct slotshare_explanation *why, const char *counter) {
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
    question_find_limits(question, to, &of_connection);
    question_find_limits(question, unrelated, &of_unrelated);

    for (uint32_t i = 0; i < of_connection.count; i++) {
        const bool is_exclusive =
            !question_limits_include(&of_unrelated, of_connection.counter[i].counter);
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
    return question_has_receiver(facts) ? QUESTION_RECEIVER : QUESTION_IDENTITY;
}

void question_find_counters(struct question *question, const struct problem_list *all_problems) {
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

bool question_leads_to_asked_counter(const struct question *question,
                                     struct slotshare_connection to) {
    struct slotshare_explanation of_connection, of_any_mail;
    const char *counter = question->facts->target.counter;

    question_find_limits(question, to, &of_connection);
    question_find_limits(question, (struct slotshare_connection){"", ANY_RECEIVER, ANY_RECEIVER},
                         &of_any_mail);
    return question_limits_include(&of_connection, counter) &&
           !question_limits_include(&of_any_mail, counter);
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
           question_leads_to_asked_counter(question, name->connection);
}

static bool is_given_and_equal(const char *asked, const char *name) {
    return *asked != '\0' && strcmp(asked, name) == 0;
}

static bool selector_names_identity(const struct conf_selector *selector,
                                    const struct identity *from) {
    if (selector->part == CONF_PART_BINDING && is_given_and_equal(from->binding, selector->name)) {
        return true;
    }
    return selector->part == CONF_PART_SENDER && *from->sender != '\0' &&
           sender_is_listed_as(from->sender, selector->name) && *selector->name != '*';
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
           is_given_and_equal(sender_forms(from->sender).counted, of_counter.sender) ||
           is_given_and_equal(sender_forms(from->sender).also, of_counter.sender);
}

bool question_has_mail_in_other_counter(const struct question *question, const char *counter) {
    struct name_parts name;
    if (!name_split_counter(counter, &name)) {
        return false;
    }
    if (explain_asks_about_counter(question->facts)) {
        return has_mail_of_asked_counter(question, &name);
    }
    return !question_has_receiver(question->facts) && counter_names_identity(question, &name);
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
    return facts->local_mail.held_by_senders > 0 &&
           field_equals(facts->held_sender.row, "name", about);
}

bool question_is_under_limit(const struct question *question, const char *about) {
    const struct findings *facts = question->facts;
    if (is_limit_of_explained_connection(facts, about) ||
        matches_recorded_counter(question, about)) {
        return true;
    }
    return is_limit_of_held_sender(facts, about) ||
           question_has_mail_in_other_counter(question, about);
}
