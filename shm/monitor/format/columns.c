/* SPDX-License-Identifier: MIT */
/*
 * Define the columns of each table of shmstat, in their order on the screen. A terminal of 80
 * columns shows the table of counters up to REFUSALS/S. Each line is a struct view_column (view.h):
 *
 *     {name in JSON, title, type in the row, format, where it is shown, offset in the row, help}
 *
 * A column without a name is only on screens, and one without a title is on none. The first column
 * of a table identifies its rows. `sort` in `views` is the index of a column, so adjust it when you
 * insert a column before that one.
 */
#include "shm/monitor/format/view.h"

#include <string.h>

#include "base/macros.h"

enum {
    ONLY_METRICS = 0, /* for `where`: on no screen, and not in JSON */
    NO_OFFSET = 0, /* for a row that is a JSON object, in which the column's name finds the value */
};

#define IN_COUNTER(member) offsetof(struct counter_row, member)
static const struct view_column counter_columns[] = {
    {"name", "COUNTER", VIEW_CHARS, VIEW_PLAIN, VIEW_SEARCHED, IN_COUNTER(stat.name),
     "name of the counter"},
    {"in_use", "IN USE", VIEW_INT, VIEW_COUNT, VIEW_ALL, IN_COUNTER(stat.in_use),
     "slots held on this host"},
    {"share", "SHARE", VIEW_INT, VIEW_COUNT, VIEW_ALL, IN_COUNTER(stat.share),
     "slots that this host can hold now; -1: no limit"},
    {"limit", "LIMIT", VIEW_INT, VIEW_COUNT, VIEW_ALL, IN_COUNTER(stat.limit),
     "limit of the whole cluster; -1: no limit"},
    {"scope", "SCOPE", VIEW_STRING, VIEW_PLAIN, VIEW_JSON | VIEW_TEXT, IN_COUNTER(scope),
     "scope of the limit"},
    {"cluster_in_use", "CLUSTER", VIEW_INT, VIEW_COUNT, VIEW_ALL, IN_COUNTER(stat.cluster_in_use),
     "slots held on all hosts, about a second ago"},
    {"waiting", "WAITING", VIEW_INT, VIEW_COUNT, VIEW_ALL, IN_COUNTER(stat.waiting),
     "processes or threads that wait for a slot, not messages in the mail queue"},
    {"longest_wait_ms", "LONGEST", VIEW_INT64, VIEW_AGE, VIEW_ALL, IN_COUNTER(stat.longest_wait_ms),
     "how long the first of them has waited; -1: none waits"},
    {"takes", "TAKES", VIEW_UINT64, VIEW_COUNT, VIEW_JSON | VIEW_TEXT, IN_COUNTER(stat.takes),
     "slots acquired since the counter was created"},
    {"refusals", "REFUSALS", VIEW_UINT64, VIEW_COUNT, VIEW_JSON | VIEW_TEXT,
     IN_COUNTER(stat.refusals), "connections refused since the counter was created"},
    {"refusals_rate", "REFUSALS/S", VIEW_INT64, VIEW_COUNT, VIEW_LIVE, IN_COUNTER(refusals_rate),
     "connections refused per second"},
    {NULL, "USE     ", VIEW_INT, VIEW_USE, VIEW_LIVE, IN_COUNTER(stat.in_use),
     "part of the share that is in use"},
    {"takes_rate", "TAKES/S", VIEW_INT64, VIEW_COUNT, VIEW_LIVE, IN_COUNTER(takes_rate),
     "slots acquired per second"},
    {NULL, "SCOPE", VIEW_STRING, VIEW_PLAIN, VIEW_LIVE, IN_COUNTER(scope), "scope of the limit"},
    {"seconds", NULL, VIEW_UINT32, VIEW_PLAIN, VIEW_JSON, IN_COUNTER(stat.seconds),
     "window of a rate limit; 0: the limit is for open connections"},
    {NULL, "WINDOW", VIEW_INT64, VIEW_AGE, VIEW_LIVE | VIEW_TEXT, IN_COUNTER(window_ms),
     "window of a rate"},
    {NULL, "ENFORCED", VIEW_STRING, VIEW_PLAIN, VIEW_LIVE | VIEW_TEXT, IN_COUNTER(enforced),
     "no: the limit refuses nothing (enforce = no); empty: no limit"},
    {"observed", NULL, VIEW_BOOL, VIEW_PLAIN, VIEW_JSON, IN_COUNTER(stat.observed),
     "whether the limit refuses nothing (enforce = no)"},
    {"lowered", NULL, VIEW_BOOL, VIEW_PLAIN, VIEW_JSON, IN_COUNTER(stat.lowered),
     "whether receivers' refusals have lowered the limit, or begun a pace"},
    {"would_refuse", "WOULD REFUSE", VIEW_UINT64, VIEW_COUNT, VIEW_ALL,
     IN_COUNTER(stat.would_refuse), "acquired slots that an enforced limit would have refused"},
    {NULL, "WOULD/S", VIEW_INT64, VIEW_COUNT, VIEW_LIVE, IN_COUNTER(would_refuse_rate),
     "the same, per second"},
    {"peak", "PEAK", VIEW_INT, VIEW_COUNT, VIEW_ALL, IN_COUNTER(stat.peak),
     "most slots held at once on this host"},
    {"reserve", "RESERVE", VIEW_INT, VIEW_COUNT, VIEW_ALL, IN_COUNTER(stat.reserve),
     "slots that this host can use when it is cut off; -1: no limit"},
    {"excess", "EXCESS", VIEW_INT, VIEW_COUNT, VIEW_ALL, IN_COUNTER(stat.excess),
     "slots above the share, whose connections must end"},
    {"excess_left_ms", NULL, VIEW_INT64, VIEW_PLAIN, VIEW_JSON, IN_COUNTER(stat.excess_left_ms),
     "time until the first of them must be released; 0: none is in excess"},
    {"contended", NULL, VIEW_BOOL, VIEW_PLAIN, VIEW_JSON, IN_COUNTER(stat.contended),
     "whether the coordinator now moves shares of this counter"},
    {"source", "SOURCE", VIEW_CHARS, VIEW_PLAIN, VIEW_ALL, IN_COUNTER(stat.source),
     "file:line of the limit; also why and until when another one applies"},
    {"cause", NULL, VIEW_STRING, VIEW_PLAIN, VIEW_JSON, IN_COUNTER(cause),
     "what has set the limit: none, file, override, reply or hours"},
    {"until", NULL, VIEW_INT64, VIEW_PLAIN, VIEW_JSON, IN_COUNTER(until),
     "when that ends, in seconds since 1970; 0: it has no end"},
    {"index", NULL, VIEW_UINT32, VIEW_PLAIN, VIEW_JSON, IN_COUNTER(stat.index),
     "index in the table"},
};

