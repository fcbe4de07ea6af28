/* SPDX-License-Identifier: MIT */
/* slotshare explain: infer from the table of mail which binding and which route a domain's waiting
 * mail takes. */
#include "tools/slotshare/explain/waiting.h"

#include "conf/base/sender.h"
#include "shm/monitor/mail/table.h"
#include "tools/slotshare/limit_source.h"

/* Return the rows of a connection's limits, by their names. */
static json_t *rows_of(const struct limits *limits, const json_t *table,
                       struct slotshare_connection to) {
    struct slotshare_explanation why;
    json_t *rows = json_object();

    const bool is_known = limits_explain(limits, &to, "", &why) == SLOTSHARE_OK;
    for (uint32_t i = 0; is_known && i < why.count; i++) {
        const json_t *row = mail_table_find_row(table, why.counter[i].counter);
        if (row != NULL && !counter_is_of_sender(why.counter[i].counter)) {
            (void)json_object_set(rows, field_text(row, "name"), (json_t *)row);
        }
    }
    return rows;
}

/* Return the rows for all MX hosts of the target, or for its one host if it has no list. */
static json_t *rows_of_target(const struct limits *limits, const json_t *table, const char *binding,
                              const struct target *target) {
    struct slotshare_connection to = {binding, target->domain, target->host};
    json_t *rows = json_object();

    for (size_t i = 0; i == 0 || i < target->mx.count; i++) {
        to.host = target->mx.count > 0 ? target->mx.host[i].name : target->host;
        json_t *of_host = rows_of(limits, table, to);
        (void)json_object_update(rows, of_host);
        json_decref(of_host);
    }
    return rows;
}

/* Return the row with the longest queue, but none of `except`; NULL: there is none. */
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
    for (size_t i = 0; conf != NULL && i < conf->limits; i++) {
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

/* Each candidate is judged by the longest queue that only its limits have. That queue certainly has
 * the target's mail if its limit names the receiver, or if Postfix's tables name the binding. If
 * the tables are silent or the candidate is a source address, it is assumed to have it, unless the
 * target has a queue without any binding. Of these candidates, the longest queue wins. */
void waiting_choose_bindings(const struct limits *limits, const json_t *table,
                             const struct conf *conf, json_t *bindings, struct target *target) {
    const char *transport = target->relay.transport;
    json_t *rows_without_binding = rows_of_target(limits, table, "", target);
    const bool has_queue_without_binding =
        field_number(longest_queue(rows_without_binding, NULL), "queued") > 0;

    json_t *candidates = json_pack("{s:b}", transport, true);
    (void)json_object_update(candidates, bindings);
    waiting_add_bindings_of_file(conf, candidates);

    const char *binding;
    json_t *unused;
    json_object_foreach(candidates, binding, unused) {
        json_t *rows = rows_of_target(limits, table, binding, target);
        json_t *rows_of_any_receiver = rows_of(
            limits, table, (struct slotshare_connection){binding, ANY_RECEIVER, ANY_RECEIVER});

        const json_t *row = longest_queue(rows, rows_without_binding);
        const char *name = field_text(row, "name");
        const bool is_of_receiver = json_object_get(rows_of_any_receiver, name) == NULL;
        json_decref(rows);
        json_decref(rows_of_any_receiver);
        if (field_number(row, "queued") <= target->waiting.queued) {
            continue;
        }

        const bool is_certain = is_of_receiver || strcmp(binding, transport) == 0;
        const bool is_possible = *transport == '\0' || *binding == *ADDRESS_MARK;
        if (is_certain || (is_possible && !has_queue_without_binding)) {
            target->waiting.is_assumed = !is_certain;
            target->waiting.queued = field_number(row, "queued");
            (void)snprintf(target->waiting.row, sizeof target->waiting.row, "%s", name);
            (void)json_object_clear(bindings);
            (void)json_object_set_new_nocheck(bindings, binding, json_true());
        } else if (target->waiting.queued == 0) {
            (void)snprintf(target->waiting.row, sizeof target->waiting.row, "%s", name);
            (void)json_object_del(bindings, binding);
        }
    }

    json_decref(candidates);
    json_decref(rows_without_binding);
}

bool waiting_takes_relay(const struct limits *limits, const json_t *table,
                         const struct target *target, const struct target *relay) {
    json_t *direct = rows_of_target(limits, table, "", target);
    json_t *relayed = rows_of_target(limits, table, "", relay);
    const bool has_direct_mail = longest_queue(direct, relayed) != NULL;

    json_decref(relayed);
    json_decref(direct);
    return !has_direct_mail;
}
