/* SPDX-License-Identifier: MIT */
/*
 * Merge the reports of all hosts (report.h) into the table of mail. A report has a *row* of mail
 * for each limit. mail_table_merge() takes these steps:
 *
 * 1. Add up the rows of the same name from all hosts.
 * 2. Estimate the *drain time* of each row, after which its backlog will be gone, from what its
 *    rate limits allow. Find the senders that flood.
 * 3. Choose the rows to show, without *minor* ones, which only repeat the mail of others.
 * 4. Subtract the mail that a row repeats from others.
 * 5. Finish the estimate with each row's *pace*, the speed at which its mail really leaves.
 * 6. Join the rows that differ only in their source address.
 * 7. Sort the rows by backlog and `name`, and write the first ones as JSON.
 *
 * The order matters, because three fields of struct merged_row are refined on the way:
 *
 *     field         at first                      then
 *     mail.queued   as the hosts have reported    4: without repeats (no other figure is lowered)
 *     drain_s       2: what rate limits need      5: also what the pace needs
 *     shown_as      3: show_row(), or hidden      6: show_as_sum(), or hide_row() if added to a sum
 */
#include "shm/monitor/mail/table.h"

#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "base/macros.h"
#include "base/time_units.h"
#include "conf/base/name.h"
#include "conf/base/sender.h"
#include "conf/overrides/pause_name.h"
#include "shm/util/json_fields.h"
#include "shm/util/text.h"

enum {
    ROWS_MAX = 512, /* different names; further ones are left out */
};

/* The sum of the hosts' rows of one name. */
struct merged_row {
    const char *name; /* points into a report */
    struct mail_figures mail;
    int64_t opens_at;
    int64_t lifetime_s; /* the shortest of the hosts that have its mail; 0: none is known */
    struct mail_connections connections;
    const struct mail_host *last_host; /* whose limit per node was added last */
    bool is_listed;                    /* some host knows its queue */
    bool floods;                       /* see sender_floods() */
    bool outlives_queue;               /* some of its mail will bounce before its turn */
    bool is_open_ended;                /* it has a limit for which no time can be estimated */
    double drain_s; /* the time that the slowest limit needs for the queue; INFINITY: unknown */
    bool is_paused; /* a long window is exhausted, so `pace` says nothing about the future */
    int64_t rank;   /* the best enum mail_rank of its hosts */
    char shown_as[SLOTSHARE_COUNTER_MAX + 1]; /* its name in the table; "": it is left out */
};

struct merged_rows {
    struct merged_row *row; /* room for ROWS_MAX */
    size_t count;

    /* As in struct mail_report, for all hosts together. */
    int64_t untried;
    bool left_out, tried_only;
};

static struct merged_row *find_row(struct merged_rows *rows, const char *name) {
    for (size_t i = 0; i < rows->count; i++) {
        if (strcmp(rows->row[i].name, name) == 0) {
            return &rows->row[i];
        }
    }
    return NULL;
}

static bool has_queue(const struct mail_report *report) {
    return report->is_listed && !report->is_silent;
}

/* ---- sums ---- */

/* Each host sees the use of the whole cluster, unless the limit is one for each host. */
static void merge_connections(struct merged_row *row, const struct mail_host *host,
                              const struct mail_connections *more) {
    struct mail_connections *sum = &row->connections;
    sum->are_limited |= more->are_limited;
    if (!more->is_per_node) {
        sum->used = MAX(sum->used, more->used);
        sum->limit = MAX(sum->limit, more->limit);
    } else if (row->last_host != host) {
        row->last_host = host;
        sum->used += more->used;
        sum->limit += more->limit;
    }
}

