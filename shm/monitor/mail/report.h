/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The *report* in which a holder of slots publishes its warnings, the mail that waits in its
 * server's queue, and what receivers did with the mail that it tried.
 *
 *   outcome -> sent_meter.h -> rows.h -----+-> report -> reports.h -> table.h -> screens
 *           -> receiver_health.h ----------+             (files, gossip)
 *           -> sender_tally.h -------------+
 *
 * In files and between bridges, a report is a JSON object, whose keys are in report.c. Readers
 * ignore unknown keys, and take absent or invalid values as 0. The numbers of a decoded report are
 * bounded, so that sums and products of two counts cannot overflow. That does not hold
 * for products of outcomes, each of which can reach 2^36. The texts can have any bytes.
 */
#include <jansson.h>

#include <slotshare/slotshare.h>

#include "shm/monitor/mail/outcomes.h"
#include "shm/monitor/mail/sender_figures.h"

#define MAIL_ROW_OF_SENDERS "senders"            /**< one name for the counters of all of them */
#define MAIL_CONTENT_FILTER "the content filter" /**< its name as a receiver */

enum {
    MAIL_REPORT_FORMAT = 1,
    MAIL_REPORT_LIMITS = 20, /**< rows of a report or table, and as many for senders */
    MAIL_REPORT_ROWS = 64,   /**< room for those, and for minor ones */
    MAIL_REPORT_WARNINGS = 16,
    MAIL_REPORT_FAILING = 16,
    MAIL_REPORT_SENDERS = 128,
    MAIL_ROW_RATES = 4,
};

/** Mail is in the row of each of its limits, but an operator needs only the tightest one. */
enum mail_rank {
    MAIL_RANK_HOLDS, /**< the row is the tightest limit of some queued mail */
    MAIL_RANK_SENDS, /**< it is the tightest limit only of mail that has left */
    MAIL_RANK_NONE   /**< all its mail has a tighter limit */
};

/** The mail of a class, or of a row. */
struct mail_figures {
    int64_t queued, recipients; /**< what the limit still has to admit */
    int64_t repeated; /**< the part of `queued` that another row holds, or that repeats a message */
    int64_t guessed;  /**< of a class: the part of `queued` that can be of other senders */
    int64_t closed;   /**< the part of `queued` of which some limit is closed */
    int64_t oldest_s;
    int64_t held_by_senders; /**< of a receiver: further mail, which limits of senders hold */
    int64_t retrying, retrying_recipients; /**< of a sender: mail that receivers have deferred */
    int64_t sent;    /**< messages accepted in the last minute; without outcomes, those attempted */
    int64_t pace;    /**< messages per minute, also if sending began less than a minute ago */
    int64_t idle_s;  /**< the time since the last message was sent; 0: unknown */
    int64_t stuck_s; /**< for how long its mail has been stuck (rows.h); 0: it is not */
    struct mail_outcomes outcomes;
};

/** A limit for messages or recipients that applies to the mail of a row. */
struct mail_rate {
    char counter[SLOTSHARE_COUNTER_MAX + 1];
    char of[SLOTSHARE_COUNTER_MAX + 1]; /**< the row of that counter */
    bool counts_recipients, is_per_node;
    int64_t used, limit, window_s, retry_s;
    int64_t needs;    /**< what the message that it holds would use; 0: it holds none, or unknown */
    int64_t reserved; /**< as in struct bound; `retry_s` then assumes that this will be used */
};

struct mail_connections {
    bool are_limited, is_per_node;
    int64_t used, limit;
};

/** The mail under one limit. */
struct mail_row {
    char name[SLOTSHARE_COUNTER_MAX + 1]; /**< see mail_row_name() */
    int64_t rank;                         /**< an enum mail_rank */
    struct mail_figures mail;
    int64_t opens_at;   /**< when its closed limits open, in seconds since 1970; 0: unknown */
    bool is_open_ended; /**< its mail has a limit for which no time can be estimated */
    struct mail_connections connections;
    struct mail_rate *rate; /**< owned by the row */
    size_t rates;
};

