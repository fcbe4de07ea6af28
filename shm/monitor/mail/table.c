/* SPDX-License-Identifier: MIT */
#include "shm/monitor/mail/table.h"

#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "base/macros.h"
#include "conf/base/name.h"
#include "conf/base/sender.h"
#include "shm/monitor/mail/outcomes.h"
#include "shm/monitor/mail/reports.h"
#include "shm/util/json_fields.h"
#include "shm/util/text.h"

enum { ROWS_MAX = 512, MINUTE_S = 60 };

struct row {
    const char *name;
    int64_t queued, recipients, oldest_s, sent, pace, closed, opens_at;
    int64_t elsewhere, retrying, retrying_recipients;
    int64_t lifetime_s; /* the shortest of the hosts that have its mail; 0: none is known */
    struct mail_outcomes outcomes;
    bool floods, outlives_queue;
    int64_t idle_s;          /* the least of the hosts that know it; 0: none does */
    int64_t used, limit;     /* connections */
    const json_t *last_host; /* whose limit per node was added last */
    bool limits_connections, is_stuck, is_open_ended;
    double needs_s; /* the time that the slowest limit needs for the queue; INFINITY: unknown */
    bool is_paused; /* by a long window, so `pace` says nothing about the future */
    int64_t rank;   /* the best enum mail_rank of its hosts */
    char shown_as[SLOTSHARE_COUNTER_MAX + 1]; /* its name in the table; "": it is left out */
};

struct rows {
    struct row row[ROWS_MAX];
    size_t count;
    int64_t untried;
    bool left_out, tried_only;
};

static struct row *find_row(struct rows *rows, const char *name) {
    for (size_t i = 0; i < rows->count; i++) {
        if (strcmp(rows->row[i].name, name) == 0) {
            return &rows->row[i];
        }
    }
    return NULL;
}

static bool report_has_queue_statistics(const json_t *report) {
    return field_is_true(report, "listed") && !field_is_true(report, "silent");
}

/* ---- sums ---- */

/* Each host sees the use of the whole cluster, unless the limit is one for each host. */
static void merge_connection_usage_into_row(struct row *row, const json_t *host,
                                            const json_t *connections) {
    const int64_t used = mail_report_get_number_field(connections, "used");
    const int64_t limit = mail_report_get_number_field(connections, "limit");
    row->limits_connections = true;
    if (!field_is_true(connections, "per_node")) {
        row->used = MAX(row->used, used);
        row->limit = MAX(row->limit, limit);
    } else if (row->last_host != host) {
        row->last_host = host;
        row->used += used;
        row->limit += limit;
    }
}

static void merge_report_entry_into_row(struct rows *rows, const json_t *host,
                                        const json_t *entry) {
    struct row *row = find_row(rows, field_text(entry, "name"));
    if (row == NULL && rows->count == ROWS_MAX) {
        rows->left_out = true;
        return;
    }
    if (row == NULL) {
        row = &rows->row[rows->count++];
        row->name = field_text(entry, "name");
        row->rank = MAIL_RANK_NONE;
    }
    const int64_t rank = mail_report_get_number_field(entry, "rank");
    row->rank = rank < row->rank ? rank : row->rank;
    const int64_t idle_s = mail_report_get_number_field(entry, "idle_s");
    const int64_t opens_at = field_number(entry, "opens_at");
    row->queued += mail_report_get_number_field(entry, "queued");
    row->recipients += mail_report_get_number_field(entry, "recipients");
    row->elsewhere += mail_report_get_number_field(entry, "elsewhere");
    row->retrying += mail_report_get_number_field(entry, "retrying");
    row->retrying_recipients += mail_report_get_number_field(entry, "retrying_recipients");
    const struct mail_outcomes outcomes = mail_outcomes_read(entry);
    mail_outcomes_add(&row->outcomes, &outcomes);
    row->sent += mail_report_get_number_field(entry, "sent");
    row->pace += mail_report_get_number_field(entry, "pace");
    row->oldest_s = MAX(row->oldest_s, mail_report_get_number_field(entry, "oldest_s"));
    row->opens_at = MAX(row->opens_at, opens_at < UINT32_MAX ? opens_at : 0);
    row->is_stuck |= mail_report_get_number_field(entry, "stuck_s") > 0;
    row->is_open_ended |= field_is_true(entry, "open_ended");
    row->closed += mail_report_get_number_field(entry, "closed");
    if (idle_s > 0 && (row->idle_s == 0 || idle_s < row->idle_s)) {
        row->idle_s = idle_s;
    }
    if (json_object_get(entry, "connections") != NULL) {
        merge_connection_usage_into_row(row, host, json_object_get(entry, "connections"));
    }
}