static void merge_row(struct merged_rows *rows, const struct mail_host *host,
                      const struct mail_row *reported, bool is_listed) {
    struct merged_row *row = find_row(rows, reported->name);
    if (row == NULL && rows->count == ROWS_MAX) {
        rows->left_out = true;
        return;
    }
    if (row == NULL) {
        row = &rows->row[rows->count++];
        *row = (struct merged_row){.name = reported->name, .rank = MAIL_RANK_NONE};
    }

    mail_figures_add(&row->mail, &reported->mail);
    merge_connections(row, host, &reported->connections);
    row->rank = MIN(row->rank, reported->rank);
    row->opens_at = MAX(row->opens_at, reported->opens_at);
    row->is_open_ended |= reported->is_open_ended;
    row->is_listed |= is_listed;
}

/* ---- the estimate ---- */

/* Return whether a rate limit refuses now, and nine tenths of it are used or needed. */
static bool rate_limit_is_exhausted(const struct mail_rate *rate) {
    return rate->retry_s > 0 && 10 * (rate->used + rate->reserved + rate->needs) >= 9 * rate->limit;
}

/* Estimate when a rate limit will have admitted all of `mail`. `idle_s` is the time since the
 * last message was sent. A sliding window admits new events as the old ones leave it, so the
 * last window repeats itself. Its events are taken to lie evenly between the oldest one and the
 * last message. Room that is too small for a message stays unused, so amounts are rounded down
 * to whole messages. */
static double seconds_until_backlog_admitted(const struct mail_rate *rate,
                                             const struct mail_figures *mail, int64_t idle_s) {
    const int64_t demand = rate->counts_recipients ? mail->recipients : mail->queued;
    const int64_t average_cost = demand / MAX(1, mail->queued);
    const int64_t cost = MAX(1, MIN(rate->needs, average_cost));
    const int64_t per_window = rate->limit / cost * cost;
    const double window = (double)rate->window_s;

    const int64_t fits_now = MAX(0, rate->limit - rate->used - rate->reserved) / cost * cost;
    const int64_t rest = demand - fits_now;
    if (per_window == 0 || rest <= 0) {
        return 0;
    }

    const int64_t whole_windows = (rest - 1) / per_window;
    if (!rate_limit_is_exhausted(rate)) {
        return (double)(whole_windows + 1) * window;
    }

    const double first_free_s = (double)rate->retry_s;
    const double spread_s = fmax(0, window - first_free_s - (double)idle_s);
    const int64_t in_last_window = rest - whole_windows * per_window;
    return first_free_s + (double)whole_windows * window +
           spread_s * (double)in_last_window / (double)per_window;
}

/* Raise the drain time of a row to what one of its rate limits needs. Mail leaves in the order
 * of arrival, so it waits for the whole queue of that limit, which can be in another row. */
static void apply_rate_limit(struct merged_rows *rows, struct merged_row *row,
                             const struct mail_report *report, const struct mail_rate *rate) {
    const struct merged_row *rate_row = find_row(rows, rate->of);
    if (rate_row == NULL) {
        return;
    }

    /* A limit for each node sees only the mail of this report's host. */
    const struct mail_figures *mail = &rate_row->mail;
    if (rate->is_per_node) {
        const struct mail_row *host_row = mail_report_find_row(report, rate_row->name);
        if (host_row == NULL) {
            return;
        }
        mail = &host_row->mail;
    }

    const double seconds = seconds_until_backlog_admitted(rate, mail, rate_row->mail.idle_s);
    row->drain_s = fmax(row->drain_s, seconds);

    /* A limit that holds less than half of the row's mail, such as that of one sender, does not
     * pause it. */
    const bool is_small_part = row->mail.pace > 0 && 2 * rate_row->mail.queued < row->mail.queued;
    const bool must_wait = seconds > 0 && rate_limit_is_exhausted(rate);
    row->is_paused |= must_wait && !is_small_part && rate->window_s >= MINUTE_S;
}

/* Return the events that a row's queued and retrying mail will cost under a rate limit. */
static int64_t waiting_events(const struct merged_row *row, const struct mail_rate *rate) {
    if (rate->counts_recipients) {
        return row->mail.recipients + row->mail.retrying_recipients;
    }
    return row->mail.queued + row->mail.retrying;
}

