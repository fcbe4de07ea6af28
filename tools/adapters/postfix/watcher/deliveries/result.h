/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Find the one outcome of a delivery, which can try several addresses and get many replies.
 *
 * What got furthest decides: an acceptance, else a reply to the message, else a reply to the
 * session, else a session that broke off, else a failed connection. So an unreachable IPv6 address
 * does not count if IPv4 works. Among replies, the first one counts, because the later ones of a
 * pipeline only follow from it. But after a 4xx, Postfix tries again, so a 4xx replaces a 5xx of
 * the same stage, which is either the session or the message.
 */
#include "shm/monitor/mail/outcomes.h"
#include "tools/adapters/postfix/watcher/base/request.h"
#include "tools/adapters/postfix/watcher/base/route.h"

/** In the order in which one replaces another. */
enum progress {
    PROGRESS_NONE,
    PROGRESS_UNREACHABLE,
    PROGRESS_CONNECTED,
    PROGRESS_SESSION_REJECTED,
    PROGRESS_SESSION_DEFERRED,
    PROGRESS_MAIL_REJECTED,
    PROGRESS_MAIL_DEFERRED,
    PROGRESS_ACCEPTED
};

/** How far a delivery has got. All 0 at its beginning. */
struct job_result {
    enum progress progress;
    struct route route;           /**< the route on which it got so far */
    char reply[MAIL_REPLY_BYTES]; /**< the refusal that it got there; "": none */
};

struct job;

/** Note a step that is no refusal. An acceptance is recorded at once. */
void result_note(struct job *job, const struct route *route, enum progress progress);

/** Note a 4xx or 5xx reply. */
void result_note_refusal(struct job *job, const struct route *route, const char *reply);

/** At the end of a delivery, record its failure, if it has failed. done: the shim's last request */
void result_record_failure(struct job *job, const struct request *done);
