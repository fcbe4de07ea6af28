/* SPDX-License-Identifier: MIT */
/*
 * Run `slotshare COMMAND __problems` of each adapter, and merge its findings into the list.
 *
 * The list can have the same fault from the *holder*, which is the service that holds slots for the
 * mail server. So an entry can name, by its `about`, a warning of the holder that is its cause or
 * that it replaces.
 */
#include "tools/slotshare/adapters/adapter_problems.h"

#include <unistd.h>

#include "shm/monitor/health/host.h"
#include "shm/util/json_fields.h"
#include "tools/slotshare/adapters/adapters.h"
#include "tools/slotshare/adapters/server_query.h"

/* @param about  "": none is meant */
static const struct problem *find_problem_of_holder(const struct problem_list *problems,
                                                    const char *about) {
    return *about != '\0' ? problem_list_find(problems, "holder", problems->node, about) : NULL;
}

static void add_entry(const char *command, const json_t *entry, bool lacks_segment,
                      struct problem_list *out) {
    /* Without a segment, a mail server delays all mail, or sends it without limits. */
    const bool is_critical = lacks_segment || field_is_true(entry, "is_critical");
    const struct problem_facts facts = {.kind =
                                            field_is_true(entry, "is_stuck") ? "stuck" : command,
                                        .level = is_critical ? PROBLEM_CRITICAL : PROBLEM_WARNING,
                                        .about = field_text(entry, "about"),
                                        .cost = field_text(entry, "cost"),
                                        .advice = field_text(entry, "advice"),
                                        .command = field_text(entry, "command")};

    /* A holder reports its warnings itself, unless it cannot open the segment. */
    const bool is_reported = field_is_true(entry, "is_of_holder") &&
                             problem_list_find(out, "holder", out->node, NULL) != NULL;
    if (!is_reported && find_problem_of_holder(out, field_text(entry, "cause")) == NULL) {
        problem_remove(out, find_problem_of_holder(out, field_text(entry, "replaces")));
        problem_add(out, &facts, "%s", field_text(entry, "what"));
    }
}

static json_t *describe_silence(const json_t *adapter) {
    const char *name = field_text(adapter, "name");
    json_t *what = server_query_has_given_up() ? json_sprintf("%s has not answered within %d s",
                                                              name, SERVER_QUERY_PATIENCE_S)
                                               : json_sprintf("the check of %s has failed", name);

    return json_pack("[{s:o, s:s, s:s, s:o}]", "what", what, "cost",
                     "the mail server's settings and routes are not checked", "advice", "see why",
                     "command", json_sprintf("slotshare %s check", field_text(adapter, "command")));
}

static void add_problems_of_adapter(const json_t *adapter, bool lacks_segment,
                                    struct problem_list *out) {
    const char *command = field_text(adapter, "command");

    json_t *entries = adapter_ask(adapter, "__problems", /* question = */ NULL, ADAPTER_IN_TIME);

    /* As root, the adapter has asked the holder, so its answer replaces the one in the list. */
    const bool is_on = problem_list_find(out, command, out->node, PROBLEM_NOT_ON) == NULL;
    if (entries != NULL && is_on && geteuid() == 0) {
        problem_remove(out, problem_list_find(out, command, out->node, NULL));
    }

    /* An adapter may refuse other users, who then have the probe's answer. */
    if (entries == NULL && (server_query_has_given_up() || geteuid() == 0)) {
        entries = describe_silence(adapter);
    }

    size_t i;
    const json_t *entry;
    json_array_foreach(entries, i, entry) {
        add_entry(command, entry, lacks_segment, out);
    }
    json_decref(entries);
}

void adapter_problems_add(bool lacks_segment, struct problem_list *out) {
    size_t i;
    const json_t *adapter;

    json_array_foreach(adapters_all(), i, adapter) {
        if (!server_query_has_given_up() && adapter_serves_directory(adapter, out->directory)) {
            add_problems_of_adapter(adapter, lacks_segment, out);
        }
    }
}