/* ---- the estimate ---- */

static bool rate_limit_is_exhausted(const json_t *rate) {
    return mail_report_get_number_field(rate, "retry_s") > 0 &&
           10 * mail_report_get_number_field(rate, "used") >=
               9 * mail_report_get_number_field(rate, "limit");
}

/* A sliding window admits new events as the old ones leave it, so the last window repeats itself.
 * Its events are taken to lie evenly between the oldest one and the last message. */
static double seconds_until_backlog_admitted(const json_t *rate, int64_t demand, int64_t idle_s) {
    const int64_t limit = mail_report_get_number_field(rate, "limit");
    const double window = (double)mail_report_get_number_field(rate, "window_s");
    const int64_t rest = demand - MAX(0, limit - mail_report_get_number_field(rate, "used"));
    if (limit == 0 || rest <= 0) {
        return 0;
    }
    const int64_t whole_windows = (rest - 1) / limit;
    if (!rate_limit_is_exhausted(rate)) {
        return (double)(whole_windows + 1) * window;
    }
    const double first = (double)mail_report_get_number_field(rate, "retry_s");
    const double spread = fmax(0, window - first - (double)idle_s);
    return first + (double)whole_windows * window +
           spread * (double)(rest - whole_windows * limit) / (double)limit;
}

/* Mail leaves in the order of arrival, so it waits for the whole queue of each of its limits. */
static void estimate_drain_time_by_rate(struct rows *rows, struct row *row, const json_t *report,
                                        const json_t *rate) {
    const struct row *of = find_row(rows, field_text(rate, "of"));
    const bool is_of_recipients = field_is_true(rate, "recipients");
    if (of == NULL) {
        return;
    }
    int64_t demand = is_of_recipients ? of->recipients : of->queued;
    if (field_is_true(rate, "per_node")) {
        const json_t *own = find_entry_by_name(json_object_get(report, "limits"), of->name);
        demand = mail_report_get_number_field(own, is_of_recipients ? "recipients" : "queued");
    }
    const double seconds = seconds_until_backlog_admitted(rate, demand, of->idle_s);
    row->needs_s = fmax(row->needs_s, seconds);
    const bool is_small_part = row->pace > 0 && 2 * of->queued < row->queued; /* as one sender's */
    row->is_paused |= seconds > 0 && rate_limit_is_exhausted(rate) && !is_small_part &&
                      mail_report_get_number_field(rate, "window_s") >= MINUTE_S;
}

/* A sender floods if its mail needs more than a further window, and more than a minute. */
static bool sender_floods(const struct row *row, const json_t *rate) {
    const int64_t limit = mail_report_get_number_field(rate, "limit");
    const int64_t left = MAX(0, limit - mail_report_get_number_field(rate, "used"));
    const int64_t window_s = MIN(MINUTE_S, mail_report_get_number_field(rate, "window_s"));
    const int64_t waiting = field_is_true(rate, "recipients")
                                ? row->recipients + row->retrying_recipients
                                : row->queued + row->retrying;
    return counter_is_of_sender(row->name) && limit > 0 &&
           (waiting - left) * window_s > limit * MINUTE_S;
}

static void estimate_drain_time_of_row(struct rows *rows, const json_t *report,
                                       const json_t *entry) {
    struct row *row = find_row(rows, field_text(entry, "name"));
    size_t i;
    json_t *rate;
    if (row == NULL) {
        return;
    }
    row->floods |= sender_floods(row, json_array_get(json_object_get(entry, "rates"), 0));
    if (mail_report_get_number_field(entry, "queued") == 0) {
        return;
    }

    const int64_t lifetime_s = mail_report_get_number_field(report, "lifetime_s");
    if (lifetime_s > 0 && (row->lifetime_s == 0 || lifetime_s < row->lifetime_s)) {
        row->lifetime_s = lifetime_s;
    }
    json_array_foreach(json_object_get(entry, "rates"), i, rate) {
        estimate_drain_time_by_rate(rows, row, report, rate);
    }
}