#define IN_OWNER(member) offsetof(struct owner_row, member)
static const struct view_column owner_columns[] = {
    {"process", "PROCESS", VIEW_CHARS, VIEW_PLAIN, VIEW_SEARCHED, IN_OWNER(stat.command),
     "name of the process"},
    {"pid", "PID", VIEW_INT, VIEW_PLAIN, VIEW_SEARCHED, IN_OWNER(stat.pid),
     "process ID, in its own container"},
    {"held", "HELD", VIEW_UINT32, VIEW_COUNT, VIEW_ALL, IN_OWNER(stat.held),
     "slots held by the process"},
    {"oldest_ms", "OLDEST", VIEW_INT64, VIEW_AGE, VIEW_ALL, IN_OWNER(oldest_ms),
     "age of its oldest slot; -1: it holds none"},
    {"threads", "THREADS", VIEW_UINT32, VIEW_COUNT, VIEW_ALL, IN_OWNER(threads),
     "threads that use the segment"},
    {"age_ms", "AGE", VIEW_UINT64, VIEW_AGE, VIEW_ALL, IN_OWNER(stat.age_ms),
     "time since it opened the segment"},
    {"state", "STATE", VIEW_STRING, VIEW_PLAIN, VIEW_ALL, IN_OWNER(state),
     "alive, bridge, or dead (its slots are being reclaimed)"},
    {"waiting", NULL, VIEW_UINT32, VIEW_PLAIN, VIEW_JSON, IN_OWNER(waiting),
     "threads that wait for a slot"},
    {"waiting_for", "WAITING FOR", VIEW_STRING, VIEW_PLAIN, VIEW_SEARCHED, IN_OWNER(waiting_for),
     "counter that one of them waits for; empty: none"},
    {"waiting_ms", NULL, VIEW_INT64, VIEW_PLAIN, VIEW_JSON, IN_OWNER(stat.waiting_ms),
     "how long that thread has waited; -1: none waits"},
    {"index", NULL, VIEW_UINT32, VIEW_PLAIN, VIEW_JSON, IN_OWNER(stat.index), "index in the table"},
};