/* Return whether `excess` events need more than a window, and more than a minute. They need
 * excess / limit windows. From a minute up, the test is excess > limit; for a shorter window, it is
 * excess / limit * window > a minute. Both are multiplied out, to stay in integers. */
static bool outlasts_window_and_minute(int64_t excess, int64_t limit, int64_t window_s) {
    return excess * MIN(MINUTE_S, window_s) > limit * MINUTE_S;
}

/* A sender floods if the mail beyond what its limit has left will wait long. */
static bool sender_floods(const struct merged_row *row, const struct mail_rate *rate) {
    const int64_t limit = rate->limit;
    const int64_t left = MAX(0, limit - rate->used);
    const int64_t window_s = rate->window_s;
    const int64_t waiting = waiting_events(row, rate);

    return counter_is_of_sender(row->name) && limit > 0 &&
           outlasts_window_and_minute(waiting - left, limit, window_s);
}

static void estimate_drain_time_of_row(struct merged_rows *rows, const struct mail_report *report,
                                       const struct mail_row *reported) {
    struct merged_row *row = find_row(rows, reported->name);
    if (row == NULL) {
        return;
    }

    row->floods |= reported->rates > 0 && sender_floods(row, &reported->rate[0]);
    if (reported->mail.queued == 0) {
        return;
    }

    const int64_t lifetime_s = report->lifetime_s;
    if (lifetime_s > 0 && (row->lifetime_s == 0 || lifetime_s < row->lifetime_s)) {
        row->lifetime_s = lifetime_s;
    }

    const int64_t bounces_at = report->time - reported->mail.oldest_s + lifetime_s;
    row->outlives_queue |=
        lifetime_s > 0 && reported->opens_at > bounces_at && !counter_is_of_pause(row->name);

    for (size_t i = 0; i < reported->rates; i++) {
        apply_rate_limit(rows, row, report, &reported->rate[i]);
    }
}

/* Refine the estimate by the pace at which the row's mail leaves. */
static void apply_pace(struct merged_row *row) {
    if (row->mail.queued == 0) {
        return;
    }

    const bool is_blocked = row->mail.stuck_s > 0 || row->is_open_ended || row->mail.closed > 0;
    if (is_blocked || (row->mail.pace == 0 && !row->is_paused)) {
        row->drain_s = INFINITY;
    } else if (!row->is_paused) {
        row->drain_s =
            fmax(row->drain_s, (double)row->mail.queued * MINUTE_S / (double)row->mail.pace);
    }
}

static bool needs_more_than_lifetime(const struct merged_row *row) {
    if (row->mail.queued <= 0 || row->lifetime_s <= 0) {
        return false;
    }
    return !isinf(row->drain_s) && row->drain_s > (double)row->lifetime_s;
}

static void subtract_repeated_mail(struct merged_row *row) {
    row->mail.queued = MAX(0, row->mail.queued - row->mail.repeated);
}

/* What rate limits allow is certain, so it counts at any age of the backlog. */
static void judge_lifetime_by_limits(struct merged_row *row) {
    row->outlives_queue |= needs_more_than_lifetime(row);
}

/* The pace of a young backlog says little, so it counts only for a settled one. */
static void judge_lifetime_by_pace(struct merged_row *row) {
    enum { SETTLED_S = 3600 };
    const bool is_settled = row->mail.oldest_s >= MIN(SETTLED_S, row->lifetime_s / 4);

    row->outlives_queue |= is_settled && needs_more_than_lifetime(row);
}

/* Steps 4 and 5 of the head comment. */
static void finish_estimate(struct merged_row *row) {
    subtract_repeated_mail(row);
    judge_lifetime_by_limits(row);
    apply_pace(row);
    judge_lifetime_by_pace(row);
}

static json_t *empty_in_ms_json(const struct merged_row *row) {
    enum { ESTIMATE_MAX_S = 1000000000 };

    if (isinf(row->drain_s)) {
        return json_null();
    }
    return json_integer(1000 * (json_int_t)ceil(fmin(row->drain_s, ESTIMATE_MAX_S)));
}

