/* SPDX-License-Identifier: MIT */
/*
 * Make /page.json (page.h). Each view is a list of *rows*, named as in the table of mail. The
 * counters of all hosts are sorted into those rows, and each row then gets its limits.
 *
 * Only commands ask the mail server, so the bridge knows neither a domain's MX hosts nor its relay.
 * The view of a domain therefore never says that its mail has room. Nor does a limit tell which
 * other limits count its mail. So each view lists the limits that hold mail which may be its own.
 */
#include "bridge/web/page.h"

#include <stdlib.h>
#include <string.h>

#include "conf/base/sender.h"
#include "shm/monitor/health/list.h"
#include "shm/monitor/mail/table.h"
#include "shm/monitor/pauses.h"
#include "shm/monitor/receiver_limits.h"
#include "shm/monitor/receiver_search.h"
#include "shm/monitor/sentence.h"
#include "shm/monitor/suggested_command.h"
#include "shm/util/json_fields.h"

enum { FOUND_MAX = 50, ADDRESSES_MAX = 32 }; /* rows of each further role; addresses of a row */

/* Why a row is in a view: its `role`. */
#define APPLIES "applies" /* to the mail that the view is about */
#define MAY_APPLY "may apply"
#define MATCHES "matches" /* the search; in the overview, each row does */

struct page {
    json_t *out;
    json_t *rows, *holds; /* the arrays of these names in `out` */
    json_t *known;        /* {ROW: {the row's name with a source address: true}} */
    json_t *usage;        /* {COUNTER: the sum of what the members report} */
    json_t *programs;     /* {COUNTER: {NAME: its slots on this host}} */
    json_t *of_hosts;     /* from rows_that_list_hosts_json(); NULL: no other row may apply */
    const struct snapshot *snapshot; /* only in page_begin() */
    bool is_overview;
    bool is_of_host; /* the view is of one counter, which counts the mail of MX hosts */
    size_t matches, candidates;
    struct receiver_search *search; /* NULL: the view is no search */
};

static void set(json_t *object, const char *key, json_t *value) {
    (void)json_object_set_new_nocheck(object, key, value);
}

static void add_to_number(json_t *object, const char *key, int64_t more) {
    set(object, key, json_integer(field_number(object, key) + more));
}

/* Return the elements of an array whose field `key` names a counter of this row. */
static json_t *select_of_row(const json_t *list, const char *key, const char *row) {
    json_t *selected = json_array();
    size_t i;
    json_t *element;

    json_array_foreach(list, i, element) {
        if (mail_table_joins(field_text(element, key), row)) {
            (void)json_array_append(selected, element);
        }
    }
    return selected;
}

/* ---- rows ---- */

/* Add the row of a counter, unless the view has it. */
static void add_row(struct page *page, const char *counter, const char *role) {
    char name[SLOTSHARE_COUNTER_MAX + 1];
    char with_address[SLOTSHARE_COUNTER_MAX + 1];

    mail_table_row_name(counter, name);
    if (json_object_get(page->known, name) == NULL) {
        json_t *table = json_object_get(json_object_get(page->out, "mail"), "limits");
        json_t *reported = select_of_row(table, "name", name);
        const char *sender = mail_row_sender(name);

        set(page->known, name, json_object());
        /* clang-format off */
        (void)json_array_append_new(page->rows, json_pack("{s:o, s:s, s:o, s:o, s:o*}",
            "name", text_to_json_string(name),
            "role", role,
            "reported", reported,
            "entries", select_of_row(json_object_get(page->out, "trouble"), "about", name),
            "sender", sender != NULL ? json_stringn(sender, strcspn(sender, ",")) : NULL));
        /* clang-format on */
    }

    json_t *addresses = json_object_get(page->known, name);
    mail_row_name(counter, with_address);
    if (strcmp(with_address, name) != 0 && json_object_size(addresses) < ADDRESSES_MAX) {
        set(addresses, with_address, json_true());
    }
}

static bool is_of_domain(const struct page *page) {
    return json_object_get(page->out, "domain") != NULL;
}

