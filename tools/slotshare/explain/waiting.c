/* SPDX-License-Identifier: MIT */
/*
 * slotshare explain: infer which binding and which route a domain's waiting mail takes.
 *
 * Only the mail server knows that, but the table of mail (shm/monitor/mail/table.h) has a *row*
 * for each limit, with its queued mail. So this file explains the target's connection with each
 * candidate binding. If a binding adds a row with a queue to those that the connection has
 * without any binding, the waiting mail probably uses that binding.
 *
 * A set of rows is a JSON object that maps their names to them. A set of bindings is a JSON
 * object of which only the keys matter. A key that begins with ADDRESS_MARK is a source
 * address.
 */
#include "tools/slotshare/explain/waiting.h"

#include "conf/base/sender.h"
#include "shm/monitor/mail/table.h"
#include "tools/slotshare/limit_source.h"

/* Return the set of rows of a connection's limits, without those of senders. json_decref() it. */
static json_t *rows_of_connection(const struct limits *limits, const json_t *table,
                                  struct slotshare_connection to) {
    struct slotshare_explanation why;
    json_t *rows = json_object();

    if (limits_explain(limits, &to, /* counter = */ "", &why) != SLOTSHARE_OK) {
        return rows;
    }

    for (uint32_t i = 0; i < why.count; i++) {
        const json_t *row = mail_table_find_row(table, why.counter[i].counter);
        if (row != NULL && !counter_is_of_sender(why.counter[i].counter)) {
            (void)json_object_set(rows, field_text(row, "name"), (json_t *)row);
        }
    }
    return rows;
}

/* Return the set of rows for all MX hosts of the target, or for its one host if it has no list
 * of them. json_decref() it. */
static json_t *rows_of_target(const struct limits *limits, const json_t *table, const char *binding,
                              const struct target *target) {
    struct slotshare_connection to = {binding, target->domain, target->host};
    json_t *rows = json_object();

    /* Without MX hosts, there is one round, for target->host. */
    for (size_t i = 0; i == 0 || i < target->mx.count; i++) {
        to.host = target->mx.count > 0 ? target->mx.host[i].name : target->host;
        json_t *of_host = rows_of_connection(limits, table, to);
        (void)json_object_update(rows, of_host);
        json_decref(of_host);
    }
    return rows;
}

/* Return the row with the longest queue; NULL: there is none.
 * @param except  a set of rows to leave out; can be NULL */
static const json_t *longest_queue(json_t *rows, const json_t *except) {
    const json_t *longest = NULL;
    const char *name;
    json_t *row;
    json_object_foreach(rows, name, row) {
        if (json_object_get(except, name) == NULL &&
            (longest == NULL || field_number(row, "queued") > field_number(longest, "queued"))) {
            longest = row;
        }
    }
    return longest;
}

void waiting_add_bindings_of_file(const struct conf *conf, json_t *bindings) {
    if (conf == NULL) {
        return;
    }

    for (size_t i = 0; i < conf->limits; i++) {
        /* A scope has its binding in its header, and a [limit] has a list of bindings. */
        const struct conf_limit *limit = &conf->limit[i];
        if (limit->scope != SLOTSHARE_SCOPE_LIMIT) {
            (void)json_object_set_new_nocheck(bindings, limit->binding, json_true());
        }
        for (uint32_t k = limit->selector; k < limit->selector + limit->selectors; k++) {
            if ((conf->selector[k].part & (CONF_PART_BINDING | CONF_PART_PREFIX)) != 0) {
                (void)json_object_set_new_nocheck(bindings, conf->selector[k].name, json_true());
            }
        }
    }
}

/* A binding that the waiting mail may use. */
struct candidate {
    const char *binding;
    /* Of the rows that it adds, the one with the longest queue; NULL: it adds none. The row and its
     * name belong to the table of mail. */
    const json_t *row;
    const char *row_name;
    bool is_of_receiver; /* the limit of that row does not apply to just any receiver */
};

/* Find the longest queue that a candidate adds. This takes ownership of the first two sets, which
 * have the rows of the candidate's binding: for the target, and for a receiver that no limit
 * names. */