/* ---- one row for each receiver ---- */

/* Write "limit:google" for "limit:google,address:192.0.2.1". An address alone stays. */
static void remove_address(char name[SLOTSHARE_COUNTER_MAX + 1]) {
    char *part = strstr(name, "," ADDRESS_PREFIX);
    if (part != NULL) {
        const char *rest = strchrnul(part + 1, ',');
        memmove(part, rest, strlen(rest) + 1);
        return;
    }

    if (strncmp(name, ADDRESS_PREFIX, strlen(ADDRESS_PREFIX)) == 0) {
        const char *comma = strchr(name, ',');
        if (comma != NULL) {
            memmove(name, comma + 1, strlen(comma));
        }
    }
}

void mail_table_row_name(const char *counter, char out[SLOTSHARE_COUNTER_MAX + 1]) {
    mail_row_name(counter, out);
    remove_address(out);
}

bool mail_table_joins(const char *counter, const char *other) {
    char name[2][SLOTSHARE_COUNTER_MAX + 1]; /* of the rows of the two counters */

    mail_table_row_name(counter, name[0]);
    mail_table_row_name(other, name[1]);
    return strcmp(name[0], name[1]) == 0;
}

static bool is_shown(const struct merged_row *row) {
    return row->shown_as[0] != '\0';
}

static void hide_row(struct merged_row *row) {
    row->shown_as[0] = '\0';
}

static void show_row(struct merged_row *row) {
    (void)snprintf(row->shown_as, sizeof row->shown_as, "%s", row->name);
}

/* Make the row of a receiver's first address the sum of all. It keeps its `name`. */
static void show_as_sum(struct merged_row *row, const char receiver[SLOTSHARE_COUNTER_MAX + 1]) {
    memcpy(row->shown_as, receiver, sizeof row->shown_as);
}

/* Return whether the row shown as `receiver` has that name from show_row(), not show_as_sum(). */
static bool is_limit_of_all_addresses(const struct merged_row *row, const char *receiver) {
    return strcmp(row->name, receiver) == 0;
}

static struct merged_row *find_shown_row(struct merged_rows *rows, const char *name) {
    for (size_t i = 0; i < rows->count; i++) {
        if (strcmp(rows->row[i].shown_as, name) == 0) {
            return &rows->row[i];
        }
    }
    return NULL;
}

/* A minor row is shown only if its mail is stuck, and no other row shows stuck mail. */
static void choose_rows_to_show(struct merged_rows *rows) {
    bool shows_stuck = false;
    for (const struct merged_row *row = rows->row; row < rows->row + rows->count; row++) {
        shows_stuck |= row->mail.stuck_s > 0 && !mail_row_is_minor(row->rank, row->mail.queued);
    }

    for (struct merged_row *row = rows->row; row < rows->row + rows->count; row++) {
        if (counter_is_of_sender(row->name) && row->mail.queued == 0 && !row->floods) {
            continue;
        }
        if (!mail_row_is_minor(row->rank, row->mail.queued) ||
            (row->mail.stuck_s > 0 && !shows_stuck)) {
            show_row(row);
        }
    }
}

/* Addresses send side by side, so the slowest one says when all mail is gone. */
static void add_address(struct merged_row *sum, const struct merged_row *row) {
    /* The free connections of an address without waiting mail are of no use to that of others. */
    if ((sum->mail.queued > 0) == (row->mail.queued > 0)) {
        sum->connections.used += row->connections.used;
        sum->connections.limit += row->connections.limit;
        sum->connections.are_limited |= row->connections.are_limited;
    } else if (row->mail.queued > 0) {
        sum->connections = row->connections;
    }

    mail_figures_add(&sum->mail, &row->mail);
    sum->is_listed |= row->is_listed;
    sum->floods |= row->floods;
    sum->outlives_queue |= row->outlives_queue;
    sum->opens_at = MAX(sum->opens_at, row->opens_at);
    sum->drain_s = fmax(sum->drain_s, row->drain_s);
}