struct mail_warning {
    char about[SLOTSHARE_COUNTER_MAX + 1], text[1024];
    char sender[SLOTSHARE_SENDER_MAX + 1]; /**< whose queued mail it is about; "": none */
};

/** A receiver that accepts nothing (receiver_health.h). */
struct mail_failing {
    char name[SLOTSHARE_COUNTER_MAX + 1]; /**< a row, host or domain; "": all other domains */
    char reply[MAIL_REPLY_BYTES];         /**< the last one; "": there was none */
    int64_t for_s;
    bool is_unreachable; /**< the last attempt got no connection */
    bool is_relay;
};

struct mail_report {
    char server[64];   /**< the mail server, such as "Postfix" */
    int64_t time;      /**< of writing, rounded down, in seconds since 1970 */
    bool is_silent;    /**< its holder hangs; set by the reader */
    bool is_listed;    /**< the queue could be listed */
    bool is_sent_only; /**< it has no queue to list, but its rows have outcomes */
    bool tried_only;   /**< mail is missing until its server has tried it */
    bool left_out;     /**< further limits have queued mail */
    bool is_judged;    /**< its holder learns outcomes, so `failing` is complete */
    int64_t untried;   /**< messages whose limits are not known, because none like them was tried */
    int64_t untried_stuck_s; /**< for how long none of those has left; 0: they are not stuck */
    int64_t lifetime_s;      /**< after which the server bounces held mail; 0: never, or unknown */
    int64_t unreachable_s;   /**< for how long no receiver has been reachable */
    struct mail_outcomes outcomes; /**< of all its mail, also that without a limit */

    uint64_t text_hash; /**< of the file from which it was read */

    size_t warnings, failings, rows;
    struct mail_warning warning[MAIL_REPORT_WARNINGS];
    struct mail_failing failing[MAIL_REPORT_FAILING];
    /** By mail_figures_weight(). Then, likewise, some minor ones, and each sender whose own limit
     * is full. The mail of those is also in the row MAIL_ROW_OF_SENDERS. */
    struct mail_row row[MAIL_REPORT_ROWS];

    bool tallies_senders; /**< its holder learns what becomes of each sender's recipients */
    bool omits_senders;   /**< more of them have sent mail than `sender` has room for */
    size_t senders;
    struct sender_figures sender[MAIL_REPORT_SENDERS];
};

/** Add counts, and keep the highest age and the shortest known idle time. `repeated` counts at most
 * as much as `queued`. `guessed` belongs to a single class, and is not added. */
void mail_figures_add(struct mail_figures *sum, const struct mail_figures *more);

/** Return a row's place in reports and in the table. The highest comes first: stuck mail, then the
 * longest backlog, then the most mail sent. */
int64_t mail_figures_weight(const struct mail_figures *mail);

/** Return whether a row only repeats what others show. */
static inline bool mail_row_is_minor(int64_t rank, int64_t queued) {
    return rank > (queued > 0 ? MAIL_RANK_HOLDS : MAIL_RANK_SENDS);
}

/** Write the name of the row of a counter: "limit:google" for "limit:google,messages". */
void mail_row_name(const char *counter, char out[SLOTSHARE_COUNTER_MAX + 1]);

/** @return a new rate of the row; NULL: it has no room */
struct mail_rate *mail_row_add_rate(struct mail_row *row);

void mail_report_add_warning(struct mail_report *report, const char *about, const char *text);
void mail_report_add_sender_warning(struct mail_report *report, const char *about,
                                    const char *sender, const char *text);

/** @return the row with this name; NULL: none */
const struct mail_row *mail_report_find_row(const struct mail_report *report, const char *name);

/** @return a new object; NULL: no memory */
json_t *mail_report_encode(const struct mail_report *report);

/** Decode an object that is not trusted. @return NULL: it is none of this format, or no memory */
struct mail_report *mail_report_decode(const json_t *object);

/** @return NULL: no memory. If only the memory for the rates of a row is lacking, the copy is
 *          returned without those rates */
struct mail_report *mail_report_copy(const struct mail_report *report);

void mail_report_free(struct mail_report *report);
