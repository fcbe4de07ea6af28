/* SPDX-License-Identifier: MIT */
#include "shm/monitor/mail/rows.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include <slotshare/stat.h>

#include "base/macros.h"
#include "conf/base/sender.h"
#include "shm/monitor/mail/reports.h"
#include "shm/util/json_fields.h"
#include "shm/util/report_file.h"
#include "shm/util/text.h"

enum {
    MINUTE_MS = 60000,
    STUCK_S = 45,  /* with the pause until mail is seen again, this is about a minute */
    RATES_MAX = 4, /* of one row */
    MINOR_MAX = 5  /* rows, for the estimate of mail that shares their rate limits */
};

/* A holder cannot always tell senders apart, so they share a row. */
static void write_row_name(const char *counter, char out[SLOTSHARE_COUNTER_MAX + 1]) {
    mail_row_name(counter_is_of_sender(counter) ? MAIL_ROW_OF_SENDERS : counter, out);
}

static void set_number(json_t *row, const char *key, int64_t number) {
    (void)json_object_set_new(row, key, json_integer(number));
}

static void add_to_number_field(json_t *row, const char *key, int64_t more) {
    set_number(row, key, field_number(row, key) + more);
}

static void raise_field_to_at_least(json_t *row, const char *key, int64_t least) {
    if (least > field_number(row, key)) {
        set_number(row, key, least);
    }
}

static void add_queue_statistics_to_row(json_t *row, const struct mail_figures *mail) {
    const int64_t known_idle_s = field_number(row, "idle_s");
    add_to_number_field(row, "queued", mail->queued);
    add_to_number_field(row, "recipients", mail->recipients);
    add_to_number_field(row, "elsewhere", MIN(mail->repeated, mail->queued));
    add_to_number_field(row, "sent", mail->sent);
    add_to_number_field(row, "pace", mail->pace);
    raise_field_to_at_least(row, "oldest_s", mail->oldest_s);
    raise_field_to_at_least(row, "stuck_s", mail->stuck_s);
    if (mail->idle_s != 0 && (known_idle_s == 0 || mail->idle_s < known_idle_s)) {
        set_number(row, "idle_s", mail->idle_s);
    }

    struct mail_outcomes outcomes = mail_outcomes_read(row);
    mail_outcomes_add(&outcomes, &mail->outcomes);
    mail_outcomes_write(row, &outcomes);
}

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

bool limits_explain_wait(const struct limits_view *limits) {
    for (unsigned i = 0; i < limits->count; i++) {
        if (bound_explains_wait(&limits->bound[i])) {
            return true;
        }
    }
    return false;
}

int64_t mail_stuck_s(int64_t oldest_s, int64_t explained_at, int64_t seen_at, int64_t now_ms) {
    const bool is_stuck = (seen_at - explained_at) / 1000 >= STUCK_S && oldest_s >= STUCK_S;
    return is_stuck ? (now_ms - explained_at) / 1000 : 0;
}

static bool is_per_node(const struct bound *bound) {
    return (bound->flags & SLOTSHARE_DETAIL_PER_NODE) != 0;
}

static int slots_in_use_of_limit(const struct bound *bound) {
    const bool is_local = is_per_node(bound) || bound->in_use > bound->cluster_in_use;
    return is_local ? bound->in_use : bound->cluster_in_use;
}

static void set_connection_usage_in_row(json_t *row, const struct bound *bound) {
    if (!is_per_node(bound) || json_object_get(row, "connections") == NULL) {
        (void)json_object_set_new(row, "connections",
                                  json_pack("{s:i, s:i, s:b}", "used", slots_in_use_of_limit(bound),
                                            "limit", bound->limit, "per_node", is_per_node(bound)));
    }
}

/* @return false: the row has no room for it */
static bool add_rate_limit_to_row(json_t *row, const struct bound *bound, const char *counter) {
    char name[SLOTSHARE_COUNTER_MAX + 1];
    json_t *rates = json_object_get(row, "rates");
    size_t i;
    json_t *rate;
    json_array_foreach(rates, i, rate) {
        if (field_equals(rate, "counter", counter) || i + 1 == RATES_MAX) {
            return field_equals(rate, "counter", counter);
        }
    }
    mail_row_name(counter, name);
    const int64_t retry_s = bound->admits || bound->retry_ms < 0 ? 0 : bound->retry_ms / 1000 + 1;
    (void)json_array_append_new(
        rates,
        json_pack("{s:o, s:o, s:b, s:b, s:i, s:i, s:I, s:I}", "counter",
                  text_to_json_string(counter), "of", text_to_json_string(name), "recipients",
                  bound->unit == SLOTSHARE_UNIT_RECIPIENTS, "per_node", is_per_node(bound), "used",
                  slots_in_use_of_limit(bound), "limit", bound->limit, "window_s",
                  (json_int_t)(bound->window_ms / 1000), "retry_s", (json_int_t)retry_s));
    return true;
}