static void apply_pace(struct row *row) {
    if (row->queued == 0) {
        return;
    }
    if (row->is_stuck || row->is_open_ended || row->closed > 0 ||
        (row->pace == 0 && !row->is_paused)) {
        row->needs_s = INFINITY;
    } else if (!row->is_paused) {
        row->needs_s = fmax(row->needs_s, (double)row->queued * MINUTE_S / (double)row->pace);
    }
}

static bool needs_more_than_lifetime(const struct row *row) {
    return row->queued > 0 && row->lifetime_s > 0 && !isinf(row->needs_s) &&
           row->needs_s > (double)row->lifetime_s;
}

/* What rate limits allow is certain, but the pace of a young backlog says little. */
static void finish_estimate(struct row *row) {
    enum { SETTLED_S = 3600 };
    row->queued = MAX(0, row->queued - row->elsewhere);
    row->outlives_queue = needs_more_than_lifetime(row);
    apply_pace(row);
    row->outlives_queue |=
        row->oldest_s >= MIN(SETTLED_S, row->lifetime_s / 4) && needs_more_than_lifetime(row);
}

static json_t *empty_in_ms_json(const struct row *row) {
    enum { MOST_S = 1000000000 };
    return isinf(row->needs_s) ? json_null()
                               : json_integer(1000 * (json_int_t)ceil(fmin(row->needs_s, MOST_S)));
}

/* ---- one row for each receiver ---- */

/* Write "limit:google" for "limit:google,address:192.0.2.1". An address alone stays. */
static void remove_address(char name[SLOTSHARE_COUNTER_MAX + 1]) {
    char *part = strstr(name, "," ADDRESS_PREFIX);
    if (part != NULL) {
        const char *rest = strchrnul(part + 1, ',');
        memmove(part, rest, strlen(rest) + 1);
    } else if (strncmp(name, ADDRESS_PREFIX, strlen(ADDRESS_PREFIX)) == 0 &&
               (part = strchr(name, ',')) != NULL) {
        memmove(name, part + 1, strlen(part));
    }
}

static struct row *find_shown_row(struct rows *rows, const char *name) {
    for (size_t i = 0; i < rows->count; i++) {
        if (strcmp(rows->row[i].shown_as, name) == 0) {
            return &rows->row[i];
        }
    }
    return NULL;
}

static void name_rows_that_matter(struct rows *rows) {
    bool shows_stuck = false;
    for (const struct row *row = rows->row; row < rows->row + rows->count; row++) {
        shows_stuck |= row->is_stuck && !mail_row_is_minor(row->rank, row->queued);
    }
    for (struct row *row = rows->row; row < rows->row + rows->count; row++) {
        if (counter_is_of_sender(row->name) && row->queued == 0 && !row->floods) {
            continue;
        }
        if (!mail_row_is_minor(row->rank, row->queued) || (row->is_stuck && !shows_stuck)) {
            (void)snprintf(row->shown_as, sizeof row->shown_as, "%s", row->name);
        }
    }
}

/* Addresses send side by side, so the slowest one says when all mail is gone. */
static void add_address(struct row *sum, const struct row *row) {
    sum->queued += row->queued;
    sum->sent += row->sent;
    sum->closed += row->closed;
    sum->used += row->used;
    sum->limit += row->limit;
    sum->limits_connections |= row->limits_connections;
    sum->is_stuck |= row->is_stuck;
    sum->floods |= row->floods;
    sum->outlives_queue |= row->outlives_queue;
    mail_outcomes_add(&sum->outcomes, &row->outcomes);
    sum->oldest_s = MAX(sum->oldest_s, row->oldest_s);
    sum->opens_at = MAX(sum->opens_at, row->opens_at);
    sum->needs_s = fmax(sum->needs_s, row->needs_s);
}

