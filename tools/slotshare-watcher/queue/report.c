/* SPDX-License-Identifier: MIT */
/*
 * Publish the watcher's warnings and its census for `slotshare status`, in the format of
 * shm/monitor/mail/reports.h.
 *
 * This is also where mail is judged to be *stuck*: a listing has found it after nothing of its
 * class has left for about a minute, and in that time no limit was in use, used up or closed. The
 * rule knows no causes, so it also finds those that nobody has thought of. Mail that Postfix has
 * not tried has no class, and is stuck if none of it leaves while Postfix sends nothing else.
 */
#include "tools/lib/report.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include <slotshare/stat.h>

#include "conf/base/sender.h"
#include "shm/monitor/mail/reports.h"
#include "shm/system/clock.h"
#include "shm/util/json_fields.h"
#include "shm/util/text.h"
#include "tools/slotshare-watcher/queue/census.h"

enum {
    EVERY_MS = 2000,
    SLOWEST_MS = 20000,
    DUTY = 100,       /* the pause after a report is so many times as long as the work */
    STUCK_MS = 45000, /* with the pause between two listings, this is about a minute */
    MINUTE_MS = 60000,
    RATES_MAX = 4, /* of one row */
};

static int file = -1;

/* ---- why mail waits ---- */

/* After its start, a host waits out a short window, because it does not know what it has sent. */
static bool bound_explains_wait(const struct bound *bound) {
    const bool is_used = bound->in_use > 0 || bound->cluster_in_use > 0;
    const bool is_starting = bound->window_ms != 0 && bound->window_ms <= MINUTE_MS &&
                             bound->retry_ms > 0 && bound->retry_ms <= INT64_C(2) * MINUTE_MS;
    if (bound->admits || (bound->flags & SLOTSHARE_DETAIL_NOT_STORED) != 0) {
        return false;
    }
    return bound->is_closed || is_used || is_starting;
}

static bool wait_is_explained(const struct mail_class *class, const struct limits_view *limits) {
    for (unsigned i = 0; i < limits->count; i++) {
        if (bound_explains_wait(&limits->bound[i])) {
            return true;
        }
    }
    return service_is_in_defer_transports(class->route.service);
}

static void note_open_connections(void) {
    const struct connection *connection;
    TAILQ_FOREACH(connection, &connections, link) {
        struct mail_class *class = census_class_of(&connection->route);
        if (class != NULL) {
            class->explained_at = now;
        }
    }
}

static int64_t oldest_s(const struct tally *mail) {
    return mail->messages > 0 ? time(NULL) - mail->first_arrival : 0;
}

/* Return for how long mail is stuck; 0: it is not. */
static int64_t stuck_s(const struct tally *mail, int64_t explained_at, int64_t rate_delay_ms) {
    const bool is_stuck = census.listed_at - explained_at >= STUCK_MS + rate_delay_ms &&
                          oldest_s(mail) >= STUCK_MS / 1000;
    return is_stuck ? (now - explained_at) / 1000 : 0;
}

/* ---- rows ---- */

/* The census cannot tell senders apart in the active queue, so they share a row. */
static void write_row_name(const char *counter, char out[SLOTSHARE_COUNTER_MAX + 1]) {
    mail_row_name(counter_is_of_sender(counter) ? MAIL_ROW_OF_SENDERS : counter, out);
}

static void set_number(json_t *row, const char *key, int64_t number) {
    (void)json_object_set_new(row, key, json_integer(number));
}

static void add_number(json_t *row, const char *key, int64_t more) {
    set_number(row, key, field_number(row, key) + more);
}

static void raise_number(json_t *row, const char *key, int64_t least) {
    if (least > field_number(row, key)) {
        set_number(row, key, least);
    }
}

/* A few seconds of sending are too few for a forecast. */
static int64_t messages_per_minute(const struct mail_class *class) {
    enum { LEAST_MS = 5000 };
    const int64_t sent = census_sent_in_last_minute(class);
    const int64_t span_ms = now - class->sending_since;
    if (span_ms < LEAST_MS) {
        return 0;
    }
    return span_ms < MINUTE_MS ? sent * MINUTE_MS / span_ms : sent;
}

static void add_figures(json_t *row, const struct mail_class *class) {
    const int64_t idle_s = (now - class->sent_at) / 1000 + 1;
    const int64_t known_idle_s = field_number(row, "idle_s");
    add_number(row, "queued", class->queued.messages);
    add_number(row, "recipients", class->queued.recipients);
    add_number(row, "sent", census_sent_in_last_minute(class));
    add_number(row, "pace", messages_per_minute(class));
    raise_number(row, "oldest_s", oldest_s(&class->queued));
    raise_number(row, "stuck_s",
                 stuck_s(&class->queued, class->explained_at,
                         settings_find_service(class->route.service)->rate_delay_ms));
    if (class->sent_at != 0 && (known_idle_s == 0 || idle_s < known_idle_s)) {
        set_number(row, "idle_s", idle_s);
    }
}