/* Add what one limit of a class means for a row of that class.
 * @return it closes that row. A stopped sender does not close the row of a receiver */
static bool add_limit_state_to_row(json_t *row, const struct mail_class_view *class,
                                   const struct bound *bound) {
    const struct slotshare_limit *limit = &class->why.counter[bound->index];
    char name[SLOTSHARE_COUNTER_MAX + 1];
    mail_row_name(limit->counter, name);
    const bool is_own = field_equals(row, "name", name);
    if (bound->is_closed && (is_own || !bound_is_by_sender(bound))) {
        raise_field_to_at_least(row, "opens_at",
                                get_limit_details(class->handle, limit, class->binding).until);
        return true;
    }
    bool is_open_ended = bound->is_closed || (bound->unit == SLOTSHARE_UNIT_CONNECTIONS &&
                                              bound->window_ms > MINUTE_MS);
    /* Only a full sender has a row, which says how much of the mail is its own. */
    const bool is_of_sender = counter_is_of_sender(limit->counter);
    if (!is_open_ended && bound_counts_messages(bound) &&
        (!is_of_sender || bound_explains_wait(bound))) {
        is_open_ended = !add_rate_limit_to_row(row, bound, limit->counter) && is_of_sender;
    }
    if (is_open_ended) {
        (void)json_object_set_new(row, "open_ended", json_true());
    }
    return false;
}

static json_t *find_or_add_row(json_t *rows, const char *name) {
    if (json_object_get(rows, name) == NULL) {
        (void)json_object_set_new_nocheck(rows, name,
                                          json_pack("{s:o, s:i, s:[]}", "name",
                                                    text_to_json_string(name), "rank",
                                                    MAIL_RANK_NONE, "rates"));
    }
    return json_object_get(rows, name);
}

/* The lowest is the tightest. Connections in use do not matter, so that rows stay from one report
 * to the next, and hosts agree on them. */
static int64_t looseness(const struct bound *bound) {
    enum { CLOSED, USED_UP, CONNECTIONS, OTHER, PACE };
    const int64_t limit = bound->limit;
    int64_t kind = OTHER;
    if (bound->is_closed) {
        kind = CLOSED;
    } else if (bound_is_pace(bound)) {
        kind = PACE;
    } else if (bound->unit == SLOTSHARE_UNIT_OPEN_CONNECTIONS) {
        kind = CONNECTIONS;
    } else if (!bound->admits || INT64_C(10) * slots_in_use_of_limit(bound) >= 9 * limit) {
        kind = USED_UP;
    }
    return kind * INT32_MAX + limit;
}

static const struct bound *find_tightest(const struct limits_view *limits, bool by_sender) {
    const struct bound *tightest = NULL;
    for (unsigned i = 0; i < limits->count; i++) {
        const struct bound *bound = &limits->bound[i];
        if (bound->limit >= 0 && bound_is_by_sender(bound) == by_sender &&
            (tightest == NULL || looseness(bound) < looseness(tightest))) {
            tightest = bound;
        }
    }
    return tightest;
}

/* A full limit of the sender holds mail before that of the receiver. @return NULL: it has none */
static const struct bound *find_holding(const struct limits_view *limits) {
    const struct bound *full = NULL;
    for (unsigned i = 0; i < limits->count; i++) {
        const struct bound *bound = &limits->bound[i];
        if (bound->limit >= 0 && bound_is_by_sender(bound) && bound_explains_wait(bound) &&
            (full == NULL || bound->is_closed)) {
            full = bound;
        }
    }
    if (full != NULL) {
        return full;
    }

    const struct bound *of_receiver = find_tightest(limits, false);
    return of_receiver != NULL ? of_receiver : find_tightest(limits, true);
}

uint64_t limits_holding_id(const struct limits_view *limits) {
    const struct bound *holding = find_holding(limits);
    return holding != NULL ? holding->id : 0;
}

