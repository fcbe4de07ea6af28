/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Count the mail that waits for each limit, without listing any queue. The service sees each
 * message that it makes wait, again at each of its attempts. So a message of a client that sends
 * message= counts from its first wait until it gets a slot, or until it has not come back for some
 * minutes, because it was deleted. That looks the same as a client that has stopped asking, so
 * `slotshare exim` looks into Exim's queue before it believes backlog_stuck_s().
 *
 * Haraka's plugin counts its waiting mail itself, and repeats the numbers. They are forgotten only
 * while the plugin still reports, so the mail of a Haraka that hangs or has ended stays.
 */
#include "shm/monitor/mail/sent_meter.h"
#include "shm/util/cache.h"
#include "tools/adapters/socket/base/request.h"

enum { BACKLOG_CLASSES = 1024 };

/** Mail with the same limits. */
struct backlog_class {
    struct cached cached; /**< key and time of last use in the cache, in seconds */
    /** The names of one connection that has these limits. */
    char binding[SLOTSHARE_BINDING_MAX + 1], domain[HOST_BYTES], host[HOST_BYTES];
    struct sent_meter meter; /**< the messages sent lately, timed by service_clock() */
    int64_t held_at;    /**< when its mail was last refused, or its limits would have done that */
    int64_t due_since;  /**< for mail_stuck_s(); 0: no report has had it */
    int64_t room_since; /**< for mail_held_in_vain_s() */
    /** Queued messages, their recipients, and the age of the oldest; set by
     * backlog_sum_by_class(). */
    int64_t queued, recipients, oldest_s;
    unsigned next_recipients;                        /**< those with which the oldest was refused */
    int64_t repeated, retrying, retrying_recipients; /**< as in struct mail_figures */
    uint64_t holding_id;                             /**< limits_holding_id() at its last use */
    bool is_certain; /**< its client has counted some of them, so they were not deleted */
};

/** Find or add the class of a request. @return NULL: it has no limits */
struct backlog_class *backlog_class_of_request(struct service *service,
                                               const struct request *request);

/** The message of this request waits for a slot. */
void backlog_note_message_waiting(struct service *service, const struct request *request);

/** A receiver has deferred the message. It then waits for no limit, but can be part of a flood. */
void backlog_note_retry(struct service *service, const struct request *request,
                        const struct backlog_class *class);

/** For a client that asks only for the first of its waiting mail: `waiters` messages now wait under
 * the name of the request's message. Without a domain, they are not tried yet, and `queued` is the
 * time for which the client has tried nothing. */
void backlog_replace(struct service *service, const struct request *request);

/** Has the client behind backlog_replace() stopped reporting? */
bool backlog_client_is_silent(void);

/** The library has just refused Exim's message for its recipients: warn until it gets a slot,
 * or until backlog_end_oversized(). */
void backlog_note_oversized(struct service *service, const struct request *request);
void backlog_end_oversized(const struct request *request);

/** The message has got a slot. */
void backlog_note_slot_granted(struct service *service, const struct request *request);

/** The message is being sent, by a client that will not report the outcome. */
void backlog_note_sent(struct service *service, const struct request *request);

/** Was a message waiting at that time of service_clock(), or since, that still has had no slot? */
bool backlog_has_mail_since(int64_t since_ms);

/** Return mail_stuck_s() for any mail that Exim may have queued. Its class is unknown, so it counts
 * as held while any class is. */
int64_t backlog_stuck_s(const struct service *service);

/** Add up the waiting mail.
 * @param untried  gets the mail without a class
 * @return all BACKLOG_CLASSES entries */
struct backlog_class *backlog_sum_by_class(struct backlog_class *untried);

/** Publish the backlog and the last warning every few seconds (report.c). Call it often. */
void backlog_publish_report_if_due(struct service *service);