static bool counts_hosts(const struct page *page, const char *row) {
    return json_object_get(page->of_hosts, row) != NULL || strstr(row, "host:") != NULL;
}

/* Return whether a row that the question has not named can count some of the view's mail. The view
 * of a domain has all rows but those of hosts, and different hosts have different mail. */
static bool may_share_mail(const struct page *page, const char *row) {
    if (page->of_hosts == NULL || counter_is_of_pause(row)) {
        return false;
    }
    if (is_of_domain(page)) {
        return counts_hosts(page, row);
    }
    return !page->is_of_host || !counts_hosts(page, row);
}

/* Sort a counter of any host into its row, and add that row if the view looks for it.
 * @return whether the view has its row */
static bool place_counter(struct page *page, const char *counter, bool is_in_use) {
    char name[SLOTSHARE_COUNTER_MAX + 1];
    const bool is_of_receiver = !counter_is_of_sender(counter);

    mail_table_row_name(counter, name);
    const bool is_new = json_object_get(page->known, name) == NULL;
    const bool matches =
        is_of_receiver && page->search != NULL && receiver_search_finds(page->search, name);
    const bool may_apply = is_of_receiver && is_in_use && may_share_mail(page, name);

    if (!is_new || (matches && page->matches++ < FOUND_MAX)) {
        add_row(page, counter, MATCHES);
    } else if (may_apply && page->candidates++ < FOUND_MAX) {
        add_row(page, counter, MAY_APPLY);
    } else {
        return false;
    }
    return true;
}

void page_note_counter(const struct slotshare_counter_stat *stat, void *noted) {
    /* A sender's rate has neither a source address nor slots, and there can be very many. */
    if (stat->seconds == 0 || !counter_is_of_sender(stat->name)) {
        (void)json_array_append_new(
            noted, json_pack("{s:o, s:I, s:i}", "name", text_to_json_string(stat->name), "index",
                             (json_int_t)stat->index, "in_use", stat->in_use));
    }
}

static void add_counter_of_this_host(struct page *page, const struct snapshot *snapshot,
                                     const json_t *noted) {
    const char *counter = field_text(noted, "name");
    const int64_t index = field_number(noted, "index");

    if (!place_counter(page, counter, field_number(noted, "in_use") > 0) || page->is_overview) {
        return;
    }

    json_t *programs = json_object();
    for (size_t i = 0; i < snapshot->slots; i++) {
        if (snapshot->slot[i].stat.counter == index) {
            json_t *name = text_to_json_string(snapshot->slot[i].command);
            add_to_number(programs, json_string_value(name), 1);
            json_decref(name);
        }
    }
    set(page->programs, counter, programs);
}

static void visit_counter_of_member(const char *counter, int in_use, void *arg) {
    struct page *page = arg;

    if (place_counter(page, counter, in_use > 0)) {
        add_to_number(page->usage, counter, in_use);
    }
}

static void add_rows_of_question(struct page *page, const char *counter) {
    json_t *found =
        receiver_counters_json(page->snapshot->handle,
                               page->search != NULL ? receiver_search_name(page->search) : counter);
    size_t i;
    json_t *name;

    if (*counter != '\0') {
        add_row(page, counter, APPLIES);
    }
    json_array_foreach(json_object_get(found, "counters"), i, name) {
        add_row(page, json_string_value(name), APPLIES);
    }

    (void)json_object_set(page->out, "domain", json_object_get(found, "domain"));
    if (is_of_domain(page) || *counter != '\0') {
        char row[SLOTSHARE_COUNTER_MAX + 1];

        mail_table_row_name(counter, row);
        page->of_hosts = rows_that_list_hosts_json(page->snapshot->handle);
        page->is_of_host = counts_hosts(page, row);
    }
    json_decref(found);
}

/* A search also finds the sections that have counted nothing. */
static void add_rows_of_sections(struct page *page) {
    json_t *rows = receiver_search_sections_json(page->search);
    size_t i;
    json_t *row;

    json_array_foreach(rows, i, row) {
        (void)place_counter(page, json_string_value(row), /* is_in_use = */ false);
    }
    json_decref(rows);
}