/* Join the rows of one receiver's source addresses. If a limit for all addresses has a row, that
 * includes their mail already, so they stay apart. */
static void add_up_addresses(struct merged_rows *rows) {
    for (struct merged_row *row = rows->row; row < rows->row + rows->count; row++) {
        char receiver[sizeof row->shown_as];
        memcpy(receiver, row->shown_as, sizeof receiver);
        remove_address(receiver);
        if (strcmp(receiver, row->shown_as) == 0) {
            continue;
        }

        struct merged_row *sum = find_shown_row(rows, receiver);
        if (sum == NULL) {
            show_as_sum(row, receiver);
        } else if (!is_limit_of_all_addresses(sum, receiver)) {
            add_address(sum, row);
            hide_row(row);
        }
    }
}

/* ---- the table ---- */

static const char *queue_state_name(const struct merged_row *row) {
    if (row->mail.queued == 0) {
        return MAIL_EMPTY;
    }
    if (row->mail.stuck_s > 0) {
        return MAIL_STUCK;
    }
    return row->mail.closed >= row->mail.queued ? MAIL_CLOSED : MAIL_QUEUED;
}

static json_t *number_if(bool is_known, int64_t number) {
    return is_known ? json_integer(number) : json_null();
}

static json_t *percent_json(const struct mail_outcomes *outcomes, enum mail_outcome outcome) {
    const int64_t all = mail_outcomes_attempts(outcomes->recent);
    return all > 0 ? json_integer((100 * outcomes->recent[outcome] + all / 2) / all) : json_null();
}

static void set_key(json_t *object, const char *key, json_t *value) {
    (void)json_object_set_new_nocheck(object, key, value);
}

static void set_outcomes(json_t *out, const struct mail_outcomes *outcomes) {
    const bool are_known = mail_outcomes_attempts(outcomes->total) > 0;
    set_key(out, "deferred_percent", percent_json(outcomes, MAIL_DEFERRED));
    set_key(out, "rejected_percent", percent_json(outcomes, MAIL_REJECTED));
    set_key(out, "unreachable_percent", percent_json(outcomes, MAIL_UNREACHABLE));
    set_key(out, "deferred_per_minute", number_if(are_known, outcomes->minute[MAIL_DEFERRED]));
    set_key(out, "rejected_per_minute", number_if(are_known, outcomes->minute[MAIL_REJECTED]));
    set_key(out, "accepted_at", number_if(outcomes->accepted_at > 0, outcomes->accepted_at));
    set_key(out, "last_reply_at", number_if(outcomes->reply_at > 0, outcomes->reply_at));
    set_key(out, "last_reply", outcomes->reply_at > 0 ? json_string(outcomes->reply) : json_null());
}

/* Return a row of the table. `is_reported` is false for one that no host has reported, whose
 * rate of sending is unknown. */
static json_t *row_json(const struct merged_row *row, bool is_reported) {
    const struct mail_figures *mail = &row->mail;
    const bool is_closed = mail->queued > 0 && mail->closed >= mail->queued;
    json_t *out = json_object();

    set_key(out, "name", text_to_json_string(row->shown_as));
    set_key(out, "state", json_string(row->is_listed ? queue_state_name(row) : MAIL_UNKNOWN));
    set_key(out, "connections", number_if(row->connections.are_limited, row->connections.used));
    set_key(out, "connection_limit",
            number_if(row->connections.are_limited, row->connections.limit));
    set_key(out, "queued", number_if(row->is_listed, mail->queued));
    set_key(out, "sent_per_minute", number_if(is_reported, mail->sent));
    set_key(out, "oldest_ms", number_if(mail->queued > 0, 1000 * mail->oldest_s));
    set_key(out, "empty_in_ms", row->is_listed ? empty_in_ms_json(row) : json_null());
    set_key(out, "opens_at", number_if(is_closed && row->opens_at > 0, row->opens_at));
    set_outcomes(out, &mail->outcomes);
    set_key(out, "floods", json_boolean(row->floods));
    set_key(out, "outlives_queue", json_boolean(row->outlives_queue));
    return out;
}

