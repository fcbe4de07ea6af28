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
#include "tools/slotshare/limits/limit_source.h"

/* Return the set of rows of a binding's limits for the target, with each of its MX hosts, but
 * without those of senders. json_decref() it. */
static json_t *rows_of_target(const struct limits *limits, const json_t *table, const char *binding,
                              const struct target *target) {
    struct slotshare_connection to = {binding, target->domain, target->host};
    struct slotshare_explanation why;
    json_t *rows = json_object();

    /* Without MX hosts, there is one round, for target->host. */
    for (size_t i = 0; i == 0 || i < target->mx.count; i++) {
        to.host = target->mx.count > 0 ? target->mx.host[i].name : target->host;
        const bool is_valid = limits_explain(limits, &to, /* counter = */ "", &why) == SLOTSHARE_OK;

        for (uint32_t k = 0; is_valid && k < why.count; k++) {
            const json_t *row = mail_table_find_row(table, why.counter[k].counter);
            if (row != NULL && !counter_is_of_sender(why.counter[k].counter)) {
                (void)json_object_set(rows, field_text(row, "name"), (json_t *)row);
            }
        }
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

/* Return whether a binding's mail has this row only because of its receiver. */
static bool row_names_receiver(const struct limits *limits, const json_t *table,
                               const char *binding, const json_t *row) {
    static const struct target anywhere = {.domain = ANY_RECEIVER, .host = ANY_RECEIVER};
    json_t *rows = rows_of_target(limits, table, binding, &anywhere);

    const bool is_common = json_object_get(rows, field_text(row, "name")) != NULL;
    json_decref(rows);
    return !is_common;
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

    int64_t longest = 0;
    const char *binding;
    json_t *unused;
    json_object_foreach(candidates, binding, unused) {
        json_t *rows = rows_of_target(limits, table, binding, target);
        const json_t *row = longest_queue(rows, rows_without_binding); /* it belongs to `table` */
        json_decref(rows);
        if (field_number(row, "queued") <= longest) {
            continue;
        }

        const bool is_certain =
            strcmp(binding, transport) == 0 || row_names_receiver(limits, table, binding, row);
        const bool is_possible = *transport == '\0' || *binding == *ADDRESS_MARK;
        if (is_certain || (is_possible && !has_queue_without_binding)) {
            longest = field_number(row, "queued");
            target->is_binding_assumed = !is_certain;
            (void)json_object_clear(bindings);
            (void)json_object_set_new_nocheck(bindings, binding, json_true());
        } else {
            (void)json_object_del(bindings, binding);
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