/* Add the rows for which mail is reported or waits, or that have an override. */
static void add_rows_with_mail(struct page *page) {
    size_t i;
    json_t *each;

    json_array_foreach(json_object_get(page->snapshot->mail, "limits"), i, each) {
        if (!page->is_overview) {
            (void)place_counter(page, field_text(each, "name"),
                                !field_equals(each, "name", MAIL_ROW_OF_SENDERS));
        } else if (!field_equals(each, "name", MAIL_ROW_OF_SENDERS)) {
            add_row(page, field_text(each, "name"), MATCHES);
        }
    }
    json_array_foreach(json_object_get(page->out, "trouble"), i, each) {
        if (!field_equals(each, "kind", PROBLEM_WAITS) &&
            !field_equals(each, "kind", PROBLEM_OVERRIDE)) {
            continue;
        }
        if (page->is_overview) {
            add_row(page, field_text(each, "about"), MATCHES);
        } else {
            (void)place_counter(page, field_text(each, "about"), /* is_in_use = */ true);
        }
    }
}

/* ---- what stops mail ---- */

/* Return whether a pause or override holds the mail of the view, and mark the rows of a pause. */
static bool mark_rows_of_hold(struct page *page, json_t *hold) {
    const char *about = field_text(hold, "about");
    const struct pause_name pause = pause_name_of_counter(about);
    bool applies = page->is_overview;
    size_t i;
    json_t *row;

    json_array_foreach(page->rows, i, row) {
        const struct pause_name of_row = pause_name_of_counter(field_text(row, "name"));
        if (pause.kind != PAUSE_NONE ? pause_names_equal(&pause, &of_row)
                                     : mail_table_joins(about, field_text(row, "name"))) {
            (void)json_object_set(row, "hold", hold);
            applies |= field_equals(row, "role", APPLIES);
        }
        applies |= field_equals(row, "role", APPLIES) && pause.kind != PAUSE_NONE &&
                   pause_covers_counter(&pause, field_text(row, "name"));
    }
    return applies;
}

/* Return an override of 0 in the form of an entry of `trouble`. */
static json_t *stop_json(const json_t *override) {
    struct sentence cost;

    if (sentence_begin(&cost)) {
        pause_write_circumstances(cost.out, override);
    }
    return json_pack("{s:s, s:s, s:o}", "kind", "stop", "about", field_text(override, "counter"),
                     "cost", sentence_end(&cost));
}

/* List the pauses and the overrides of 0 that concern the view. */
static void add_holds(struct page *page) {
    json_t *overrides = stopping_overrides_json(page->snapshot->handle);
    size_t i;
    json_t *each;

    json_array_foreach(json_object_get(page->out, "trouble"), i, each) {
        if (field_equals(each, "kind", PROBLEM_PAUSE) && mark_rows_of_hold(page, each)) {
            const struct pause_name name = pause_name_of_counter(field_text(each, "about"));
            set(each, "may_be_bypassed",
                json_boolean(pause_may_be_bypassed(&name, page->snapshot->mail)));
            (void)json_array_append(page->holds, each);
        }
    }
    json_array_foreach(overrides, i, each) {
        json_t *stop = stop_json(each);
        if (page->is_overview) {
            add_row(page, field_text(stop, "about"), MATCHES);
        }
        if (mark_rows_of_hold(page, stop)) {
            (void)json_array_append(page->holds, stop);
        }
        json_decref(stop);
    }
    json_decref(overrides);
}

