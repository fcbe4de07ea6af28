/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Read the reports in which holders of slots publish their warnings and the mail that waits in
 * their server's queue. Each is a file NAME.report-* beside the segment, which its holder locks and
 * rewrites every few seconds (shm/util/report_file.h). It has one JSON object. Readers ignore
 * unknown fields, and files of another format. Thread-safe.
 *
 *     format      MAIL_REPORT_FORMAT
 *     server      the mail server, such as "Postfix"
 *     time        of writing, in seconds since 1970
 *     warnings    [{"about": a word, "text"}]
 *     listed      whether the queue could be listed
 *     tried_only  whether mail is missing until its server has tried it
 *     untried     messages whose limits are not known, because none like them was tried yet
 *     untried_stuck_s  for how long none of those has left; 0: they are not stuck
 *     left_out    whether further limits have queued mail
 *     outcomes    of all its mail, also that without a limit (outcomes.h); absent: none is known
 *     lifetime_s  after which the server bounces mail that a limit holds; 0: never, or unknown
 *     unreachable_s  for how long no receiver has been reachable
 * (shm/monitor/mail/receiver_health.h) refusing    large receivers that refuse nearly all mail:
 * [{"name", "for_s", "reply"}]. The name "" stands for all receivers together limits      an array,
 * the longest backlog first. Then, likewise, some minor ones, and each sender whose own limit is
 * full; its mail is also in the row MAIL_ROW_OF_SENDERS: name        that of its counters, without
 * the part that names an option rank        an enum mail_rank queued, recipients  what its limit
 * still has to admit elsewhere   the part of `queued` that another row holds, or that repeats a
 * message oldest_s    of the other part held_by_senders  of a receiver: further mail for it, which
 * limits of senders hold retrying, retrying_recipients  of a sender: mail that receivers have
 * deferred sent        messages accepted in the last minute; without `outcomes`, those attempted
 *       outcomes    of the row's mail
 *       pace        messages per minute since sending began, if that was less than a minute ago
 *       idle_s      since the last message was sent; 0: unknown
 *       stuck_s     for how long no limit has explained why nothing is sent; 0: mail is not stuck
 *       closed      the queued messages of which some limit is closed
 *       opens_at    when those open, in seconds since 1970; 0: unknown
 *       open_ended  whether its mail has a limit for which no time can be estimated
 *       connections {"used", "limit", "per_node"}; absent: it does not limit them
 *       rates       the limits for messages and recipients that apply to its mail, also those of
 *                   other names: [{"counter", "of", "recipients", "per_node", "used", "limit",
 *                   "window_s", "retry_s"}]
 *
 * The contents are not trusted, and other nodes' come by gossip.
 */
#include <jansson.h>
#include <stdbool.h>
#include <stdint.h>

#include <slotshare/slotshare.h>

#define MAIL_REPORT_ENDING "report-"
#define MAIL_ROW_OF_SENDERS "senders" /**< one name for the counters of all of them */

enum {
    MAIL_REPORT_FORMAT = 1,
    MAIL_REPORT_LIMITS = 20,  /**< rows of a report or table, and as many for senders */
    MAIL_REPORT_STALE_S = 60, /**< a holder that has not written for so long hangs */
    MAIL_MANY_MESSAGES = 20,  /**< a receiver with fewer is too small for an alarm */
    MAIL_REPORTS_MAX = 16     /**< of one segment */
};

/** Mail is in the row of each of its limits, but people need only the tightest one. */
enum mail_rank {
    MAIL_RANK_HOLDS, /**< the row is the tightest limit of some queued mail */
    MAIL_RANK_SENDS, /**< it is the tightest limit only of mail that has left */
    MAIL_RANK_NONE   /**< all its mail has a tighter limit */
};

/** Return whether a row only repeats what others show. */
static inline bool mail_row_is_minor(int64_t rank, int64_t queued) {
    return rank > (queued > 0 ? MAIL_RANK_HOLDS : MAIL_RANK_SENDS);
}

/** Return a row's place in reports and in the table. The highest comes first: stuck mail, then the
 * longest backlog, then the most mail sent. */
static inline int64_t mail_row_weight(bool is_stuck, int64_t queued, int64_t sent) {
    return (int64_t)is_stuck << 62 | (queued < INT32_MAX ? queued : INT32_MAX) << 31 |
           (sent < INT32_MAX ? sent : INT32_MAX);
}

/** Parse a report. @return a new object; NULL: it is none of this format */
json_t *mail_report_parse(const char *text, size_t size);

/** Read the reports of the holders that run. Those that hang get "silent": true.
 * @param segment  path of the segment
 * @return a new array; NULL: no memory */
json_t *mail_reports_read(const char *segment);

/** Get a number of a report, which sums and products of two cannot overflow. Invalid ones are 0. */
int64_t mail_report_get_number_field(const json_t *object, const char *key);

/** Write the name of the row to which a counter belongs: "limit:google" for
 * "limit:google,messages". */
void mail_row_name(const char *counter, char out[SLOTSHARE_COUNTER_MAX + 1]);

/** Return the row of a report to which a counter belongs; NULL: it has none. */
const json_t *mail_report_find_row(const json_t *report, const char *counter);

/** Return whether the reports have the whole queue of this host, and nothing in it for a counter.
 */
bool mail_reports_show_no_backlog(const json_t *reports, const char *counter);