static const char *counter_of(const struct mail_class_view *class, const struct bound *bound) {
    return class->why.counter[bound->index].counter;
}

static json_t *row_of(json_t *rows, const struct mail_class_view *class,
                      const struct bound *bound) {
    char name[SLOTSHARE_COUNTER_MAX + 1];
    if (bound == NULL || bound->limit < 0) {
        return NULL;
    }
    write_row_name(counter_of(class, bound), name);
    return find_or_add_row(rows, name);
}

static void promote_row(json_t *row, bool holds_mail) {
    if (field_number(row, "rank") != MAIL_RANK_HOLDS) {
        set_number(row, "rank", holds_mail ? MAIL_RANK_HOLDS : MAIL_RANK_SENDS);
    }
}

static void add_held_mail(json_t *row, const struct mail_class_view *class) {
    const struct mail_figures *mail = &class->mail;
    bool is_closed = false;
    for (unsigned i = 0; i < class->limits.count && mail->queued > 0; i++) {
        const struct bound *bound = &class->limits.bound[i];
        is_closed |=
            bound->limit >= 0 ? add_limit_state_to_row(row, class, bound) : bound->is_closed;
    }

    add_queue_statistics_to_row(row, mail);
    add_to_number_field(row, "closed", is_closed ? MAX(0, mail->queued - mail->repeated) : 0);
    promote_row(row, mail->queued > 0);
}

/* Mail that its sender's limit holds is in nobody's way. Other mail still needs this limit. */
static void add_mail_held_elsewhere(json_t *row, const struct mail_class_view *class,
                                    bool is_of_receiver) {
    const struct bound *holding = find_holding(&class->limits);
    struct mail_figures mail = class->mail;
    if (bound_is_by_sender(holding)) {
        mail.queued = counter_is_of_sender(counter_of(class, holding)) ? mail.guessed : 0;
        mail.recipients = mail.queued;
    }
    mail.repeated = is_of_receiver ? 0 : mail.queued;
    mail.oldest_s = 0;

    add_queue_statistics_to_row(row, &mail);
    if (is_of_receiver) {
        promote_row(row, mail.queued > 0);
    }
    if (is_of_receiver && class->mail.queued > mail.queued) {
        add_to_number_field(row, "held_by_senders", class->mail.queued - mail.queued);
    }
}

void mail_rows_add_mail_class(json_t *rows, const struct mail_class_view *class) {
    const struct limits_view *limits = &class->limits;
    const json_t *holding = row_of(rows, class, find_holding(limits));
    const json_t *of_receiver = row_of(rows, class, find_tightest(limits, false));
    json_t *own[SLOTSHARE_LIMITS_MAX];

    for (unsigned i = 0; i < limits->count; i++) {
        const struct bound *bound = &limits->bound[i];
        const bool is_of_senders = counter_is_of_sender(counter_of(class, bound));
        own[i] = row_of(rows, class, bound);
        if (own[i] == NULL) {
            continue;
        }
        if (bound->unit == SLOTSHARE_UNIT_OPEN_CONNECTIONS && !is_of_senders) {
            set_connection_usage_in_row(own[i], bound);
        }

        unsigned first = 0;
        while (own[first] != own[i]) {
            first++;
        }
        if (first < i) {
            continue;
        }
        if (own[i] == holding || is_of_senders) {
            add_held_mail(own[i], class);
        } else {
            add_mail_held_elsewhere(own[i], class, own[i] == of_receiver);
        }
        if (bound_is_by_sender(bound)) {
            promote_row(own[i], false);
        }
    }
}

void mail_rows_add_sender(json_t *rows, const struct mail_class_view *class,
                          const struct mail_figures *own) {
    const struct bound *bound = find_holding(&class->limits);
    struct mail_figures mail = *own;
    if (bound == NULL || !bound_is_by_sender(bound) || !bound_explains_wait(bound)) {
        bound = find_tightest(&class->limits, true);
        mail.queued = mail.recipients = 0;
    }
    if (bound == NULL || !counter_is_of_sender(counter_of(class, bound)) ||
        mail.queued + mail.retrying == 0) {
        return;
    }

    char name[SLOTSHARE_COUNTER_MAX + 1];
    mail_row_name(counter_of(class, bound), name);
    json_t *row = find_or_add_row(rows, name);
    set_number(row, "rank", MAIL_RANK_HOLDS);
    add_queue_statistics_to_row(row, &mail);
    add_to_number_field(row, "retrying", mail.retrying);
    add_to_number_field(row, "retrying_recipients", mail.retrying_recipients);

    if (add_limit_state_to_row(row, class, bound)) {
        add_to_number_field(row, "closed", mail.queued);
    } else if (bound_counts_messages(bound)) {
        (void)add_rate_limit_to_row(row, bound, counter_of(class, bound));
    }
}

