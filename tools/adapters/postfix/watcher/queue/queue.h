/* SPDX-License-Identifier: MIT */
#pragma once
/** The mail in Postfix's queue: when it expires, and when the watcher retries it. */
#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

#include "tools/adapters/postfix/watcher/base/request.h"
#include "tools/adapters/postfix/watcher/base/route.h"

/* ---- next hops that refuse sessions (next_hops.c) ---- */

/** Identify a next hop as Postfix's queue manager does: by its service and its domain or relay. */
uint64_t next_hop_id(const char *service, const char *domain);

/** Count a failure of a next hop, or reset that count after a success. */
void next_hops_note_outcome(uint64_t id, enum outcome outcome);

/** Would Postfix have suspended it, if the watcher had retried no mail? */
bool next_hops_is_paused(uint64_t id);

/* ---- the lifetimes of mail (lifetimes.c) ---- */

/** Find a child of master(8) by the name of its program.
 * @param names  ends with NULL
 * @return its pid; 0: none runs, or /proc hides it */
pid_t postfix_find_daemon(pid_t master, const char *const *names);

/** Notice when the queue manager among the children of this process has been replaced.
 * @return true, once: the one that was known has ended */
bool lifetimes_detect_qmgr_restart(pid_t master);

/** Return the lifetime in main.cf, or that of the running queue manager if it is shorter. */
int64_t lifetimes_of_mail_s(void);
int64_t lifetimes_of_bounces_s(void);

/* ---- mail that a deferral would bounce (expiry.c) ---- */

/** Note each message of a listing of the queue, and then its end, which warns of mail that a limit
 * has held back for most of its lifetime. */
void expiry_note_message(const struct listed_message *message);
void expiry_end_listing(void);

/** Had the present master(8) started by then? time_s: seconds since 1970 */
bool postfix_was_running_at(int64_t time_s);

/** May this be the last attempt for a message? The last two are as in struct job. */
bool expiry_is_last_attempt(const char *queue_id, int64_t lives_since, bool is_original);

/** Return the age beyond which a paused sender's mail does not grow. It can be negative. */
int64_t expiry_age_of_paused_mail_s(bool has_null_sender);

/** Warn of so many last attempts that wait for a closed or slow limit, or end that warning.
 * queue_id, born_at: of the oldest message */
void expiry_warn_of_last_attempts(unsigned count, const char *queue_id, int64_t born_at);

/* ---- our own deferrals (backlog.c, backlog_retry.c, listing.c, queue_scan.c) ---- */

enum { CANDIDATES_MAX = 5 }; /* Postfix's default for smtp_mx_address_limit */

/** Start `postqueue -j`, and pass its lines to `handlers` from the event loop.
 * @param on_end  called once, unless this returns false. If the output cannot be watched, that
 *                happens before this returns true */
bool queue_scan_start(const struct listing_handlers *handlers, void (*on_end)(bool succeeded));

/** Note that a delivery to a next hop begins.
 * @return true: the watcher has retried the message for it */
bool backlog_on_delivery_begin(const char *queue_id, const char *service, const char *domain);

/** Note that such a retry has used its limits, or has ended. */
void backlog_on_retry_end(const char *queue_id, const char *service, const char *domain);

/** Note that Postfix may defer more mail with a reason of ours, which only a listing shows. */
void backlog_expect_more_deferrals(void);

/** The other MX hosts that Postfix can choose for a deferred message at its next attempt. */
struct equal_hosts {
    unsigned count;
    char name[CANDIDATES_MAX - 1][NAME_BYTES];
};

/** In place of a queue ID: do not retry this message, only the mail that Postfix suspends with it.
 */
#define ONLY_SUSPENDED_MAIL ""

/** Note that a message is deferred.
 * @param queue_id    or ONLY_SUSPENDED_MAIL
 * @param born_at     as in struct job
 * @param is_aborted  within a session, so Postfix only knows that the connection was lost */
void backlog_add(const char *queue_id, int64_t born_at, const struct route *route,
                 const struct equal_hosts *equal, unsigned recipients, bool is_aborted);

/** Note a message with more recipients than a limit of its route ever admits (oversized.c). */
void oversized_add(const char *queue_id, const struct route *route, unsigned recipients);

/** How near the waiting mail is to keeping other mail out of Postfix's active queue. */
enum pressure {
    PRESSURE_NONE,
    PRESSURE_LATENT, /**< Postfix's next run through its deferred queue could fill it */
    PRESSURE_ACUTE   /**< it is nearly full */
};

/** Return the pressure, or PRESSURE_NONE if the limits depend on senders. Each call also notes that
 * mail waits, so that the queue is listed often enough to keep the result current. */
enum pressure listing_poll_pressure(void);

/** Return the pressure if deferred mail stands in line for a limit of this route, and otherwise
 * PRESSURE_NONE. */
enum pressure backlog_pressure_on_route(const struct route *route);

/** Must new mail leave a limit of this route to a large message in the deferred queue? */
bool backlog_saves_capacity_of(const struct route *route);

/** A *hold* records why the watcher has made a message wait. Only the code that does so knows the
 * message's size and the reservations, so the report shows its record. No record keeps
 * mail waiting: each decision takes a new snapshot. */
struct hold {
    int64_t at;     /**< when it was recorded; 0: nothing is held */
    uint64_t limit; /**< the id of the limit or pace; 0: none, as at a failing next hop */
    int64_t until;  /**< when that is expected to admit the message */
    unsigned recipients;
    int reserved; /**< as in struct bound */
};

/** Return why the deferred mail with these names waits. */
struct hold backlog_find_hold(const struct route *route);

/** Take that mail out of the line of a limit that a reload has taken from its route. */
void backlog_leave_former_limit(const struct route *route);

/** Does mail with these names, and so of this sender, wait in the deferred queue? */
bool backlog_has_mail_for(const struct route *route);

/** Retry what the limits admit, and list the queue if that is due. @return true: mail is waiting */
bool backlog_tick(void);