static void examine_candidate(struct candidate *candidate, json_t *rows,
                              json_t *rows_of_any_receiver, const json_t *rows_without_binding) {
    candidate->row = longest_queue(rows, rows_without_binding);
    candidate->row_name = field_text(candidate->row, "name");
    candidate->is_of_receiver = json_object_get(rows_of_any_receiver, candidate->row_name) == NULL;

    json_decref(rows);
    json_decref(rows_of_any_receiver);
}

/* Record the best candidate so far in target->waiting, and make it the only binding to try. */
static void accept_candidate(const struct candidate *candidate, bool is_assumed, json_t *bindings,
                             struct target *target) {
    target->waiting.is_assumed = is_assumed;
    target->waiting.queued = field_number(candidate->row, "queued");
    (void)snprintf(target->waiting.row, sizeof target->waiting.row, "%s", candidate->row_name);

    (void)json_object_clear(bindings);
    (void)json_object_set_new_nocheck(bindings, candidate->binding, json_true());
}

/* The queue of a candidate seems to be for other receivers, so do not try its binding. Unless a
 * candidate was accepted, note its row, which the answer names as perhaps unrelated. */
static void reject_candidate(const struct candidate *candidate, json_t *bindings,
                             struct target *target) {
    const bool has_accepted_one = target->waiting.queued != 0;
    if (has_accepted_one) {
        return; /* `bindings` has only that one */
    }

    (void)snprintf(target->waiting.row, sizeof target->waiting.row, "%s", candidate->row_name);
    (void)json_object_del(bindings, candidate->binding);
}

/* Each candidate binding is judged by the longest queue among the rows that it adds.
 *
 * That queue certainly has the target's mail if its limit names the receiver, or if the binding
 * is the transport that Postfix's tables have for the target. It possibly has it if the tables
 * name no transport, or if the candidate is a source address. A possible queue is assumed to be
 * the target's, unless the target has a queue without any binding. The longest certain or
 * assumed queue wins. */
void waiting_choose_bindings(const struct limits *limits, const json_t *table,
                             const struct conf *conf, json_t *bindings, struct target *target) {
    const char *transport = target->relay.transport;
    json_t *rows_without_binding = rows_of_target(limits, table, /* binding = */ "", target);
    const bool has_queue_without_binding =
        field_number(longest_queue(rows_without_binding, /* except = */ NULL), "queued") > 0;

    json_t *candidates = json_pack("{s:b}", transport, true);
    (void)json_object_update(candidates, bindings);
    waiting_add_bindings_of_file(conf, candidates);

    const char *binding;
    json_t *unused;
    json_object_foreach(candidates, binding, unused) {
        json_t *rows = rows_of_target(limits, table, binding, target);
        json_t *rows_of_any_receiver = rows_of_connection(
            limits, table, (struct slotshare_connection){binding, ANY_RECEIVER, ANY_RECEIVER});

        struct candidate candidate;
        candidate.binding = binding;
        examine_candidate(&candidate, rows, rows_of_any_receiver, rows_without_binding);
        if (field_number(candidate.row, "queued") <= target->waiting.queued) {
            continue;
        }

        const bool is_certain = candidate.is_of_receiver || strcmp(binding, transport) == 0;
        const bool is_possible = *transport == '\0' || *binding == *ADDRESS_MARK;
        if (is_certain || (is_possible && !has_queue_without_binding)) {
            accept_candidate(&candidate, /* is_assumed = */ !is_certain, bindings, target);
        } else {
            reject_candidate(&candidate, bindings, target);
        }
    }

    json_decref(candidates);
    json_decref(rows_without_binding);
}

bool waiting_takes_relay(const struct limits *limits, const json_t *table,
                         const struct target *target, const struct target *relay) {
    json_t *direct = rows_of_target(limits, table, /* binding = */ "", target);
    json_t *relayed = rows_of_target(limits, table, /* binding = */ "", relay);

    /* Any row that only the direct route has counts, even if its queue is empty now. */
    const bool has_direct_row = longest_queue(direct, relayed) != NULL;

    json_decref(relayed);
    json_decref(direct);
    return !has_direct_row;
}
