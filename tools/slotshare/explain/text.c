/* SPDX-License-Identifier: MIT */
/*
 * slotshare explain: print the full explanation as text, with --verbose. It has
 * these parts:
 *
 *   1. the answer, which says whether mail flows
 *   2. the connection, and the scopes in their order of precedence (not for a counter)
 *   3. each limit that applies, with its overrides and its usage
 *   4. for a segment: whether a slot would be granted, and who holds the slots
 *
 * Most lines are *fields*: a label of up to 16 characters, and a value at VALUE_COLUMN.
 */
#include <stdlib.h>
#include <string.h>

#include "conf/base/sender.h"
#include "conf/overrides/pause_name.h"
#include "shm/monitor/format/tables.h"
#include "shm/monitor/format/view.h"
#include "tools/slotshare/changes/override_list.h"
#include "tools/slotshare/explain/explain.h"
#include "tools/slotshare/explain/lines.h"
#include "tools/slotshare/explain/refusals.h"

enum { HOLDERS_SHOWN = 20, VALUE_COLUMN = 17 };

/* Print a field with a number. SLOTSHARE_UNLIMITED is printed as a word. */
static void print_number_field(const char *label, int value) {
    printf("%-16s %s\n", label, text_format_limit(value).text);
}

static void print_text_field(const char *label, const char *value) {
    lines_printf(stdout, VALUE_COLUMN, "%-16s %s", label, value);
}

static void print_name_field(const char *label, const char *name) {
    print_text_field(label, *name != '\0' ? name : "(not given)");
}

static void print_scope_step(const struct slotshare_step *step, bool counts_connection) {
    const char *scope = slotshare_scope_name(step->scope);
    if (!step->applies || !step->set) {
        lines_printf(stdout, VALUE_COLUMN + 1, "  %-15s %s", scope,
                     step->applies ? "not set" : "needs a name that was not given");
        return;
    }

    const char *mark = counts_connection ? "  <- applies" : "  (does not count this connection)";
    lines_printf(stdout, VALUE_COLUMN + 1, "  %-15s %s%s at %s%s", scope,
                 text_format_limit(step->limit).text, step->observed ? ", only observed," : "",
                 step->source, mark);
}

/* Return whether the connection counts against the limit for open connections of this scope.
 * Usually one scope wins, but overrides can make this true of several. */
static bool scope_counts_connection(const struct findings *facts, enum slotshare_scope scope) {
    for (uint32_t i = 0; i < facts->why.count; i++) {
        const struct slotshare_limit *limit = &facts->why.counter[i];
        if (limit->scope == scope && name_find_limit_option(limit->option) == CONF_OPEN) {
            return true;
        }
    }
    return false;
}

static void print_slot_holders(const struct snapshot *snapshot) {
    for (size_t i = 0; i < snapshot->slots && i < HOLDERS_SHOWN; i++) {
        const struct slot_row *row = &snapshot->slot[i];
        lines_printf(stdout, VALUE_COLUMN, "%-16s %s, process %d, for %s",
                     i == 0 ? "held here by" : "", row->command, (int)row->stat.pid,
                     text_duration_ms((int64_t)row->stat.age_ms).text);
    }
    if (snapshot->slots > HOLDERS_SHOWN) {
        printf("%-16s and %zu more\n", "", snapshot->slots - HOLDERS_SHOWN);
    }
}

/* Print the overrides of a limit. Until the cluster has confirmed an override, the lower of the
 * old and the new limit is in force on this host. */
static void print_limit_overrides(const struct findings *facts,
                                  const struct slotshare_limit *limit) {
    char *text = NULL;
    size_t size = 0;
    FILE *out = open_memstream(&text, &size);
    if (out == NULL) {
        return;
    }

    for (size_t cursor = 0;;) {
        const json_t *override = explain_next_override_of_limit(facts, limit, &cursor);
        if (override == NULL) {
            break;
        }
        print_override(out, "override         ", override);
    }

    /* Print the text line by line, so that each line is broken to fit the terminal. */
    const bool is_complete = fclose(out) == 0;
    for (char *rest = is_complete ? text : NULL; rest != NULL;) {
        lines_print(stdout, strsep(&rest, "\n"), /* first_indent = */ 0, VALUE_COLUMN);
    }
    free(text);
}

