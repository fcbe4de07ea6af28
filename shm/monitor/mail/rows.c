/* SPDX-License-Identifier: MIT */
/*
 * Add up a holder's mail in the rows of its report (rows.h).
 *
 * A *class* is mail with the same limits, and each of those limits is a *bound* (limits.h). A *row*
 * has the mail under one limit, so a class adds to several rows. There are three kinds of bounds:
 *
 *     kind                                      bound_is_by_sender()  counter_is_of_sender()
 *     of the receiver: the sender is ignored    no                    no
 *     lists senders, who share its counter      yes                   no
 *     has a counter for each sender             yes                   yes
 *
 * The last two are bounds *of the sender*. Each of the first two has its own row. Bounds of the
 * last kind share the row MAIL_ROW_OF_SENDERS, and mail_rows_add_sender() adds rows for single
 * senders.
 *
 * To show each message only once, two bounds of a class are singled out:
 *
 * - the tightest bound of the receiver;
 * - the *holding* bound, for which its mail waits. That is the sender's tightest bound if it is
 *   full, and otherwise the receiver's.
 *
 * The rows of these two get a better rank (enum mail_rank), and so does MAIL_ROW_OF_SENDERS. The
 * other rows count the mail as `repeated`. A row that only repeats the mail of others is *minor*.
 * These are the figures that a class adds to each row:
 *
 *     row of                    queued                  repeated    closed  held_by_senders
 *     the holding bound,        all                     its own     if so   no
 *       MAIL_ROW_OF_SENDERS
 *     the receiver's tightest   what no sender holds    none        no      the rest
 *     any other bound           what no sender holds    as queued   no      no
 */
#include "shm/monitor/mail/rows.h"

#include <search.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/macros.h"
#include "base/time_units.h"
#include "conf/base/array.h"
#include "conf/base/sender.h"
#include "shm/monitor/mail/bound_usage.h"

enum {
    /* A report has so many minor rows, for the estimate of mail that shares their rate limits. */
    MINOR_MAX = 5
};

struct mail_rows {
    void *by_name;         /* a tree of tsearch(), which owns the rows */
    struct mail_row **row; /* the same rows as a list, from which the report is made */
    size_t count, capacity;
};

_Static_assert(offsetof(struct mail_row, name) == 0,
               "the tree compares a row as if it were a name");

/* Return whether a limit refuses because it has no room. A quota with room also refuses, until
 * the bridge has written its usage to disk again. */
static bool is_full(const struct bound *bound) {
    return !bound->admits && (bound->flags & SLOTSHARE_DETAIL_NOT_STORED) == 0;
}

/* ---- the limits of a row ---- */

/* A limit of the whole cluster replaces one for each node, but not the other way round. */
static void set_connection_usage_in_row(struct mail_row *row, const struct bound *bound) {
    if (!bound_is_per_node(bound) || !row->connections.are_limited) {
        row->connections = (struct mail_connections){.are_limited = true,
                                                     .is_per_node = bound_is_per_node(bound),
                                                     .used = bound_usage(bound),
                                                     .limit = bound->limit};
    }
}

static const char *counter_of(const struct mail_class_view *class, const struct bound *bound) {
    return class->why.counter[bound->index].counter;
}

/* Add a rate limit to a row, or update it if the row has it already.
 * @return false: the row has no room for another rate, or no memory */
static bool add_rate_limit_to_row(struct mail_row *row, const struct mail_class_view *class,
                                  const struct bound *bound) {
    const char *counter = counter_of(class, bound);
    struct mail_rate *rate = NULL;

    if (row->rates > 0) {
        rate = array_find(row->rate, row->rates, sizeof *rate, counter);
    }
    if (rate == NULL) {
        rate = mail_row_add_rate(row);
    }
    if (rate == NULL) {
        return false;
    }

    (void)snprintf(rate->counter, sizeof rate->counter, "%s", counter);
    mail_row_name(counter, rate->of);
    rate->counts_recipients = bound->unit == SLOTSHARE_UNIT_RECIPIENTS;
    rate->is_per_node = bound_is_per_node(bound);
    rate->used = bound_usage(bound);
    rate->limit = bound->limit;
    rate->window_s = bound->window_ms / 1000;

    /* Of several classes, the one that this limit holds for the longest time decides. */
    if (!bound->admits && bound->retry_ms >= 1000 * rate->retry_s) {
        rate->retry_s = bound->retry_ms / 1000 + 1;
        rate->needs = bound_cost_of_message(bound, class->recipients);
        rate->reserved = bound->reserved;
    }
    return true;
}