static bool is_per_node(const struct bound *bound) {
    return (bound->flags & SLOTSHARE_DETAIL_PER_NODE) != 0;
}

static int used_of(const struct bound *bound) {
    const bool is_local = is_per_node(bound) || bound->in_use > bound->cluster_in_use;
    return is_local ? bound->in_use : bound->cluster_in_use;
}

static void set_connections(json_t *row, const struct bound *bound) {
    if (!is_per_node(bound) || json_object_get(row, "connections") == NULL) {
        (void)json_object_set_new(row, "connections",
                                  json_pack("{s:i, s:i, s:b}", "used", used_of(bound), "limit",
                                            bound->limit, "per_node", is_per_node(bound)));
    }
}

static void add_rate(json_t *row, const struct bound *bound, const char *counter) {
    char name[SLOTSHARE_COUNTER_MAX + 1];
    json_t *rates = json_object_get(row, "rates");
    size_t i;
    json_t *rate;
    json_array_foreach(rates, i, rate) {
        if (field_equals(rate, "counter", counter) || i + 1 == RATES_MAX) {
            return;
        }
    }
    mail_row_name(counter, name);
    const int64_t retry_s = bound->admits || bound->retry_ms < 0 ? 0 : bound->retry_ms / 1000 + 1;
    (void)json_array_append_new(
        rates, json_pack("{s:o, s:o, s:b, s:b, s:i, s:i, s:I, s:I}", "counter", text_json(counter),
                         "of", text_json(name), "recipients",
                         bound->unit == SLOTSHARE_UNIT_RECIPIENTS, "per_node", is_per_node(bound),
                         "used", used_of(bound), "limit", bound->limit, "window_s",
                         (json_int_t)(bound->window_ms / 1000), "retry_s", (json_int_t)retry_s));
}

/* Add what one limit of a class means for a row of that class. */
static void add_limit(json_t *row, const struct mail_class *class, const struct bound *bound,
                      const struct slotshare_limit *limit) {
    char name[SLOTSHARE_COUNTER_MAX + 1];
    mail_row_name(limit->counter, name);
    if (bound->unit == SLOTSHARE_UNIT_OPEN_CONNECTIONS && field_equals(row, "name", name)) {
        set_connections(row, bound);
    }
    if (class->queued.messages == 0) {
        return;
    }
    if (bound->is_closed) {
        raise_number(row, "opens_at",
                     get_limit_details(segment.handle, limit, class->route.binding).until);
    } else if (counter_is_of_sender(limit->counter) ||
               (bound->unit == SLOTSHARE_UNIT_CONNECTIONS && bound->window_ms > MINUTE_MS)) {
        (void)json_object_set_new(row, "open_ended", json_true());
    } else if (bound_counts_messages(bound)) {
        add_rate(row, bound, limit->counter);
    }
}

static json_t *find_or_add_row(json_t *rows, const char *name) {
    if (json_object_get(rows, name) == NULL) {
        (void)json_object_set_new_nocheck(
            rows, name, json_pack("{s:o, s:[]}", "name", text_json(name), "rates"));
    }
    return json_object_get(rows, name);
}

/* A sender whose own limit is full also gets a row, with the mail that is known to be its own. */
static void add_full_sender(json_t *senders, const struct mail_class *class,
                            const struct limits_view *limits,
                            const struct slotshare_explanation *why) {
    const struct bound *full = NULL;
    char name[SLOTSHARE_COUNTER_MAX + 1];
    for (const struct bound *bound = limits->bound; bound < limits->bound + limits->count;
         bound++) {
        if (counter_is_of_sender(why->counter[bound->index].counter) &&
            bound_explains_wait(bound) && (full == NULL || bound->is_closed)) {
            full = bound;
        }
    }
    if (full == NULL || class->deferred.messages == 0) {
        return;
    }
    mail_row_name(why->counter[full->index].counter, name);
    json_t *row = find_or_add_row(senders, name);
    add_number(row, "queued", class->deferred.messages);
    add_number(row, "recipients", class->deferred.recipients);
    add_number(row, "sent", census_sent_in_last_minute(class));
    add_number(row, "closed", full->is_closed ? class->deferred.messages : 0);
    raise_number(row, "oldest_s", time(NULL) - class->deferred.first_arrival);
    add_limit(row, class, full, &why->counter[full->index]);
}

