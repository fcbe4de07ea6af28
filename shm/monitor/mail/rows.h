/* SPDX-License-Identifier: MIT */
#pragma once
/** Build the rows of a holder's report. A holder sorts its mail into *classes* with the same
 * limits. Each class adds to the row of each of its limits.
 *
 * Mail is *stuck* in two cases. The mail server is at fault if, for about a minute, slotshare has
 * not held the mail and the server has had no delivery at all. slotshare is at fault if it has held
 * a class for five minutes without one attempt, although none of its limits was used up in the
 * cluster. The rules know no causes, so they also find those that nobody has thought of. */
#include "shm/monitor/mail/limits.h"
#include "shm/monitor/mail/reports.h"
#include "shm/monitor/mail/sent_meter.h"

/** Rows by their names; NULL: there are none yet. */
struct mail_rows;

/** Return figures that have only `sent`, `pace`, `idle_s` and `outcomes`. */
struct mail_figures mail_figures_of_meter(const struct sent_meter *meter, int64_t now_ms);

/** A class, and a view of its limits in which the one that holds its mail refuses. */
struct mail_class_view {
    slotshare *handle;
    const char *binding;
    unsigned recipients; /**< of the message that is held */
    struct mail_figures mail;
    struct slotshare_explanation why;
    struct limits_view limits;
};

/** Add the mail of a class to the row of each of its limits. *rows is created if it is NULL. */
void mail_rows_add_mail_class(struct mail_rows **rows, const struct mail_class_view *class);

/** Return the id of the limit in whose row waiting mail is shown; 0: there is none. */
uint64_t limits_holding_id(const struct limits_view *limits);

/** Return whether a class has mail or recent attempts to show. */
bool mail_figures_matter(const struct mail_figures *mail);

/** Return whether a limit would make mail wait. A host gets a share when it asks, so the lack of
 * one that nobody waits for is no such reason. */
bool limits_would_hold_mail(const struct limits_view *limits);

/** Return for how long mail is stuck; 0: it is not. Times are in ms.
 * @param due_since    since when it has been queued, and not held
 * @param delivery_at  when its mail server last had a delivery
 * @param seen_at      when the mail was last known to be queued */
int64_t mail_stuck_s(int64_t due_since, int64_t delivery_at, int64_t seen_at, int64_t now_ms);

/** Return for how long slotshare has held a class in vain; 0: it is not stuck. Call it for each
 * report.
 * @param room_since  the state of this rule for the class; at first 0
 * @param tried_at    the last attempt of the class
 * @param held_at     when slotshare was last known to hold some of its mail; 0: it holds none */
int64_t mail_held_in_vain_s(const struct mail_class_view *class, int64_t *room_since,
                            int64_t tried_at, int64_t held_at, int64_t now_ms);

/** Add a row for the sender of a class, if its own limit is full or its mail is retried.
 * @param own  the part of the class that is known to be its mail */
void mail_rows_add_sender(struct mail_rows **rows, const struct mail_class_view *class,
                          const struct mail_figures *own);

/** Return a report that has only the outcomes of this process; NULL: no memory. */
struct mail_report *mail_report_create(const char *server);

/** Append the rows that matter most, in that order, and free `rows`. */
void mail_report_add_rows(struct mail_report *report, struct mail_rows *rows);
