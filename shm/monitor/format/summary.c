/* SPDX-License-Identifier: MIT */
/*
 * Write the texts that surround shmstat's tables (view.h). The summary above them is a list of
 * *facts* about the segment, each with a label and a text, such as "slots" and "3 of 4096". Below
 * the table of nodes, a sentence says what the cluster waits for.
 */
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <time.h>

#include "shm/monitor/format/view.h"
#include "shm/util/json_fields.h"
#include "shm/util/text.h"

/* The argument `bad` for a fact that never needs an operator. */
#define FACT_NORMAL false

__attribute__((format(printf, 4, 5))) static void
add_fact(struct view_facts *facts, bool bad, const char *label, const char *format, ...) {
    struct view_fact *fact = &facts->fact[facts->count++];
    va_list arguments;

    va_start(arguments, format);
    /* NOLINTNEXTLINE(clang-analyzer-valist.Uninitialized): va_start() is above */
    (void)vsnprintf(fact->text, sizeof fact->text, format, arguments);
    va_end(arguments);

    fact->label = label;
    fact->bad = bad;
    text_make_printable(fact->text);
}

/* Add "mta2 0.4s, mta3 silent 12s, mta4 no contact", as far as it fits. This repeats the table of
 * members, because small terminals show only the summary, and programs read it. */
static void add_peers_fact(struct view_facts *facts, const struct snapshot *snapshot) {
    char text[sizeof facts->fact->text];
    int length = 0;

    for (size_t i = 0; i < snapshot->members && length < (int)sizeof text; i++) {
        const struct member_row *row = &snapshot->member[i];
        const int64_t silent_ms = row->stat.silent_ms;
        if (row->stat.self) {
            continue;
        }

        const char *before_name = length > 0 ? ", " : "";
        const char *before_state = row->stat.connected ? "" : " ";
        const char *state = row->stat.connected ? "" : row->state;
        const char *before_age = silent_ms >= 0 ? " " : "";
        length += snprintf(text + length, sizeof text - (size_t)length, "%s%s%s%s%s%s", before_name,
                           row->stat.name, before_state, state, before_age,
                           silent_ms >= 0 ? text_duration_ms(silent_ms).text : "");
    }

    if (length > 0) {
        add_fact(facts, FACT_NORMAL, "peers", "%s", text);
    }
}

static const char *coordinator_text(const struct slotshare_segment_stat *stat, const char *single) {
    if (stat->coordinator[0] != '\0') {
        return stat->coordinator;
    }
    return stat->clustered ? "none known" : single;
}

void view_summary_fields(const struct snapshot *snapshot, struct view_facts *out) {
    static const char single[] = "none (single host)";
    const struct segment_row *segment = &snapshot->segment;
    const struct slotshare_segment_stat *stat = &segment->stat;
    const int64_t since = time(NULL) - (int64_t)stat->age_ms / 1000;

    out->count = 0;
    add_fact(out, FACT_NORMAL, "segment", "%s (%s)", stat->name, stat->path);
    add_fact(out, FACT_NORMAL, "layout", "%u, rule set %" PRIu64 ", up %s since %s", stat->layout,
             stat->rules, text_duration_ms((int64_t)stat->age_ms).text,
             text_local_time(since, "%Y-%m-%d %H:%M").text);

    add_fact(out, stat->drained, "node", "%s%s", stat->node[0] != '\0' ? stat->node : "-",
             stat->drained ? " (DRAINED: takes no new slots)" : "");
    if (snapshot->from != NULL) {
        add_fact(out, FACT_NORMAL, "from", "%s, by its latest report", snapshot->from);
    }

    add_fact(out, stat->clustered && !stat->bridge_alive, "bridge", "%s",
             stat->clustered ? segment->bridge : single);
    if (stat->clustered && stat->session) {
        add_fact(out, FACT_NORMAL, "session", "valid, %s left",
                 text_duration_ms(stat->session_left_ms).text);
    } else {
        add_fact(out, stat->clustered, "session", "%s",
                 stat->clustered ? "none: only the reserve may be used" : single);
    }
    add_fact(out, FACT_NORMAL, "coordinator", "%s", coordinator_text(stat, single));
    add_peers_fact(out, snapshot);

    add_fact(out, FACT_NORMAL, "owners",
             segment->reaping > 0 ? "%u of %u, %u being reaped" : "%u of %u", stat->owners_used,
             stat->owners_max, segment->reaping);
    add_fact(out, FACT_NORMAL, "slots", "%u of %u", stat->slots_used, stat->slots_max);
    add_fact(out, FACT_NORMAL, "counters", "%u of %u", stat->counters_used, stat->counters_max);
    add_fact(out, FACT_NORMAL, "reaped", "%" PRIu64 " owners, %" PRIu64 " slots", stat->reaps,
             stat->slots_reaped);
}

void view_format_wait_reason(const json_t *wait, char *out, size_t size) {
    const int64_t until_ms = field_number(wait, "until_ms");

    snprintf(out, size, "%s%s",
             until_ms > 0 ? text_local_time(until_ms / 1000, "until %H:%M:%S: ").text : "",
             field_text(wait, "what"));
    text_make_printable(out);
}