/* Return whether a limit is closed, and so closes a row of its class. A closed limit of the sender
 * closes only its own row, and not that of a receiver. */
static bool closes_row(const struct mail_row *row, const struct bound *bound,
                       const char *row_of_limit) {
    const bool is_limit_of_row = strcmp(row->name, row_of_limit) == 0;
    return bound->is_closed && (is_limit_of_row || !bound_is_by_sender(bound));
}

/* A row opens when the last of its closed limits does. */
static void add_opening_time_to_row(struct mail_row *row, const struct mail_class_view *class,
                                    const struct slotshare_limit *limit) {
    const int64_t until = limits_read_details(class->handle, limit, class->binding).until;
    row->opens_at = MAX(row->opens_at, until);
}

/* For a limit that does not close the row, add what is needed to estimate when the row's mail will
 * be gone: the limit's rate. If the limit defeats that estimate, mark the row as open-ended. */
static void add_to_estimate_of_row(struct mail_row *row, const struct mail_class_view *class,
                                   const struct slotshare_limit *limit, const struct bound *bound) {
    const bool is_long_connection_rate =
        bound->unit == SLOTSHARE_UNIT_CONNECTIONS && bound->window_ms > MINUTE_MS;
    bool is_open_ended = bound->is_closed || is_long_connection_rate;

    /* The rate of a single sender is added only if it is full. Only then does that sender have a
     * row which says how much of the queued mail is its own. */
    const bool is_of_one_sender = counter_is_of_sender(limit->counter);
    if (!is_open_ended && bound_counts_messages(bound) && (!is_of_one_sender || is_full(bound))) {
        const bool is_added = add_rate_limit_to_row(row, class, bound);

        /* Without the rate of a full sender, the estimate would ignore a limit that holds mail. */
        is_open_ended = !is_added && is_of_one_sender;
    }
    row->is_open_ended |= is_open_ended;
}

/* Add one limit of a class to a row of that class.
 * @return closes_row(), because the caller must then count the mail as closed */
static bool add_limit_state_to_row(struct mail_row *row, const struct mail_class_view *class,
                                   const struct bound *bound) {
    const struct slotshare_limit *limit = &class->why.counter[bound->index];
    char row_of_limit[SLOTSHARE_COUNTER_MAX + 1];
    mail_row_name(limit->counter, row_of_limit);

    if (closes_row(row, bound, row_of_limit)) {
        add_opening_time_to_row(row, class, limit);
        return true;
    }

    add_to_estimate_of_row(row, class, limit, bound);
    return false;
}

/* ---- the row of a class ---- */

/* Return the row of a counter; NULL: no memory. If there is memory for the row but not for its
 * place in the list, the row is returned and later freed as usual, but the report lacks it. */
static struct mail_row *find_or_add_row(struct mail_rows **rows, const char *counter) {
    char name[SLOTSHARE_COUNTER_MAX + 1];
    mail_row_name(counter, name);

    if (*rows == NULL) {
        *rows = calloc(1, sizeof **rows);
    }
    struct mail_rows *all = *rows;
    if (all == NULL) {
        return NULL;
    }

    struct mail_row **found = tfind(name, &all->by_name, array_compare_names);
    if (found != NULL) {
        return *found;
    }

    struct mail_row *row = calloc(1, sizeof *row);
    if (row == NULL) {
        return NULL;
    }
    memcpy(row->name, name, strlen(name) + 1);
    row->rank = MAIL_RANK_NONE;

    if (tsearch(row, &all->by_name, array_compare_names) == NULL) {
        free(row);
        return NULL;
    }

    struct mail_row **element =
        array_add(&all->row, &all->count, &all->capacity, sizeof(struct mail_row *));
    if (element != NULL) {
        *element = row;
    }
    return row;
}

