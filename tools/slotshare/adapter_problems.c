/* SPDX-License-Identifier: MIT */
/*
 * Run `slotshare COMMAND __problems` of each adapter, and merge its findings into the list.
 *
 * The list can have the same fault from the *holder*, which is the service that holds slots for the
 * mail server. So an entry can name, by its `about`, a warning of the holder that is its cause or
 * that it replaces.
 */
#include "tools/slotshare/adapter_problems.h"

#include <unistd.h>

#include "shm/monitor/health/host.h"
#include "shm/util/json_fields.h"
#include "tools/slotshare/adapters.h"
#include "tools/slotshare/server_query.h"
#include "tools/slotshare/subprocess.h"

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

/* The adapter limits its own waits, because on a busy host, its mere start can take seconds. */
static void add_problems_of_adapter(const json_t *adapter, bool lacks_segment,
                                    struct problem_list *out) {
    const char *command = field_text(adapter, "command");

    json_t *entries = subprocess_ask_own_command(command, "__problems");
    if (field_is_true(json_array_get(entries, 0), "is_unanswered")) {
        server_query_give_up();
    }

    /* As root, the adapter has asked the holder, so its answer replaces the one in the list. */
    const bool is_on = problem_list_find(out, command, out->node, PROBLEM_NOT_ON) == NULL;
    if (entries != NULL && is_on && geteuid() == 0) {
        problem_remove(out, problem_list_find(out, command, out->node, NULL));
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