bool mail_figures_matter(const struct mail_figures *mail) {
    return mail->queued + mail->retrying + mail_outcomes_attempts(mail->outcomes.recent) > 0;
}

static int64_t weight(const json_t *row) {
    const json_t *recent = json_object_get(json_object_get(row, "outcomes"), "recent");
    int64_t attempts = 0;
    for (size_t i = 0; i < MAIL_OUTCOMES; i++) {
        attempts += json_integer_value(json_array_get(recent, i));
    }

    return mail_row_weight(field_number(row, "stuck_s") > 0,
                           field_number(row, "queued") + field_number(row, "retrying"),
                           field_number(row, "sent") * MAIL_RECENT_MINUTES + attempts);
}

/* Append the first rows of one kind. @return whether others of it have queued mail */
static bool append_first_rows(json_t *limits, json_t *rows, bool are_minor, size_t most) {
    const size_t first = json_array_size(limits);
    bool left_out = false;
    const char *name;
    json_t *row;
    json_object_foreach(rows, name, row) {
        size_t at = json_array_size(limits);
        if (mail_row_is_minor(field_number(row, "rank"), field_number(row, "queued")) !=
            are_minor) {
            continue;
        }
        if (field_number(row, "idle_s") > 0 && field_number(row, "idle_s") < STUCK_S) {
            /* Only a part of its mail is held back, which another row shows. */
            set_number(row, "stuck_s", 0);
        }
        while (at > first && weight(row) > weight(json_array_get(limits, at - 1))) {
            at--;
        }
        (void)json_array_insert(limits, at, row);
        left_out |= field_number(json_array_get(limits, first + most), "queued") > 0;
        (void)json_array_remove(limits, first + most);
    }
    return left_out;
}

struct mail_figures mail_figures_of_meter(const struct sent_meter *meter, int64_t now_ms) {
    enum { LEAST_MS = 5000 };
    const int64_t span_ms = now_ms - meter->sending_since;
    struct mail_figures mail = {.outcomes = sent_meter_read(meter, now_ms)};
    mail.idle_s = meter->sent_at != 0 ? (now_ms - meter->sent_at) / 1000 + 1 : 0;
    mail.sent = mail.outcomes.minute[MAIL_ACCEPTED];
    if (span_ms >= LEAST_MS) { /* a few seconds of sending are too few for a forecast */
        mail.pace = span_ms < MINUTE_MS ? mail.sent * MINUTE_MS / span_ms : mail.sent;
    }
    return mail;
}

/* ---- the report ---- */

json_t *mail_report_create(const char *server, json_t *warnings, bool is_listed) {
    const struct mail_outcomes outcomes = sent_meter_read_all();
    json_t *report = json_pack("{s:i, s:s, s:I, s:o, s:b, s:[]}", "format", MAIL_REPORT_FORMAT,
                               "server", server, "time", (json_int_t)time(NULL), "warnings",
                               warnings, "listed", is_listed, "limits");
    mail_outcomes_write(report, &outcomes);
    return report;
}

void mail_report_add_rows(json_t *report, json_t *rows) {
    json_t *limits = json_object_get(report, "limits");
    if (append_first_rows(limits, rows, false, MAIL_REPORT_LIMITS)) {
        (void)json_object_set_new(report, "left_out", json_true());
    }
    (void)append_first_rows(limits, rows, true, MINOR_MAX);
    json_decref(rows);
}

/* Use the first name that is free, because holders can share a segment. @return -1: none is */
static int open_report(slotshare *handle) {
    struct slotshare_segment_stat stat;
    int fd = -1;
    if (slotshare_stat_segment(handle, &stat) != SLOTSHARE_OK) {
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

void mail_report_publish(slotshare *handle, json_t *report) {
    static int file = -1;
    char *text = json_dumps(report, JSON_COMPACT);
    if (file < 0 && text != NULL && handle != NULL) {
        file = open_report(handle);
    }
    if (file >= 0 && (text == NULL || !report_write(file, text, strlen(text)))) {
        (void)close(file); /* an old text would say that the holder hangs */
        file = -1;
    }
    free(text);
    json_decref(report);
}