/* Rank a limit by its state, and then by its number: the lowest is the tightest. A limit that is
 * nearly used counts as full, and a host's share of connections does not matter, so that mail stays
 * in the same row from one report to the next. */
static int64_t looseness(const struct bound *bound) {
    enum {
        CLOSED,
        REFUSES,     /* a rate limit that is full */
        USED_UP,     /* a rate limit that is nearly used, or waits for the bridge to store it */
        ALL_IN_USE,  /* a limit on open connections that is nearly used */
        CONNECTIONS, /* one that is not */
        OTHER,       /* a rate limit with room */
        PACE
    };
    const int64_t limit = bound->limit;
    const bool is_used = bound_is_nearly_used(bound);
    int64_t state = is_used ? USED_UP : OTHER;

    if (bound->is_closed) {
        state = CLOSED;
    } else if (bound_is_pace(bound)) {
        state = PACE;
    } else if (bound->unit == SLOTSHARE_UNIT_OPEN_CONNECTIONS) {
        state = is_used ? ALL_IN_USE : CONNECTIONS;
    } else if (!bound->admits) {
        state = is_full(bound) ? REFUSES : USED_UP;
    }
    return state * INT32_MAX + limit; /* the limit only breaks ties within a state */
}

/* Return the tightest of the sender's limits, or of the receiver's; NULL: there is none. */
static const struct bound *find_tightest(const struct limits_view *limits, bool by_sender) {
    const struct bound *tightest = NULL;
    for (unsigned i = 0; i < limits->count; i++) {
        const struct bound *bound = &limits->bound[i];
        if (bound->limit < 0 || bound_is_by_sender(bound) != by_sender) {
            continue;
        }
        if (tightest == NULL || looseness(bound) < looseness(tightest)) {
            tightest = bound;
        }
    }
    return tightest;
}

/* A full limit of the sender holds mail before that of the receiver. @return NULL: it has none */
static const struct bound *find_holding(const struct limits_view *limits) {
    const struct bound *of_sender = find_tightest(limits, /* by_sender = */ true);
    const struct bound *of_receiver = find_tightest(limits, /* by_sender = */ false);
    if (of_sender == NULL || of_receiver == NULL) {
        return of_sender != NULL ? of_sender : of_receiver;
    }

    /* A drain is not the sender's doing. */
    const bool is_drained = of_sender->refusal == SLOTSHARE_REFUSAL_DRAINED && of_sender->limit > 0;
    return is_full(of_sender) && !is_drained ? of_sender : of_receiver;
}

uint64_t limits_holding_id(const struct limits_view *limits) {
    const struct bound *holding = find_holding(limits);
    return holding != NULL ? holding->id : 0;
}

/* Find or add the row of a limit; NULL: there is no limit, or no memory. A holder cannot always
 * distinguish senders, so they share a row. */
static struct mail_row *row_for_bound(struct mail_rows **rows, const struct mail_class_view *class,
                                      const struct bound *bound) {
    if (bound == NULL || bound->limit < 0) {
        return NULL;
    }
    const char *counter = counter_of(class, bound);
    return find_or_add_row(rows, counter_is_of_sender(counter) ? MAIL_ROW_OF_SENDERS : counter);
}

/* Only the row of a single sender has the mail that receivers have deferred. */
static void add_without_retries(struct mail_row *row, struct mail_figures mail) {
    mail.retrying_recipients = 0;
    mail.retrying = 0;
    mail_figures_add(&row->mail, &mail);
}

/* Raise the rank of a row that is the tightest limit of some class. A rank never falls. */
static void promote_row(struct mail_row *row, bool holds_mail) {
    if (row->rank != MAIL_RANK_HOLDS) {
        row->rank = holds_mail ? MAIL_RANK_HOLDS : MAIL_RANK_SENDS;
    }
}

/* Add a class to the row of the limit that holds its mail. */
static void add_held_mail(struct mail_row *row, const struct mail_class_view *class) {
    const struct mail_figures *mail = &class->mail;
    bool is_closed = false;

    for (unsigned i = 0; i < class->limits.count && mail->queued > 0; i++) {
        const struct bound *bound = &class->limits.bound[i];
        if (bound->limit >= 0) {
            is_closed |= add_limit_state_to_row(row, class, bound);
        } else {
            is_closed |= bound->is_closed;
        }
    }

    add_without_retries(row, *mail);
    if (is_closed) {
        row->mail.closed += MAX(0, mail->queued - mail->repeated);
    }
    promote_row(row, mail->queued > 0);
}