struct page *page_begin(const struct snapshot *snapshot, const json_t *noted, json_t *status,
                        const char *counter, const char *find) {
    struct page *page = calloc(1, sizeof *page);
    if (page == NULL) {
        json_decref(status);
        return NULL;
    }

    *page = (struct page){.out = status,
                          .rows = json_array(),
                          .holds = json_array(),
                          .known = json_object(),
                          .usage = json_object(),
                          .programs = json_object(),
                          .snapshot = snapshot,
                          .is_overview = *counter == '\0' && *find == '\0'};
    if (*counter == '\0' && *find != '\0') {
        page->search = receiver_search_begin(snapshot->handle, find);
    }

    if (!page->is_overview) {
        add_rows_of_question(page, counter);
    }
    if (page->search != NULL) {
        add_rows_of_sections(page);
    }
    add_rows_with_mail(page);
    add_holds(page);
    for (size_t i = 0; i < json_array_size(noted); i++) {
        add_counter_of_this_host(page, snapshot, json_array_get(noted, i));
    }
    page->snapshot = NULL;
    return page;
}

/* ---- limits, and the verdict ---- */

static const json_t *tightest_limit(const json_t *row_or_page) {
    return json_array_get(json_object_get(row_or_page, "limits"), 0);
}

static bool has_entry_of_kind(const json_t *entries, const char *kind) {
    size_t i;
    json_t *entry;

    json_array_foreach(entries, i, entry) {
        if (field_equals(entry, "kind", kind)) {
            return true;
        }
    }
    return false;
}

static bool mail_waits_in_row(const json_t *row) {
    const json_t *reported = json_array_get(json_object_get(row, "reported"), 0);
    return field_number(reported, "queued") > 0 ||
           has_entry_of_kind(json_object_get(row, "entries"), PROBLEM_WAITS);
}

static bool is_worth_showing(const struct page *page, const json_t *row) {
    if (page->is_overview || mail_waits_in_row(row)) {
        return true;
    }
    if (field_equals(row, "role", MAY_APPLY)) {
        return limit_state_holds_mail((enum limit_state)field_number(tightest_limit(row), "state"));
    }
    return tightest_limit(row) != NULL;
}

/* If an override of 0 stops a row, give it the command that ends it. */
static void add_command_to_stop(const json_t *row) {
    json_t *hold = json_object_get(row, "hold");
    const json_t *limit = tightest_limit(row);

    if (field_equals(hold, "kind", "stop") && field_number(limit, "state") == LIMIT_STOPPED) {
        set(hold, "advice", json_string("to end the override"));
        (void)json_object_set(hold, "command",
                              json_object_get(json_object_get(limit, "commands"), "end"));
    }
}

/* Give each row its limits, drop the rows without news, and list the limits that apply. Those of
 * the first row were asked for, so another comes before them only if it holds mail. */
static void add_limits(struct page *page, const struct segment_reader *segment,
                       const struct web_options *bridge) {
    json_t *applying = json_array();
    json_t *shown = json_array();
    size_t i;
    json_t *row;

    json_array_foreach(page->rows, i, row) {
        const char *name = field_text(row, "name");
        const bool applies = field_equals(row, "role", APPLIES);
        const struct row_sources from = {segment, page->out, page->usage,
                                         applies ? bridge->nodes : NULL, bridge->daemon};
        json_t *limits = row_limits_json(&from, name, json_object_get(page->known, name));

        for (size_t k = 0; applies && k < json_array_size(limits); k++) {
            json_t *limit = json_array_get(limits, k);
            if (i > 0 && field_number(limit, "state") == LIMIT_HAS_ROOM) {
                set(limit, "tightness", json_integer(0));
            }
            row_limits_insert(applying, limit);
        }

        set(row, "limits", limits);
        add_command_to_stop(row);
        if (is_worth_showing(page, row)) {
            (void)json_array_append(shown, row);
        }
    }
    set(page->out, "limits", applying);
    json_decref(page->rows);
    page->rows = shown;
}

static void add_holders(struct page *page, const struct web_options *bridge) {
    size_t i;
    json_t *limit;

    json_array_foreach(json_object_get(page->out, "limits"), i, limit) {
        const char *counter = field_text(limit, "counter");

        set(limit, "holders", bridge->nodes(bridge->daemon, counter));
        (void)json_object_set(limit, "programs", json_object_get(page->programs, counter));
    }
}