/* A row that a limit for all addresses has of its own includes their mail already. */
static void add_up_addresses(struct rows *rows) {
    for (struct row *row = rows->row; row < rows->row + rows->count; row++) {
        char receiver[sizeof row->shown_as];
        memcpy(receiver, row->shown_as, sizeof receiver);
        remove_address(receiver);
        if (strcmp(receiver, row->shown_as) == 0) {
            continue;
        }
        struct row *sum = find_shown_row(rows, receiver);
        if (sum == NULL) {
            memcpy(row->shown_as, receiver, sizeof receiver);
        } else if (strcmp(sum->name, receiver) != 0) {
            add_address(sum, row);
            row->shown_as[0] = '\0';
        }
    }
}

/* ---- the table ---- */

static const char *queue_state_name(const struct row *row) {
    if (row->queued == 0) {
        return MAIL_EMPTY;
    }
    if (row->is_stuck) {
        return MAIL_STUCK;
    }
    return row->closed >= row->queued ? MAIL_CLOSED : MAIL_QUEUED;
}

static json_t *json_number_if_known(bool is_known, int64_t number) {
    return is_known ? json_integer(number) : json_null();
}

static json_t *percent_json(const struct mail_outcomes *outcomes, enum mail_outcome outcome) {
    const int64_t all = mail_outcomes_attempts(outcomes->recent);
    return all > 0 ? json_integer((100 * outcomes->recent[outcome] + all / 2) / all) : json_null();
}

static json_t *outcomes_json(const struct mail_outcomes *outcomes) {
    return json_pack(
        "{s:o, s:o, s:o, s:o, s:o, s:o, s:s?}", "deferred_percent",
        percent_json(outcomes, MAIL_DEFERRED), "rejected_percent",
        percent_json(outcomes, MAIL_REJECTED), "unreachable_percent",
        percent_json(outcomes, MAIL_UNREACHABLE), "deferred_per_minute",
        json_number_if_known(mail_outcomes_attempts(outcomes->total) > 0,
                             outcomes->minute[MAIL_DEFERRED]),
        "accepted_at", json_number_if_known(outcomes->accepted_at > 0, outcomes->accepted_at),
        "last_reply_at", json_number_if_known(outcomes->reply_at > 0, outcomes->reply_at),
        "last_reply", outcomes->reply_at > 0 ? outcomes->reply : NULL);
}

static json_t *row_json(const struct row *row, bool is_reported) {
    json_t *out = json_pack(
        "{s:o, s:s, s:o, s:o, s:o, s:o, s:o, s:o, s:o}", "name", text_to_json_string(row->shown_as),
        "state", is_reported ? queue_state_name(row) : MAIL_UNKNOWN, "connections",
        json_number_if_known(row->limits_connections, row->used), "connection_limit",
        json_number_if_known(row->limits_connections, row->limit), "queued",
        json_number_if_known(is_reported, row->queued), "sent_per_minute",
        json_number_if_known(is_reported, row->sent), "oldest_ms",
        json_number_if_known(row->queued > 0, 1000 * row->oldest_s), "empty_in_ms",
        is_reported ? empty_in_ms_json(row) : json_null(), "opens_at",
        json_number_if_known(row->queued > 0 && row->closed >= row->queued && row->opens_at > 0,
                             row->opens_at));
    (void)json_object_update_new(out, outcomes_json(&row->outcomes));
    (void)json_object_set_new(out, "floods", json_boolean(row->floods));
    (void)json_object_set_new(out, "outlives_queue", json_boolean(row->outlives_queue));
    return out;
}

static int64_t weight(const struct row *row) {
    return mail_row_weight(row->is_stuck, row->queued + row->retrying,
                           row->sent * MAIL_RECENT_MINUTES +
                               mail_outcomes_attempts(row->outcomes.recent));
}

static int compare_by_backlog(const void *one, const void *other) {
    const struct row *a = one, *b = other;
    if (counter_is_of_sender(a->name) != counter_is_of_sender(b->name)) {
        return counter_is_of_sender(a->name) ? 1 : -1;
    }
    const int64_t lead = weight(a) - weight(b);
    if (lead != 0) {
        return lead > 0 ? -1 : 1;
    }
    return strcmp(a->name, b->name);
}