static bool host_has_mail_in_row(const struct mail_host *host, const char *name) {
    for (size_t i = 0; i < host->reports->count; i++) {
        const struct mail_row *row = mail_report_find_row(host->reports->report[i], name);
        if (row != NULL && row->mail.queued + row->mail.retrying > 0) {
            return true;
        }
    }
    return false;
}

/* Name the hosts on which a sender's mail waits. A single host has no name. */
static void set_hosts_of_sender(json_t *out, const char *row_name, const struct mail_host *host,
                                size_t hosts) {
    if (!counter_is_of_sender(row_name) || *host[0].name == '\0') {
        return;
    }

    json_t *names = json_array();
    for (size_t i = 0; i < hosts; i++) {
        if (host_has_mail_in_row(&host[i], row_name)) {
            (void)json_array_append_new(names, text_to_json_string(host[i].name));
        }
    }
    set_key(out, "hosts", names);
}

/* The rows of senders come last. */
static int compare_by_backlog(const void *one, const void *other) {
    const struct merged_row *a = one;
    const struct merged_row *b = other;

    if (counter_is_of_sender(a->name) != counter_is_of_sender(b->name)) {
        return counter_is_of_sender(a->name) ? 1 : -1;
    }

    const int64_t lead = mail_figures_weight(&a->mail) - mail_figures_weight(&b->mail);
    if (lead != 0) {
        return lead > 0 ? -1 : 1;
    }
    return strcmp(a->name, b->name);
}

/* Add the rows of a host. Return false if its queue is not fully counted: it has no report, or
 * one that lacks the queue. */
static bool merge_reports_of_host(struct merged_rows *rows, const struct mail_host *host) {
    bool is_complete = host->reports->count > 0;

    for (size_t i = 0; i < host->reports->count; i++) {
        const struct mail_report *report = host->reports->report[i];
        is_complete &= has_queue(report);
        if (report->is_silent || !(report->is_listed || report->is_sent_only)) {
            continue;
        }

        rows->untried += report->untried;
        rows->left_out |= report->left_out;
        rows->tried_only |= report->tried_only;
        for (size_t k = 0; k < report->rows; k++) {
            merge_row(rows, host, &report->row[k], report->is_listed);
        }
    }
    return is_complete;
}

static void estimate_drain_times(struct merged_rows *rows, const struct mail_reports *reports) {
    for (size_t i = 0; i < reports->count; i++) {
        const struct mail_report *report = reports->report[i];
        for (size_t k = 0; k < report->rows && has_queue(report); k++) {
            estimate_drain_time_of_row(rows, report, &report->row[k]);
        }
    }
}

/* Add "warnings", if some are about a sender's queued mail. */
static void add_warnings_of_senders(json_t *table, const struct mail_host *host) {
    for (size_t i = 0; i < host->reports->count; i++) {
        const struct mail_report *report = host->reports->report[i];
        for (const struct mail_warning *warning = report->warning;
             warning < report->warning + report->warnings; warning++) {
            if (warning->sender[0] == '\0') {
                continue;
            }
            if (json_object_get(table, "warnings") == NULL) {
                (void)json_object_set_new(table, "warnings", json_array());
            }

            /* clang-format off */
            (void)json_array_append_new(json_object_get(table, "warnings"),
                json_pack("{s:o, s:o, s:o}",
                "sender", text_to_json_string(warning->sender),
                "host", text_to_json_string(host->name),
                "text", text_to_json_string(warning->text)));
            /* clang-format on */
        }
    }
}