#define IN_SLOT(member) offsetof(struct slot_row, member)
static const struct view_column slot_columns[] = {
    {"counter", "COUNTER", VIEW_STRING, VIEW_PLAIN, VIEW_SEARCHED, IN_SLOT(counter),
     "name of the counter"},
    {"process", "PROCESS", VIEW_STRING, VIEW_PLAIN, VIEW_SEARCHED, IN_SLOT(command),
     "name of the process"},
    {"pid", "PID", VIEW_INT, VIEW_PLAIN, VIEW_SEARCHED, IN_SLOT(stat.pid), "process ID"},
    {"age_ms", "HELD FOR", VIEW_UINT64, VIEW_AGE, VIEW_ALL, IN_SLOT(stat.age_ms),
     "time since it was acquired"},
    {"owner", NULL, VIEW_UINT32, VIEW_PLAIN, VIEW_JSON, IN_SLOT(stat.owner), "index of the owner"},
};

#define IN_MEMBER(member) offsetof(struct member_row, member)
static const struct view_column member_columns[] = {
    {"name", "MEMBER", VIEW_CHARS, VIEW_PLAIN, VIEW_SEARCHED, IN_MEMBER(stat.name),
     "name of the member"},
    {"state", "STATE", VIEW_STRING, VIEW_PLAIN, VIEW_ALL, IN_MEMBER(state),
     "this node, connected, silent, or no contact"},
    {"role", "ROLE", VIEW_STRING, VIEW_PLAIN, VIEW_ALL, IN_MEMBER(role),
     "coordinator: moves the shares; drained: gets no new slots"},
    {"silent_ms", "SILENT", VIEW_INT64, VIEW_AGE, VIEW_ALL, IN_MEMBER(stat.silent_ms),
     "time since the last message of the member; -1: none, or this host"},
    {"url", "URL", VIEW_CHARS, VIEW_PLAIN, VIEW_ALL, IN_MEMBER(stat.url), "address of its bridge"},
    {"connected", NULL, VIEW_BOOL, VIEW_PLAIN, ONLY_METRICS, IN_MEMBER(stat.connected),
     "1 if a message of the member came within two seconds, or for this host"},
    {"coordinator", NULL, VIEW_BOOL, VIEW_PLAIN, ONLY_METRICS, IN_MEMBER(stat.coordinator),
     "1 for the coordinator"},
};

/* The rows of the next two tables are JSON objects from the bridge's answers, so their columns have
 * no offset. */
static const struct view_column node_columns[] = {
    {"name", "NODE", VIEW_MEMBER_TEXT, VIEW_PLAIN, VIEW_SEARCHED, NO_OFFSET, "name of the member"},
    {"in_use", "IN USE", VIEW_MEMBER_NUMBER, VIEW_COUNT, VIEW_ALL, NO_OFFSET,
     "slots held, of the chosen counter or of all"},
    {"share", "SHARE", VIEW_MEMBER_NUMBER, VIEW_COUNT, VIEW_ALL, NO_OFFSET,
     "slots that it can hold now; -1: no limit, unknown, or all counters"},
    {"wants", "WANTS", VIEW_MEMBER_NUMBER, VIEW_COUNT, VIEW_ALL, NO_OFFSET,
     "slots held and requested"},
    {"oldest_ms", "OLDEST", VIEW_MEMBER_NUMBER, VIEW_AGE, VIEW_ALL, NO_OFFSET,
     "age of its oldest slot; -1: it holds none, or unknown"},
    {"state", "STATE", VIEW_MEMBER_TEXT, VIEW_PLAIN, VIEW_ALL, NO_OFFSET,
     "this node, connected, silent, or no contact"},
    {"role", "ROLE", VIEW_MEMBER_TEXT, VIEW_PLAIN, VIEW_ALL, NO_OFFSET,
     "coordinator, witness, or empty"},
    {"session", NULL, VIEW_MEMBER_BOOL, VIEW_PLAIN, VIEW_JSON, NO_OFFSET,
     "whether it has a session; without one it uses only its reserve"},
    {"silent_ms", "SILENT", VIEW_MEMBER_NUMBER, VIEW_AGE, VIEW_ALL, NO_OFFSET,
     "time since its last message; -1: none, or this host"},
};