static void print_limit_definition(const struct findings *facts,
                                   const struct slotshare_limit *limit) {
    print_text_field("counted as", limit->counter);
    if (limit->section[0] != '\0') {
        print_text_field("by", limit->section);
    } else if (facts->file == NULL) {
        print_text_field("scope", slotshare_scope_name(limit->scope));
    }

    if (explain_is_rate_limit(limit)) {
        printf("%-16s %d in any %u s\n", "limit", limit->limit, limit->seconds);
    } else {
        print_number_field("limit", limit->limit);
    }
    if (limit->observed) {
        print_text_field("enforced", "no: only observed");
    }
}

static void print_limit_usage(const struct findings *facts, const struct slotshare_limit *limit,
                              bool clustered) {
    print_number_field("share", limit->share);
    if (clustered) {
        print_number_field("reserve", limit->reserve);
    }
    print_number_field(explain_is_rate_limit(limit) ? "used here" : "in use here", limit->in_use);
    if (clustered) {
        print_number_field("in the cluster", limit->cluster_in_use);
    }

    const json_t *quota = explain_quota_breakdown_of(facts, limit);
    if (json_array_size(json_object_get(quota, "reasons")) > 0) {
        print_number_field("known as sent", (int)field_number(quota, "sent"));
        print_number_field("only assumed", (int)field_number(quota, "assumed"));
        print_number_field("set aside", (int)field_number(quota, "set_aside"));
    }
}

static void print_limit_details(const struct findings *facts, const struct slotshare_limit *limit) {
    const bool clustered = facts->why.clustered;

    if (counter_is_of_pause(limit->counter)) {
        return; /* the answer has named it */
    }

    print_limit_definition(facts, limit);
    if (facts->file != NULL) {
        if (clustered && limit->limit != SLOTSHARE_UNLIMITED) {
            print_number_field("opening share", limit->share);
            print_number_field("reserve", limit->reserve);
        }
        return;
    }

    if (limit->source[0] != '\0') {
        print_text_field("set at", limit->source);
    }
    print_limit_overrides(facts, limit);
    print_limit_usage(facts, limit, clustered);
}

static void print_nodes(const struct findings *facts) {
    const struct snapshot *snapshot = &facts->snapshot;
    if (snapshot->answered && !tables_show_nodes(stdout, snapshot)) {
        puts("out of memory for the hosts");
    }
    if (!snapshot->answered && facts->bridge_error[0] != '\0') {
        putchar('\n');
        lines_printf(stdout, LINES_INDENT, "hosts are not known: %s", facts->bridge_error);
    }

    for (size_t i = 0; i < snapshot->waits; i++) {
        char text[PROBLEM_TEXT_MAX];
        view_format_wait_reason(snapshot->wait[i], text, sizeof text);
        fputs(i == 0 ? "\n" : "", stdout);
        lines_printf(stdout, LABEL_WIDTH, "%-12s %s", i == 0 ? "waiting for" : "", text);
    }
}

static void print_current_usage(const struct findings *facts) {
    const struct slotshare_explanation *why = &facts->why;

    if (why->clustered) {
        print_text_field("session", why->session ? "valid" : "none: only the reserve may be used");
    }
    if (!why->would_admit && explain_cluster_has_room(facts)) {
        print_text_field("would be", "admitted, when this host has asked for a share");
    } else {
        print_text_field("would be", why->would_admit ? "admitted" : "refused");
    }
    if (why->count > 1) {
        print_text_field("decided by", explain_decisive_limit(facts)->counter);
    }
    print_text_field("because", why->reason);

    print_slot_holders(&facts->snapshot);
    print_nodes(facts);
}

static void print_connection_and_scopes(const struct findings *facts) {
    const struct identity from = identity_split(facts->connection.binding);
    print_name_field("binding", from.binding);
    if (from.sender[0] != '\0') {
        print_name_field("sender", from.sender);
    }
    print_name_field("domain", facts->connection.domain);
    print_name_field("host", facts->connection.host);

    puts("scopes, in order of precedence:");
    for (size_t i = 0; i < SLOTSHARE_STEPS; i++) {
        print_scope_step(&facts->step[i], scope_counts_connection(facts, facts->step[i].scope));
    }
}

void explain_show(const struct findings *facts) {
    const struct slotshare_explanation *why = &facts->why;

    explain_show_answer(facts);
    putchar('\n');
    if (!explain_asks_about_counter(facts)) {
        print_connection_and_scopes(facts);
    }
    for (uint32_t i = 0; i < why->count; i++) {
        print_limit_details(facts, &why->counter[i]);
    }
    if (facts->file == NULL) {
        print_current_usage(facts);
    }
}