static void add_class(json_t *rows, json_t *senders, struct mail_class *class) {
    struct slotshare_connection names = route_names(&class->route);
    struct slotshare_explanation why;
    struct limits_view limits;
    json_t *own[SLOTSHARE_LIMITS_MAX];
    size_t count = 0;
    const int64_t messages = class->queued.messages;
    const int64_t each = messages > 0 ? (class->queued.recipients + messages - 1) / messages : 1;
    const unsigned recipients = route_max_recipients(
        &class->route,
        (unsigned)(each < settings->recipient_limit ? each : settings->recipient_limit));
    (void)limits_read(segment.handle, &names, recipients, &why, &limits);
    if (wait_is_explained(class, &limits)) {
        class->explained_at = now;
    }
    add_full_sender(senders, class, &limits, &why);
    for (unsigned i = 0; i < limits.count; i++) {
        char name[SLOTSHARE_COUNTER_MAX + 1];
        size_t at = 0;
        if (limits.bound[i].limit < 0) {
            continue;
        }
        write_row_name(why.counter[limits.bound[i].index].counter, name);
        own[count] = find_or_add_row(rows, name);
        while (own[at] != own[count]) {
            at++;
        }
        count += at == count;
    }
    for (size_t at = 0; at < count; at++) {
        add_figures(own[at], class);
        add_number(own[at], "closed", limits_find_closed(&limits) != NULL ? messages : 0);
        for (unsigned i = 0; i < limits.count; i++) {
            if (limits.bound[i].limit >= 0) {
                add_limit(own[at], class, &limits.bound[i], &why.counter[limits.bound[i].index]);
            }
        }
    }
}

static bool goes_before(const json_t *a, const json_t *b) {
    static const char *const keys[] = {"stuck_s", "queued", "sent"};
    for (size_t i = 0; i < sizeof keys / sizeof *keys; i++) {
        if (field_number(a, keys[i]) != field_number(b, keys[i])) {
            return field_number(a, keys[i]) > field_number(b, keys[i]);
        }
    }
    return false;
}

/* Return the rows that matter most, in that order. left_out: set if others have queued mail */
static json_t *choose_rows(json_t *rows, bool *left_out) {
    json_t *chosen = json_array();
    const char *name;
    json_t *row;
    json_object_foreach(rows, name, row) {
        size_t at = json_array_size(chosen);
        if (field_number(row, "idle_s") > 0 && field_number(row, "idle_s") < STUCK_MS / 1000) {
            /* Only a part of its mail is held back, which another row shows. */
            set_number(row, "stuck_s", 0);
        }
        while (at > 0 && goes_before(row, json_array_get(chosen, at - 1))) {
            at--;
        }
        (void)json_array_insert(chosen, at, row);
        *left_out |= field_number(json_array_get(chosen, MAIL_REPORT_LIMITS), "queued") > 0;
        (void)json_array_remove(chosen, MAIL_REPORT_LIMITS);
    }
    return chosen;
}

/* ---- the file ---- */

static json_t *report_json(void) {
    json_t *rows = json_object(), *senders = json_object();
    bool left_out = false;
    struct mail_class *class;
    note_open_connections();
    LIST_FOREACH(class, &census.classes, link) {
        if (class->queued.messages > 0 || now - class->used_at < MINUTE_MS) {
            add_class(rows, senders, class);
        }
    }
    json_t *limits = choose_rows(rows, &left_out);
    json_t *full_senders = choose_rows(senders, &left_out);
    (void)json_array_extend(limits, full_senders);
    json_decref(full_senders);
    json_decref(senders);
    json_decref(rows);
    return json_pack("{s:i, s:s, s:I, s:o, s:b, s:I, s:I, s:b, s:o}", "format", MAIL_REPORT_FORMAT,
                     "server", "Postfix", "time", (json_int_t)time(NULL), "warnings",
                     problems_to_json(), "listed", census.listed_at != 0, "untried",
                     (json_int_t)census.untried.messages, "untried_stuck_s",
                     (json_int_t)stuck_s(&census.untried, census.untried_moved_at,
                                         settings->longest_rate_delay_ms),
                     "left_out", left_out, "limits", limits);
}

/* Several instances of Postfix can share a segment, so take the first name that is free. */
static int open_report(void) {
    struct slotshare_segment_stat stat;
    int fd = -1;
    if (slotshare_stat_segment(segment.handle, &stat) != SLOTSHARE_OK) {
        return -1;
    }
    for (int i = 0; i < MAIL_REPORTS_MAX && fd < 0; i++) {
        char ending[64];
        char path[PATH_MAX];
        (void)snprintf(ending, sizeof ending, MAIL_REPORT_ENDING "%u-%d", geteuid(), i);
        path_beside_segment(stat.path, ending, path);
        fd = report_open(path);
    }
    return fd;
}

void report_update(void) {
    static int64_t due_at, reported_listing;
    if (segment.handle == NULL || (now < due_at && census.listed_at == reported_listing)) {
        return;
    }
    const int64_t began = clock_read_ms(CLOCK_THREAD_CPUTIME_ID);
    file = file >= 0 ? file : open_report();
    json_t *report = file >= 0 ? report_json() : NULL;
    char *text = json_dumps(report, JSON_COMPACT);
    if (text == NULL || !report_write(file, text, strlen(text))) {
        report_close(); /* an old text would say that the watcher hangs */
    }
    free(text);
    json_decref(report);
    const int64_t pause = EVERY_MS + DUTY * (clock_read_ms(CLOCK_THREAD_CPUTIME_ID) - began);
    due_at = now + (pause < SLOWEST_MS ? pause : SLOWEST_MS);
    reported_listing = census.listed_at;
}

void report_close(void) {
    if (file >= 0) {
        (void)close(file);
    }
    file = -1;
}
