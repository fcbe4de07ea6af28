/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The census counts the mail that waits in Postfix's queue, and the mail that leaves, for the
 * watcher's report (report.c). No mail waits because of it. As it reads the limits of each listed
 * route, it also notifies the backlog of mail that has left a limit.
 *
 * Mail is counted by *class*: all mail under the same set of limits. A message that the watcher has
 * deferred names its route. One that waits in the active or incoming queue does not, and only
 * Postfix knows where it will go. So it is counted in the class of the last delivery that had the
 * same domains of sender and recipient.
 */
#include <sys/types.h>

#include "shm/monitor/mail/sent_meter.h"
#include "tools/adapters/postfix/watcher/base/route.h"
#include "tools/adapters/postfix/watcher/queue/table.h"

struct tally {
    int64_t messages, recipients;
    int64_t first_arrival; /**< when the oldest message came, in seconds since 1970 */
    int64_t repeated;      /**< messages that another class has under the same holding limit */
};

struct mail_class {
    struct keyed keyed; /**< by the limits of its route when the class was made */
    struct route route; /**< one with this class's limits; if possible, one whose mail is held */
    /** An estimate of its mail: that of the last listing, even a failed one; see `is_draining`. */
    struct tally queued;
    /** Its mail in the present listing, so far. Guessed mail is added only at the end. */
    struct tally being_listed;
    struct tally deferred;   /**< the part of `queued` that names its route, and so its sender */
    struct tally retrying;   /**< mail under a limit for senders that receivers have deferred */
    uint64_t holding_id;     /**< limits_holding_id() at the last report */
    int64_t listed_messages; /**< the number of its messages in the last listing */
    /** The last listing had no more messages than the one before, so `queued` is reduced as mail
     * is sent. */
    bool is_draining;
    struct sent_meter meter;
    int64_t due_since;  /**< for mail_stuck_s(); 0: it has no mail, or that is held */
    int64_t room_since; /**< for mail_held_in_vain_s() */
    int64_t used_at;    /**< when it last had mail */
};

struct census {
    struct table classes;  /**< of struct mail_class */
    struct tally untried;  /**< messages of no known class */
    int64_t untried_since; /**< since when the same message has been the oldest of those */
    int64_t delivery_at;   /**< when Postfix last had a delivery */
    int64_t listed_at;     /**< when the last listing began; 0: it has failed, or there was none */
};
extern struct census census;

/** Return the class of a route; NULL: it has no limits, or there is no memory. */
struct mail_class *census_class_of(const struct route *route);

/** Note that a message has left on this route. */
void census_note_sent(const struct route *route);

/** Note that a receiver has deferred a message. Its sender's quota does not count it, and no
 * listing names its login, so only this shows a flood that is greylisted. */
void census_note_retry(const struct route *route, const char *queue_id);

/** Return the longest pause between two listings that keeps the figures useful.
 * @param took_ms  the time of the last listing */
int64_t census_max_listing_interval_ms(int64_t took_ms);

/** Note each message of a listing, after it each of its deferrals by the watcher, and the end. */
void census_note_message(const struct listed_message *message);
void census_note_deferral(const struct deferral *deferral);
void census_end_listing(bool succeeded, int64_t began_at);

/* ---- report.c ---- */

/** Write the report if that is due. */
void report_update(pid_t master);

/** Withdraw the report, because another watcher takes over. */
void report_close(void);