/* @return false: the host has no report, or one that lacks the queue */
static bool merge_reports_of_host(struct rows *rows, const json_t *host) {
    bool is_complete = json_array_size(host) > 0;
    size_t i, j;
    json_t *report, *entry;
    json_array_foreach(host, i, report) {
        if (!report_has_queue_statistics(report)) {
            is_complete = false;
            continue;
        }
        rows->untried += mail_report_get_number_field(report, "untried");
        rows->left_out |= field_is_true(report, "left_out");
        rows->tried_only |= field_is_true(report, "tried_only");
        json_array_foreach(json_object_get(report, "limits"), j, entry) {
            merge_report_entry_into_row(rows, host, entry);
        }
    }
    return is_complete;
}

static void estimate_drain_times_for_host(struct rows *rows, const json_t *host) {
    size_t i, j;
    json_t *report, *entry;
    json_array_foreach(host, i, report) {
        json_array_foreach(report_has_queue_statistics(report) ? json_object_get(report, "limits")
                                                               : NULL,
                           j, entry) {
            estimate_drain_time_of_row(rows, report, entry);
        }
    }
}

json_t *mail_table_merge(const json_t *hosts) {
    struct rows *rows = calloc(1, sizeof *rows);
    if (rows == NULL) {
        return NULL;
    }
    json_t *uncounted = json_array();
    json_t *limits = json_array();
    const char *name;
    json_t *host;
    json_object_foreach((json_t *)hosts, name, host) {
        if (!merge_reports_of_host(rows, host)) {
            (void)json_array_append_new(uncounted, text_to_json_string(name));
        }
    }
    json_object_foreach((json_t *)hosts, name, host) {
        estimate_drain_times_for_host(rows, host);
    }
    name_rows_that_matter(rows);
    for (size_t i = 0; i < rows->count; i++) {
        finish_estimate(&rows->row[i]);
    }
    add_up_addresses(rows);
    qsort(rows->row, rows->count, sizeof *rows->row, compare_by_backlog);
    size_t shown = 0, senders_shown = 0;
    for (size_t i = 0; i < rows->count; i++) {
        size_t *of_kind = counter_is_of_sender(rows->row[i].name) ? &senders_shown : &shown;
        if (rows->row[i].shown_as[0] == '\0') {
            continue;
        }
        if (++*of_kind <= MAIL_REPORT_LIMITS) {
            (void)json_array_append_new(limits, row_json(&rows->row[i], true));
        } else {
            rows->left_out |= rows->row[i].queued > 0;
        }
    }
    json_t *table = json_pack("{s:o, s:I, s:o, s:b, s:b}", "limits", limits, "untried",
                              (json_int_t)rows->untried, "uncounted_on", uncounted, "left_out",
                              rows->left_out, "tried_only", rows->tried_only);
    free(rows);
    return table;
}

const char *mail_row_sender(const char *name) {
    static const char mark[] = ",sender:";
    const char *part = strstr(name, mark);
    return part != NULL ? part + strlen(mark) : NULL;
}

const json_t *mail_table_find_row(const json_t *table, const char *counter) {
    char receiver[SLOTSHARE_COUNTER_MAX + 1];
    mail_row_name(counter, receiver);
    remove_address(receiver);
    const json_t *row = mail_report_find_row(table, counter);
    return row != NULL ? row : find_entry_by_name(json_object_get(table, "limits"), receiver);
}

void mail_table_add_row_if_missing(json_t *table, slotshare *handle, const char *counter) {
    char name[SLOTSHARE_COUNTER_MAX + 1];
    struct slotshare_explanation why;
    struct row row = {.name = name};
    json_t *limits = json_object_get(table, "limits");
    mail_row_name(counter, name);
    memcpy(row.shown_as, name, sizeof name);
    /* If all hosts report and mail waits, this one is probably in the row of a tighter limit. */
    const bool is_complete = json_array_size(json_object_get(table, "uncounted_on")) == 0 &&
                             field_number(json_array_get(limits, 0), "queued") > 0;
    if (is_complete || json_array_size(limits) >= MAIL_REPORT_LIMITS ||
        mail_table_find_row(table, counter) != NULL) {
        return;
    }
    if (slotshare_explain_counter(handle, name, &why) == SLOTSHARE_OK &&
        why.counter[0].limit >= 0) {
        row.limits_connections = true;
        row.used = why.counter[0].cluster_in_use;
        row.limit = why.counter[0].limit;
    }
    (void)json_array_append_new(limits, row_json(&row, false));
}