/* The guessed part can be of other senders. If each sender has its own counter, the full one does
 * not hold that part, so it stays. A shared counter holds all of the class. What stays counts as
 * one recipient for each message. */
static void remove_mail_held_by_sender(struct mail_figures *mail,
                                       const struct mail_class_view *class,
                                       const struct bound *holding) {
    mail->queued = counter_is_of_sender(counter_of(class, holding)) ? mail->guessed : 0;
    mail->recipients = mail->queued;
}

/* Add a class to the row of a limit that does not hold its mail. If the sender's limit holds the
 * mail, it does not compete for this limit, and so does not count as queued here.
 * `is_of_receiver` says that this is the tightest limit of the receiver. */
static void add_mail_held_elsewhere(struct mail_row *row, const struct mail_class_view *class,
                                    bool is_of_receiver) {
    const struct bound *holding = find_holding(&class->limits);
    struct mail_figures mail = class->mail;

    if (bound_is_by_sender(holding)) {
        remove_mail_held_by_sender(&mail, class, holding);
    }
    mail.repeated = is_of_receiver ? 0 : mail.queued;
    mail.oldest_s = 0;
    if (mail.queued <= 0) {
        mail.stuck_s = 0;
    }

    add_without_retries(row, mail);
    if (!is_of_receiver) {
        return;
    }

    promote_row(row, mail.queued > 0);
    if (class->mail.queued > mail.queued) {
        row->mail.held_by_senders += class->mail.queued - mail.queued;
    }
}

/* Add a class to the row of one of its bounds. The row that all senders share is treated as if it
 * held the mail. */
static void add_class_to_row(struct mail_row *row, const struct mail_class_view *class,
                             const struct mail_row *holding_row,
                             const struct mail_row *receiver_row, bool is_row_of_senders) {
    if (row == holding_row || is_row_of_senders) {
        add_held_mail(row, class);
    } else {
        add_mail_held_elsewhere(row, class, /* is_of_receiver = */ row == receiver_row);
    }
}

void mail_rows_add_mail_class(struct mail_rows **rows, const struct mail_class_view *class) {
    const struct limits_view *limits = &class->limits;
    const struct mail_row *holding_row = row_for_bound(rows, class, find_holding(limits));
    const struct mail_row *receiver_row =
        row_for_bound(rows, class, find_tightest(limits, /* by_sender = */ false));
    struct mail_row *bound_row[SLOTSHARE_LIMITS_MAX];

    for (unsigned i = 0; i < limits->count; i++) {
        const struct bound *bound = &limits->bound[i];
        const bool is_row_of_senders = counter_is_of_sender(counter_of(class, bound));
        bound_row[i] = row_for_bound(rows, class, bound);
        if (bound_row[i] == NULL) {
            continue;
        }
        if (bound->unit == SLOTSHARE_UNIT_OPEN_CONNECTIONS && !is_row_of_senders) {
            set_connection_usage_in_row(bound_row[i], bound);
        }

        /* Several limits can have the same row, to which the class adds only once. */
        unsigned first_with_row = 0;
        while (bound_row[first_with_row] != bound_row[i]) {
            first_with_row++;
        }
        if (first_with_row < i) {
            continue;
        }

        add_class_to_row(bound_row[i], class, holding_row, receiver_row, is_row_of_senders);

        /* The row of a sender's limit ranks at least as one that sends. */
        if (bound_is_by_sender(bound)) {
            promote_row(bound_row[i], /* holds_mail = */ false);
        }
    }
}

