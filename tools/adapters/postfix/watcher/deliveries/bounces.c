/* SPDX-License-Identifier: MIT */
/* Count each recipient that bounces in the limits of its sender, and in no others. A rejected
 * recipient harms the host's reputation, and its bounce takes the text to an address that the
 * sender has chosen. If those limits have no room, Postfix defers the recipient instead.
 *
 * A recipient counts once, so its bounce leaves out what its session has counted (rates.c):
 *
 *   it bounces                                     for example          it counts in
 *   without a transaction, or at a content filter  an unknown domain    all windows
 *   within a transaction, before the content       a 550 to RCPT        quotas
 *   after the content                              a 554 to that        nothing
 *
 * In the second case, the job (one delivery, job.h) has a reservation for it. In the first, it has
 * none, and must leave those of other jobs alone. */
#include "tools/adapters/postfix/watcher/deliveries/bounces.h"

#include "include/private/check.h"
#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/base/segment.h"
#include "tools/adapters/postfix/watcher/deliveries/job_deferral.h"
#include "tools/adapters/postfix/watcher/deliveries/rates.h"

/* Outside a transaction, a deferral costs little, so a bounce waits only about as long as the
 * bridge needs to bring a share. */
enum { BOUNCE_WAIT_MS = 2000 };

/* Have the sender's limits for messages counted this one already? */
static bool sender_has_message(const struct job *job) {
    return job->has_bounced || job->result.progress == PROGRESS_ACCEPTED;
}

/* Does this limit count the job's next bounce? */
static bool limit_counts_bounce(const struct job *job, const struct bound *bound) {
    if (!bound_counts_messages(bound)) {
        return false;
    }
    if (bound->unit == SLOTSHARE_UNIT_MESSAGES && sender_has_message(job)) {
        return false;
    }
    return bound_counts_accepted(bound) || !job_has_begun_transaction(job);
}

/* Will a limit of the sender have no room for the bounce in this time? */
static bool is_futile_to_wait(const struct job *job, const struct route *route, int64_t left_ms) {
    for (unsigned i = 0; i < route->limits.count; i++) {
        struct bound bound = route->limits.bound[i];
        if (!bound_is_by_sender(&bound) || bound_is_pace(&bound)) {
            continue;
        }
        if (bound.is_closed) {
            return true;
        }
        if (!limit_counts_bounce(job, &bound)) {
            continue;
        }

        if (!booking_is_reserved(&job->booking)) {
            booking_add_to_view(&bound, /* recipients = */ 1);
        }
        if (bound.reserved > 0 || bound_is_futile_to_wait_for(&bound, left_ms)) {
            return true;
        }
    }
    return false;
}

/* A refusal shows the demand to the bridge. @return the result of the library */
static int count_bounce(const struct job *job, const struct route *route) {
    const struct slotshare_connection names = route_connection_names(route);
    unsigned what = SLOTSHARE_COUNT_FOR_SENDER;

    if (job_has_begun_transaction(job)) {
        what |= SLOTSHARE_COUNT_ACCEPTED;
    }
    if (sender_has_message(job)) {
        what |= COUNT_SENDER_HAS_MESSAGE;
    }
    return segment_note_result(
        slotshare_private_count(segment.handle, &names, /* recipients = */ 1, what));
}

void bounces_try_to_admit(struct job *job) {
    const bool is_in_transaction = job_has_begun_transaction(job);
    if (job_sender(job)[0] == '\0' || (is_in_transaction && !job->owes_quota)) {
        job_send_verdict(job, VERDICT_GO, "");
        return;
    }
    if (now < job->next_try) {
        return;
    }
    job->next_try = now + DEMAND_EVERY_MS;

    struct route route;
    route_init_and_read_limits(&route, job->service, job_sender(job), job->request.domain,
                               job->request.host[0].name, /* recipients = */ 1);

    const int64_t wait_ms = is_in_transaction ? SESSION_WAIT_MS : BOUNCE_WAIT_MS;
    const int64_t left_ms = job->asked_at + wait_ms - now;
    if (left_ms < 0 || is_futile_to_wait(job, &route, left_ms)) {
        job_refuse_bounce(job, &route);
    } else if (count_bounce(job, &route) == SLOTSHARE_OK) {
        job->has_bounced = true;
        job_send_verdict(job, VERDICT_GO, "");
    }
}
