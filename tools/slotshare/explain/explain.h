/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The facts that slotshare explain collects about a connection or a counter (struct findings), and
 * the functions that print them as a summary, as text or as JSON.
 *
 * The *answer* is the summary that says whether mail flows. It consists of *clauses*, which the
 * explain_write_*() functions append to a memory stream, `line`. Three control characters give it a
 * structure, so that it can be printed both as short lines and as one sentence:
 *
 *     "\n"   begins a clause
 *     CAUSE  separates a verdict, such as "mail WAITS", from its cause
 *     "\t"   precedes a command that the operator can paste
 *
 * The *decisive* limit is the one that the library names as its reason to admit or refuse the mail,
 * unless the usage of the cluster shows another (refusals.h). A *row* is an entry of the table of
 * mail (shm/monitor/mail/table.h), which has each limit's queue.
 */

#include "conf/base/name.h"
#include "shm/monitor/health/list.h"
#include "shm/monitor/snapshot.h"
#include "shm/monitor/verdict.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/explain/target.h"
#include "tools/slotshare/host/bridge_client.h"

/** Stands between a verdict and its cause: a new line on a terminal, and otherwise a colon. */
#define CAUSE "\v"

/** A retry_ms of at least this means that the time is unknown, as when limits or shares must change
 * first. */
#define RETRY_MS_UNKNOWN (INT64_MAX / 2)

/** A limit for senders that may delay the mail to a receiver. */
struct held_sender {
    const json_t *row; /**< in the table of mail; NULL: there is no such limit */
    bool is_full;      /**< otherwise, it is only known to have queued mail */
};

struct findings {
    const struct bridge_client *client;     /* says which segment to read */
    struct target target;                   /* what the operand has been resolved to */
    struct slotshare_connection connection; /* the names of the connection to explain */
    unsigned recipients;                    /* the recipients of the message */
    struct conf *conf;                      /* the file; NULL: not known */
    struct slotshare_explanation why; /* the limits that apply, and whether they admit the mail */
    struct slotshare_detail detail[SLOTSHARE_LIMITS_MAX]; /* the details of each counter in `why` */
    /* The line in the file of each step; 0: none, or not read from a file. */
    unsigned step_line[SLOTSHARE_STEPS];
    /* The steps of finding the connection's limits; unused when a counter is explained. */
    struct slotshare_step step[SLOTSHARE_STEPS];
    bool brief; /* word the answer for a terminal without --verbose */

    /* The file that --config names; NULL: the limits are read from a segment. For a file, the
     * `share` of a limit is what this node has before any node has requested a slot. */
    const char *file;

    /* The remaining fields are set only for a segment. */
    struct snapshot snapshot; /* of the decisive counter alone */
    json_t *changes;          /* the overrides and paces, from changes_list() */
    json_t *status;           /* the bridge's status; NULL: it does not answer */
    bool is_bridge_silent;    /* it has left a request unanswered */
    struct limit_verdict verdict[SLOTSHARE_LIMITS_MAX]; /* on each counter in `why` */
    enum limit_state state;                             /* the tightest of these */
    /* The parts of each quota in `why`; read them with explain_quota_breakdown_of(). */
    json_t *quota[SLOTSHARE_LIMITS_MAX];
    const json_t *queue; /* the row of the longest queue under `why`, on all hosts; NULL: none */
    struct mail_figures local_mail; /* this host's mail, added up over the limits of `why` */
    struct held_sender held_sender;
    struct problem_list problems; /* those of `status` that concern this mail (concern.h) */
    const json_t *failing;        /* this mail's row with the most failures; NULL: none */
    bool is_behind_relay;         /* target.relay takes the mail of the explained counter past it */
    bool failing_is_shared;       /* that row also has other mail */
    char bridge_error[1024];      /* error of the request to the bridge; "": none */
};

/** Return whether the question is about a counter, and not about a connection. */
static inline bool explain_asks_about_counter(const struct findings *facts) {
    return facts->target.counter[0] != '\0';
}

/** Return the mail server that alone reports mail on this host, if its relays hide the recipients'
 * domains from the limits, and it can be asked for them. NULL: there is none */