void mail_rows_add_sender(struct mail_rows **rows, const struct mail_class_view *class,
                          const struct mail_figures *own) {
    const struct bound *bound = find_tightest(&class->limits, /* by_sender = */ true);
    struct mail_figures mail = *own;

    /* Queued mail is shown for the sender only if the sender's own limit holds it. */
    if (bound == NULL || !is_full(bound) || bound != find_holding(&class->limits)) {
        mail.recipients = 0;
        mail.queued = 0;
    }

    /* Senders who share a counter get no rows of their own. */
    if (bound == NULL || !counter_is_of_sender(counter_of(class, bound))) {
        return;
    }
    if (mail.queued + mail.retrying == 0) {
        return;
    }

    struct mail_row *row = find_or_add_row(rows, counter_of(class, bound));
    if (row == NULL) {
        return;
    }
    row->rank = MAIL_RANK_HOLDS;
    mail_figures_add(&row->mail, &mail);

    if (add_limit_state_to_row(row, class, bound)) {
        row->mail.closed += mail.queued;
    } else if (bound_counts_messages(bound)) {
        /* The sender is not full if it has this row only for its retried mail, and then its rate is
         * still missing. For a full sender, this call changes nothing. */
        (void)add_rate_limit_to_row(row, class, bound);
    }
}

bool mail_figures_matter(const struct mail_figures *mail) {
    return mail->queued + mail->retrying + mail_outcomes_attempts(mail->outcomes.recent) > 0;
}

struct mail_figures mail_figures_of_meter(const struct sent_meter *meter, int64_t now_ms) {
    enum { MIN_SPAN_MS = 5000 }; /* a few seconds of sending are too few for a forecast */
    const int64_t span_ms = now_ms - meter->sending_since;
    struct mail_figures mail = {.outcomes = sent_meter_read(meter, now_ms)};

    /* Round up, because 0 means unknown. */
    mail.idle_s = meter->sent_at != 0 ? (now_ms - meter->sent_at) / 1000 + 1 : 0;
    mail.sent = mail.outcomes.minute[MAIL_ACCEPTED];
    if (span_ms >= MIN_SPAN_MS) {
        mail.pace = span_ms < MINUTE_MS ? mail.sent * MINUTE_MS / span_ms : mail.sent;
    }
    return mail;
}

/* ---- the report ---- */

struct mail_report *mail_report_create(const char *server) {
    struct mail_report *report = calloc(1, sizeof *report);
    if (report != NULL) {
        (void)snprintf(report->server, sizeof report->server, "%s", server);
        report->outcomes = sent_meter_read_all();
    }
    return report;
}

static int compare_by_weight(const void *one, const void *other) {
    const struct mail_row *a = *(struct mail_row *const *)one;
    const struct mail_row *b = *(struct mail_row *const *)other;

    const int64_t lead = mail_figures_weight(&a->mail) - mail_figures_weight(&b->mail);
    if (lead != 0) {
        return lead > 0 ? -1 : 1;
    }
    return strcmp(a->name, b->name);
}

/* Move the first minor rows, or the first other ones, into the report. */
static void move_first_rows(struct mail_report *report, struct mail_rows *rows, bool are_minor,
                            size_t max_rows) {
    const size_t end = MIN(report->rows + max_rows, ARRAY_SIZE(report->row));

    for (size_t i = 0; i < rows->count; i++) {
        struct mail_row *row = rows->row[i];
        if (mail_row_is_minor(row->rank, row->mail.queued) != are_minor) {
            continue;
        }

        if (report->rows < end) {
            report->row[report->rows++] = *row;
            row->rate = NULL; /* the report owns it now */
        } else if (!are_minor && row->mail.queued > 0) {
            report->left_out = true;
        }
    }
}

static void free_row(void *row) {
    free(((struct mail_row *)row)->rate);
    free(row);
}

void mail_report_add_rows(struct mail_report *report, struct mail_rows *rows) {
    if (rows == NULL) {
        return;
    }

    for (size_t i = 0; i < rows->count; i++) {
        struct mail_figures *mail = &rows->row[i]->mail;
        if (mail->queued == 0) {
            mail->idle_s = 0; /* it would change a quiet report each second */
        }
    }

    array_sort(rows->row, rows->count, sizeof(struct mail_row *), compare_by_weight);
    move_first_rows(report, rows, /* are_minor = */ false, MAIL_REPORT_LIMITS);
    move_first_rows(report, rows, /* are_minor = */ true, MINOR_MAX);

    tdestroy(rows->by_name, free_row);
    free(rows->row);
    free(rows);
}
