/* SPDX-License-Identifier: MIT */
/* slotshare explain: print what was found as text. */
#include <stdlib.h>

#include "shm/monitor/format/tables.h"
#include "shm/monitor/format/view.h"
#include "tools/slotshare/explain/explain.h"

enum { HOLDERS_SHOWN = 20 };

static void show_count(const char *label, int value) {
    printf("%-16s %s\n", label, text_limit(value).text);
}

static void show_text(const char *label, const char *value) {
    print_line(stdout, "%-16s %s", label, value);
}

static void show_name(const char *label, const char *name) {
    show_text(label, *name != '\0' ? name : "(not given)");
}

static void show_step(const struct slotshare_step *step, bool wins) {
    printf("  %-15s ", slotshare_scope_name(step->scope));
    if (!step->applies) {
        puts("needs a name that was not given");
    } else if (!step->set) {
        puts("not set");
    } else {
        print_line(stdout, "%s%s at %s%s", text_limit(step->limit).text,
                   step->observed ? ", only observed," : "", step->source,
                   wins ? "  <- applies" : "  (does not count this connection)");
    }
}

/* Does this scope count the connection? Overrides can make that true of several. */
static bool scope_counts_connection(const struct found *found, enum slotshare_scope scope) {
    for (uint32_t i = 0; i < found->why.count; i++) {
        const struct slotshare_limit *limit = &found->why.counter[i];
        if (limit->scope == scope && name_find_option(limit->option) == CONF_OPEN) {
            return true;
        }
    }
    return false;
}

static void show_holders(const struct snapshot *snapshot) {
    for (size_t i = 0; i < snapshot->slots && i < HOLDERS_SHOWN; i++) {
        const struct slot_row *row = &snapshot->slot[i];
        print_line(stdout, "%-16s %s, process %d, for %s", i == 0 ? "held here by" : "",
                   row->command, (int)row->stat.pid, text_age((int64_t)row->stat.age_ms).text);
    }
    if (snapshot->slots > HOLDERS_SHOWN) {
        printf("%-16s and %zu more\n", "", snapshot->slots - HOLDERS_SHOWN);
    }
}

/* Show the overrides of a limit. While one is not confirmed, the lower limit is in force here. */
static void show_overrides(const struct found *found, const struct slotshare_limit *limit) {
    json_t *list = json_array();
    json_t *changes = json_pack("{s:o}", "overrides", list);
    const json_t *override;
    for (size_t at = 0; (override = found_override(found, limit, &at)) != NULL;) {
        (void)json_array_append_new(list, json_copy((json_t *) override));
    }
    (void)print_changes("override         ", changes);
    json_decref(changes);
}

static void show_limit(const struct found *found, const struct slotshare_limit *limit) {
    const bool clustered = found->why.clustered;

    show_text("counted as", limit->counter);
    if (limit->section[0] != '\0') {
        show_text("by", limit->section);
    } else if (found->file == NULL) {
        show_text("scope", slotshare_scope_name(limit->scope));
    }
    if (limit->seconds != 0) {
        printf("%-16s %d in any %u s\n", "limit", limit->limit, limit->seconds);
    } else {
        show_count("limit", limit->limit);
    }
    if (limit->observed) {
        show_text("enforced", "no: only observed");
    }
    if (found->file != NULL) {
        if (clustered && limit->limit != SLOTSHARE_UNLIMITED) {
            show_count("opening share", limit->share);
            show_count("reserve", limit->reserve);
        }
        return;
    }
    if (limit->source[0] != '\0') {
        show_text("set at", limit->source);
    }
    show_overrides(found, limit);
    show_count("share", limit->share);
    if (clustered) {
        show_count("reserve", limit->reserve);
    }
    show_count(limit->seconds != 0 ? "begun here" : "in use here", limit->in_use);
    if (clustered) {
        show_count("in the cluster", limit->cluster_in_use);
    }
    const json_t *quota = found_quota(found, limit);
    if (json_array_size(json_object_get(quota, "reasons")) > 0) {
        show_count("known as sent", (int)field_number(quota, "sent"));
        show_count("only assumed", (int)field_number(quota, "assumed"));
        show_count("set aside", (int)field_number(quota, "set_aside"));
    }
}

static void show_use(const struct found *found) {
    const struct slotshare_explanation *why = &found->why;
    char reason[sizeof why->reason + 64];

    if (why->clustered) {
        show_text("session", why->session ? "valid" : "none: only the reserve may be used");
    }
    show_text("would be", why->would_admit ? "admitted" : "refused");
    if (why->count > 1) {
        show_text("decided by", found_decisive(found)->counter);
    }
    found_reason(found, reason, sizeof reason);
    show_text("because", reason);
    show_holders(&found->snapshot);
    if (!tables_show_views(stdout, &found->snapshot, 1U << VIEW_NODES, found->problem)) {
        puts("out of memory for the nodes");
    }
}

void explain_show(const struct found *found) {
    const struct slotshare_explanation *why = &found->why;
    char *answer = explain_answer(found);

    print_line(stdout, "%s", answer != NULL ? answer : "out of memory");
    free(answer);
    putchar('\n');
    if (found->target.counter[0] == '\0') {
        show_name("binding", found->connection.binding);
        show_name("domain", found->connection.domain);
        show_name("host", found->connection.host);
        puts("scopes, in order of precedence:");
        for (size_t i = 0; i < SLOTSHARE_STEPS; i++) {
            show_step(&found->step[i], scope_counts_connection(found, found->step[i].scope));
        }
    }
    for (uint32_t i = 0; i < why->count; i++) {
        show_limit(found, &why->counter[i]);
    }
    if (found->file == NULL) {
        show_use(found);
    }
}