/* Write the command that asks the mail server, too. */
static void add_explain_command(struct page *page, const struct segment_reader *segment) {
    const char *operand = is_of_domain(page) ? field_text(page->out, "domain")
                                             : field_text(tightest_limit(page->out), "counter");
    struct sentence command;

    if (*operand != '\0' && sentence_begin(&command)) {
        fputs("slotshare explain ", command.out);
        text_shell_quote(command.out, operand);
        suggested_command_write_segment(command.out, segment->name, segment->directory);
        set(page->out, "explain", sentence_end(&command));
    }
}

/* Say in a word what happens to the mail of a view. */
static const char *verdict_of_view(const struct page *page) {
    static const char *const words[] = {[LIMIT_UNKNOWN] = "unknown",
                                        [LIMIT_HELD_HERE] = "held here",
                                        [LIMIT_FULL] = "full",
                                        [LIMIT_CLOSED] = "closed",
                                        [LIMIT_STOPPED] = "stopped"};
    const json_t *tightest = tightest_limit(page->out);
    const int64_t state = field_number(tightest, "state");
    bool waits = false;
    bool may_wait = false;
    size_t i;
    json_t *row;

    json_array_foreach(page->rows, i, row) {
        waits |= field_equals(row, "role", APPLIES) && mail_waits_in_row(row);
        may_wait |= field_equals(row, "role", MAY_APPLY);
    }

    json_array_foreach(page->holds, i, row) {
        if (field_equals(row, "kind", PROBLEM_PAUSE) && !field_is_true(row, "may_be_bypassed")) {
            return "paused";
        }
    }
    if (has_entry_of_kind(page->holds, PROBLEM_PAUSE)) {
        return "paused unless relayed";
    }
    if (waits && state < LIMIT_CLOSED) {
        return "waits";
    }
    if (state != LIMIT_HAS_ROOM) {
        return words[state];
    }
    if (may_wait) {
        return "may wait";
    }
    if (is_of_domain(page)) {
        return "unknown";
    }
    return tightest != NULL ? "room" : "none";
}

/* Return the first entry of `trouble`, which has the worst first, that keeps the page from green.
 */
static json_t *worst_entry(const struct page *page) {
    size_t i;
    json_t *entry;

    json_array_foreach(json_object_get(page->out, "trouble"), i, entry) {
        if (!field_equals(entry, "level", "note") || field_equals(entry, "kind", "blocked") ||
            field_equals(entry, "kind", "drained")) {
            return entry;
        }
    }
    return NULL;
}

static json_t *verdict_json(const struct page *page) {
    json_t *worst = worst_entry(page);
    const char *level = worst != NULL ? field_text(worst, "level") : "ok";

    if (!page->is_overview) {
        level = "";
    }
    if (json_array_size(page->holds) > 0 && strcmp(level, "critical") != 0) {
        level = "warning";
    }
    return json_pack("{s:s, s:O*, s:s}", "level", level, "worst", worst, "mail",
                     verdict_of_view(page));
}

json_t *page_finish(struct page *page, const struct segment_reader *segment,
                    const struct web_options *bridge) {
    bridge->visit_usage(bridge->daemon, visit_counter_of_member, page);
    add_limits(page, segment, bridge);
    add_holders(page, bridge);
    add_explain_command(page, segment);

    set(page->out, "verdict", verdict_json(page));
    set(page->out, "knows_domain",
        json_boolean(page->search != NULL && receiver_search_knows_name(page->search)));
    set(page->out, "finds_more", json_boolean(page->matches > FOUND_MAX));
    (void)json_object_set(page->out, "rows", page->rows);
    (void)json_object_set(page->out, "holds", page->holds);
    return json_incref(page->out);
}

void page_free(struct page *page) {
    if (page != NULL) {
        json_t *const owned[] = {page->out,   page->rows,     page->holds,   page->known,
                                 page->usage, page->programs, page->of_hosts};
        for (size_t i = 0; i < sizeof owned / sizeof(json_t *); i++) {
            json_decref(owned[i]);
        }
        receiver_search_free(page->search);
        free(page);
    }
}