static inline const char *explain_server_that_hides_domains(const struct findings *facts) {
    const struct mail_reports *reports = &facts->snapshot.reports;
    const bool has_one = reports->count == 1 && routes_hide_domains(reports->report[0]->server);
    return has_one ? reports->report[0]->server : NULL;
}

/** Return whether a limit counts events within a window of time, and not open connections. */
static inline bool explain_is_rate_limit(const struct slotshare_limit *limit) {
    return limit->seconds != 0;
}

/** Return the limit that the reason is about. */
static inline const struct slotshare_limit *explain_decisive_limit(const struct findings *facts) {
    return &facts->why.counter[facts->why.decisive];
}

/** Return the facts about a limit of facts->why. */
static inline const struct slotshare_detail *
explain_details_of_limit(const struct findings *facts, const struct slotshare_limit *limit) {
    return &facts->detail[limit - facts->why.counter];
}

/** Return why a limit of facts->why refuses the mail. */
static inline enum slotshare_refusal explain_refusal_of(const struct findings *facts,
                                                        const struct slotshare_limit *limit) {
    return facts->verdict[limit - facts->why.counter].refusal;
}

/** Return what of a rate limit was sent, is assumed, and is set aside; NULL: no bridge has said. */
static inline json_t *explain_quota_breakdown_of(const struct findings *facts,
                                                 const struct slotshare_limit *limit) {
    return facts->quota[limit - facts->why.counter];
}

/** Return whether the limit is of this node alone. It has no shares. */
static inline bool limit_is_per_node(const struct slotshare_limit *limit) {
    return conf_is_per_node(name_find_limit_option(limit->option));
}

/** Return the limit whose scope wins; NULL: there is none. All others are of a [limit], or of
 * another option. */
const struct slotshare_limit *explain_limit_of_winning_scope(const struct findings *facts);

/** Return the next override of the limit, that of its counter first; NULL: there are no more.
 * @param cursor  0 at first */
const json_t *explain_next_override_of_limit(const struct findings *facts,
                                             const struct slotshare_limit *limit, size_t *cursor);

/** Find a limit for senders that counts mail to this receiver, and is full or has queued mail.
 * There is none if the connection has a sender already. */
struct held_sender explain_find_sender_at_limit(const struct findings *facts, slotshare *handle);

/** The sender in an identity is a login, unless it has a prefix. Replace it by the envelope
 * sender or the local user of the same name if there is stronger evidence that this one is in
 * use, and then print a note on stderr.
 * @param text        the option --sender
 * @param is_operand  it has come without that option, so the operator can have meant a recipient */
void explain_choose_sender(const struct bridge_client *client, const char *text, bool is_operand,
                           char identity[SLOTSHARE_BINDING_MAX + 1]);

/** Return whether the operand is a sender that is known, and no section, binding or receiver. */
bool explain_operand_is_sender(const struct bridge_client *client, const struct snapshot *snapshot,
                               const struct typed_name *typed);

/** Return this host's mail in the row of a counter, added up over all source addresses. */
struct mail_figures explain_mail_of_this_host(const struct findings *facts, const char *counter);

/** Write a clause about a limit that has the receiver's name in the wrong place, if there is one.
 */
void explain_write_near_miss(FILE *line, const struct findings *facts);

/** Write a clause about facts->held_sender, if there is one. */
void explain_write_sender_at_limit(FILE *line, const struct findings *facts);

/** Add a clause if the last refusal is about the rate of a sender's domain, and slows no mail. */
void explain_write_ignored_domain_rate(FILE *line, const struct findings *facts);

/** Return the line that answers whether mail flows. free() it. NULL: out of memory */
char *explain_summary_line(const struct findings *facts);

/** Return the answer as clauses, with their control characters. free() it. NULL: no memory */
char *explain_summary_for_terminal(const struct findings *facts);

/** Convert clauses to one sentence. free() it. NULL: out of memory */
char *explain_join_clauses(const char *clauses);

/** Print the answer: in short lines on a terminal, and otherwise as one line. */
void explain_show_answer(const struct findings *facts);

/** Print the answer, and for a file its limits. */
void explain_show_brief(const struct findings *facts);

/** Print the full explanation as text. */
void explain_show(const struct findings *facts);

/** Convert the explanation to JSON. @return a new object; NULL: out of memory */
json_t *explain_json(const struct findings *facts);