json_t *mail_table_merge(const struct mail_host *host, size_t hosts) {
    struct merged_rows *rows = &(struct merged_rows){.row = malloc(ROWS_MAX * sizeof *rows->row)};
    if (rows->row == NULL) {
        return NULL;
    }

    json_t *uncounted = json_array();
    for (size_t i = 0; i < hosts; i++) {
        if (!merge_reports_of_host(rows, &host[i])) {
            (void)json_array_append_new(uncounted, text_to_json_string(host[i].name));
        }
    }
    for (size_t i = 0; i < hosts; i++) {
        estimate_drain_times(rows, host[i].reports);
    }

    choose_rows_to_show(rows);
    for (size_t i = 0; i < rows->count; i++) {
        finish_estimate(&rows->row[i]);
    }
    add_up_addresses(rows);
    qsort(rows->row, rows->count, sizeof *rows->row, compare_by_backlog);

    /* List the first rows of receivers, and as many of senders. */
    json_t *limits = json_array();
    size_t receivers = 0;
    size_t senders = 0;
    for (size_t i = 0; i < rows->count; i++) {
        size_t *of_kind = counter_is_of_sender(rows->row[i].name) ? &senders : &receivers;
        if (!is_shown(&rows->row[i])) {
            continue;
        }

        const size_t place = ++*of_kind;
        if (place <= MAIL_REPORT_LIMITS) {
            json_t *row = row_json(&rows->row[i], /* is_reported = */ true);
            set_hosts_of_sender(row, rows->row[i].name, host, hosts);
            (void)json_array_append_new(limits, row);
        } else {
            rows->left_out |= rows->row[i].mail.queued > 0;
        }
    }

    /* clang-format off */
    json_t *table = json_pack("{s:o, s:I, s:o, s:b, s:b}",
                              "limits", limits,
                              "untried", (json_int_t)rows->untried,
                              "uncounted_on", uncounted,
                              "left_out", rows->left_out,
                              "tried_only", rows->tried_only);
    /* clang-format on */
    free(rows->row);

    mail_table_add_senders(table, host, hosts);
    for (size_t i = 0; i < hosts; i++) {
        add_warnings_of_senders(table, &host[i]);
    }
    return table;
}

const char *mail_row_sender(const char *name) {
    static const char mark[] = ",sender:";
    const char *part = strstr(name, mark);
    return part != NULL ? part + strlen(mark) : NULL;
}

const json_t *mail_table_find_row(const json_t *table, const char *counter) {
    const json_t *limits = json_object_get(table, "limits");
    char name[SLOTSHARE_COUNTER_MAX + 1];
    mail_row_name(counter, name);

    const json_t *row =
        field_find_by_name(limits, counter_is_of_sender(counter) ? MAIL_ROW_OF_SENDERS : name);
    remove_address(name);
    return row != NULL ? row : field_find_by_name(limits, name);
}

void mail_table_add_row_if_missing(json_t *table, slotshare *handle, const char *counter) {
    char name[SLOTSHARE_COUNTER_MAX + 1];
    struct slotshare_explanation why;
    struct merged_row row = {.name = name};
    json_t *limits = json_object_get(table, "limits");

    mail_row_name(counter, name);
    memcpy(row.shown_as, name, sizeof name);

    /* If all hosts report and mail waits, this one is probably in the row of a tighter limit. */
    const bool is_complete = json_array_size(json_object_get(table, "uncounted_on")) == 0 &&
                             field_number(json_array_get(limits, 0), "queued") > 0;
    if (is_complete || json_array_size(limits) >= MAIL_REPORT_LIMITS) {
        return;
    }
    if (mail_table_find_row(table, counter) != NULL) {
        return;
    }

    if (slotshare_explain_counter(handle, name, &why) == SLOTSHARE_OK &&
        why.counter[0].limit >= 0) {
        row.connections.are_limited = true;
        row.connections.used = why.counter[0].cluster_in_use;
        row.connections.limit = why.counter[0].limit;
    }
    (void)json_array_append_new(limits, row_json(&row, /* is_reported = */ false));
}