static const struct view_column event_columns[] = {
    {"time_ms", "TIME", VIEW_MEMBER_NUMBER, VIEW_TIME, VIEW_SEARCHED, NO_OFFSET, "time since 1970"},
    {"level", "LEVEL", VIEW_MEMBER_TEXT, VIEW_PLAIN, VIEW_SEARCHED, NO_OFFSET,
     "error, warning, notice, info or debug"},
    {"event", "EVENT", VIEW_MEMBER_TEXT, VIEW_PLAIN, VIEW_SEARCHED, NO_OFFSET, "name of the event"},
    {"text", "WHAT", VIEW_MEMBER_TEXT, VIEW_PLAIN, VIEW_SEARCHED, NO_OFFSET, "key=value pairs"},
    {"number", NULL, VIEW_MEMBER_NUMBER, VIEW_PLAIN, VIEW_JSON, NO_OFFSET,
     "number of the event since the bridge started, from 1"},
};

#define IN_SEGMENT(member) offsetof(struct segment_row, member)
#define SEGMENT(field, type, member, help)                                                         \
    { field, NULL, type, VIEW_PLAIN, VIEW_JSON, IN_SEGMENT(member), help }
static const struct view_column segment_columns[] = {
    SEGMENT("name", VIEW_CHARS, stat.name, "name of the segment"),
    SEGMENT("path", VIEW_CHARS, stat.path, "path of its file"),
    SEGMENT("layout", VIEW_UINT32, stat.layout, "layout version"),
    SEGMENT("incarnation", VIEW_CHARS, incarnation.text,
            "random number of this segment; a new segment has another"),
    SEGMENT("rules", VIEW_UINT64, stat.rules, "how often limits were loaded, from 1"),
    SEGMENT("age_ms", VIEW_UINT64, stat.age_ms, "time since the segment was created"),
    SEGMENT("counters_used", VIEW_UINT32, stat.counters_used, "counters in the table"),
    SEGMENT("counters_max", VIEW_UINT32, stat.counters_max, "room for counters"),
    SEGMENT("owners_used", VIEW_UINT32, stat.owners_used,
            "processes and threads that use the segment"),
    SEGMENT("reaping", VIEW_UINT32, reaping, "dead processes that still hold slots"),
    SEGMENT("owners_max", VIEW_UINT32, stat.owners_max,
            "size of the table of processes and threads"),
    SEGMENT("slots_used", VIEW_UINT32, stat.slots_used, "slots held"),
    SEGMENT("slots_max", VIEW_UINT32, stat.slots_max, "room for slots"),
    SEGMENT("reaps", VIEW_UINT64, stat.reaps, "dead processes and threads that were cleaned up"),
    SEGMENT("slots_reaped", VIEW_UINT64, stat.slots_reaped,
            "slots reclaimed from dead processes and threads"),
    SEGMENT("clustered", VIEW_BOOL, stat.clustered, "whether the segment belongs to a cluster"),
    SEGMENT("node", VIEW_CHARS, stat.node, "name of this host among the members"),
    SEGMENT("bridge", VIEW_STRING, bridge, "alive, dead, or none (single host)"),
    SEGMENT("session", VIEW_BOOL, stat.session,
            "whether a session is valid; always on a single host"),
    SEGMENT("session_left_ms", VIEW_INT64, stat.session_left_ms,
            "time until the session ends; negative: since then; 0 on a single host"),
    SEGMENT("coordinator", VIEW_CHARS, stat.coordinator, "name of the coordinator; empty: unknown"),
    SEGMENT("drained", VIEW_BOOL, stat.drained,
            "whether an operator drained this host, so that it gets no new slots"),
    {"bridge_alive", NULL, VIEW_BOOL, VIEW_PLAIN, ONLY_METRICS, IN_SEGMENT(stat.bridge_alive),
     "1 when a bridge serves the segment"},
};

