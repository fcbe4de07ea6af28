/* SPDX-License-Identifier: MIT */
#pragma once
/** Build and publish a holder's report of its mail, in the format of shm/monitor/mail/reports.h. A
 * holder sorts its mail into *classes* with the same limits. Each class adds to the row of each.
 *
 * A class is *stuck* if its mail is still there after none of it has left for about a minute, and
 * in that time no limit was in use, used up or closed. The rule knows no causes, so it also finds
 * those that nobody has thought of. */
#include <jansson.h>

#include "shm/monitor/mail/limits.h"
#include "shm/monitor/mail/sent_meter.h"

/** The mail of one class, named as in the report. */
struct mail_figures {
    int64_t queued, recipients, sent, pace, oldest_s, stuck_s, idle_s;
    int64_t repeated; /**< the part of `queued` whose message is counted under its limit already */
    int64_t guessed;  /**< the part of `queued` that can be of other senders */
    int64_t retrying, retrying_recipients;
    struct mail_outcomes outcomes;
};

/** Return figures that have only `sent`, `pace`, `idle_s` and `outcomes`. */
struct mail_figures mail_figures_of_meter(const struct sent_meter *meter, int64_t now_ms);

/** A class, and a snapshot of its limits. */
struct mail_class_view {
    slotshare *handle;
    const char *binding;
    struct mail_figures mail;
    struct slotshare_explanation why;
    struct limits_view limits;
};

/** Add a class to an object that has a row for each name. */
void mail_rows_add_mail_class(json_t *rows, const struct mail_class_view *class);

/** Return the id of the limit in whose row waiting mail is shown; 0: there is none. */
uint64_t limits_holding_id(const struct limits_view *limits);

/** Return whether a class has mail or recent attempts to show. */
bool mail_figures_matter(const struct mail_figures *mail);

/** Is one of these limits a reason for mail to wait? */
bool limits_explain_wait(const struct limits_view *limits);

/** Return for how long mail is stuck; 0: it is not. Times are in ms.
 * @param explained_at  when its class last was empty, sent mail, or had a reason not to
 * @param seen_at       when the mail was last known to wait */
int64_t mail_stuck_s(int64_t oldest_s, int64_t explained_at, int64_t seen_at, int64_t now_ms);

/** Add a row for the sender of a class, if its own limit is full or its mail is retried.
 * @param own  the part of the class that is known to be its mail */
void mail_rows_add_sender(json_t *rows, const struct mail_class_view *class,
                          const struct mail_figures *own);

/** Return a new report without rows. It takes over the array of warnings. */
json_t *mail_report_create(const char *server, json_t *warnings, bool is_listed);

/** Append the rows that matter most, in that order, and release `rows`. */
void mail_report_add_rows(json_t *report, json_t *rows);

/** Replace the one report of this process, and release the object. Not thread-safe.
 * @param handle  of the segment; can be NULL
 * @param report  NULL: withdraw it */
void mail_report_publish(slotshare *handle, json_t *report);