#define IN_BLOCKED(member) offsetof(struct slotshare_blocked_stat, member)
static const struct view_column blocked_columns[] = {
    {"receiver", NULL, VIEW_CHARS, VIEW_PLAIN, VIEW_JSON, IN_BLOCKED(receiver),
     "its MX host, or a domain"},
    {"reply", NULL, VIEW_CHARS, VIEW_PLAIN, VIEW_JSON, IN_BLOCKED(reply),
     "beginning of its last such reply"},
    {"age_ms", NULL, VIEW_UINT64, VIEW_PLAIN, VIEW_JSON, IN_BLOCKED(age_ms),
     "how long the receiver has refused all mail of this host"},
    {"last_ms", NULL, VIEW_UINT64, VIEW_PLAIN, VIEW_JSON, IN_BLOCKED(last_ms),
     "time since the last one"},
    {"replies", NULL, VIEW_UINT64, VIEW_PLAIN, VIEW_JSON, IN_BLOCKED(replies),
     "number of such replies"},
};

/* VIEW() describes a table. ROWS() names the members of struct snapshot that point to its rows, and
 * that count them. */
#define VIEW(view_name, table, row_type, help_text)                                                \
    .name = (view_name), .help = (help_text), .column = (table), .columns = ARRAY_SIZE(table),     \
    .row_size = sizeof(row_type)
#define ROWS(array, length)                                                                        \
    .rows = offsetof(struct snapshot, array), .count = offsetof(struct snapshot, length)

static const struct view views[] = {
    [VIEW_COUNTERS] = {VIEW("counters", counter_columns, struct counter_row,
                            "an array, one object for each counter"),
                       ROWS(counter, counters), .sort = 1 /* IN USE */},
    [VIEW_OWNERS] = {VIEW("owners", owner_columns, struct owner_row,
                          "an array, one object for each process"),
                     ROWS(owner, owners), .sort = 2 /* HELD */},
    [VIEW_SLOTS] = {VIEW("slots", slot_columns, struct slot_row,
                         "an array, one object for each slot in use"),
                    ROWS(slot, slots), .sort = 3 /* HELD FOR */},
    [VIEW_MEMBERS] = {VIEW("members", member_columns, struct member_row,
                           "an array, one object for each member of the cluster"),
                      ROWS(member, members), .sort = 0 /* MEMBER */},
    [VIEW_NODES] = {VIEW("nodes", node_columns, json_t *,
                         "an array, what each member holds, of all counters or of --counter"),
                    ROWS(node, nodes), .sort = 0 /* NODE */},
    [VIEW_EVENTS] = {VIEW("events", event_columns, json_t *,
                          "an array, recent events in the log of the bridge, the oldest first"),
                     ROWS(event, events), .sort = 4 /* its number */},
    [VIEW_BLOCKED] = {VIEW("blocked", blocked_columns, struct slotshare_blocked_stat,
                           "an array, receivers that refuse all mail of this host, whatever the "
                           "limits are")},
    [VIEW_SEGMENT] = {VIEW("segment", segment_columns, struct segment_row, "an object")},
};

const struct view *view_table_definition(enum view_name name) {
    return &views[name];
}

const struct view_column *view_column(enum view_name name, const char *field) {
    for (size_t i = 0; i < views[name].columns; i++) {
        const struct view_column *column = &views[name].column[i];
        if (column->field != NULL && strcmp(column->field, field) == 0) {
            return column;
        }
    }
    return NULL;
}

const void *view_rows(const struct snapshot *snapshot, enum view_name name, size_t *count) {
    const char *const start = (const char *)snapshot;
    const void *rows;

    /* These two are embedded in the snapshot. It has a pointer to the rows of each other view. */
    if (name == VIEW_SEGMENT) {
        *count = 1;
        return &snapshot->segment;
    }
    if (name == VIEW_BLOCKED) {
        *count = snapshot->blocked_count;
        return snapshot->blocked;
    }

    /* The member is a pointer to the row type of this view, so copy it rather than cast it. */
    memcpy(&rows, start + views[name].rows, sizeof rows);
    memcpy(count, start + views[name].count, sizeof *count);
    return rows;
}
