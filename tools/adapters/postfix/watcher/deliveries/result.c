/* SPDX-License-Identifier: MIT */
/* Work out the one outcome of each delivery (a *job*, job.h), by the order in result.h. The
 * outcome goes to the census, which counts mail for `slotshare status` (queue/census.h), and to
 * the record of the receiver's health.
 *
 * An acceptance is recorded at once, because nothing can replace it. A failure is recorded when
 * the delivery ends. */
#include "tools/adapters/postfix/watcher/deliveries/result.h"

#include <stdio.h>
#include <string.h>
#include <time.h>

#include "base/time_units.h"
#include "shm/monitor/mail/receiver_health.h"
#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/base/segment.h"
#include "tools/adapters/postfix/watcher/base/settings.h"
#include "tools/adapters/postfix/watcher/deliveries/job.h"
#include "tools/adapters/postfix/watcher/queue/census.h"

static void note_health(const struct job *job, enum mail_outcome outcome) {
    const struct route *route = &job->result.route;
    const bool has_queue_file = job->due_at != 0; /* without one, the sender is unknown */
    const struct delivery_result delivery = {.outcome = outcome,
                                             .reply = job->result.reply,
                                             .to = route_connection_names(route),
                                             .sender = job->sender,
                                             .message = job->queue_id,
                                             .age_s = time(NULL) - job->born_at,
                                             .is_relay =
                                                 settings_name_is_relayhost(route->domain) ||
                                                 settings_name_is_relayhost(route->host),
                                             .is_bounce = has_queue_file && job->sender[0] == '\0'};
    receiver_health_note(segment.handle, &delivery, now / MS_PER_S);
}

static void record_outcome(const struct job *job, enum mail_outcome outcome) {
    const struct job_result *result = &job->result;
    if (result->progress == PROGRESS_ACCEPTED || result->progress == PROGRESS_MAIL_REJECTED) {
        census_note_sent(&result->route);
    }
    if (outcome == MAIL_DEFERRED) {
        census_note_retry(&result->route, job->queue_id);
    }

    struct mail_class *class = census_class_of(&result->route);
    sent_meter_record(class != NULL ? &class->meter : NULL, outcome, result->reply, now);
    note_health(job, outcome);
}

/* The shim does not follow a session with a content filter, so only Postfix's verdict is known. */
static void record_at_filter(const struct job *job, enum outcome outcome) {
    const enum mail_outcome at_filter = outcome == OUTCOME_SERVED ? MAIL_ACCEPTED : MAIL_DEFERRED;
    const struct delivery_result delivery = {
        .outcome = at_filter, .message = job->queue_id, .is_filter = true};

    if (outcome == OUTCOME_SERVED || outcome == OUTCOME_FAILED) {
        receiver_health_note(segment.handle, &delivery, now / MS_PER_S);
    }
}

void result_note(struct job *job, const struct route *route, enum progress progress) {
    if (progress <= job->result.progress) {
        return;
    }

    job->result = (struct job_result){.progress = progress, .route = *route};
    if (progress == PROGRESS_ACCEPTED) {
        record_outcome(job, MAIL_ACCEPTED);
    }
}

void result_note_refusal(struct job *job, const struct route *route, const char *reply) {
    const bool is_for_mail = job->counted > 0; /* a transaction has begun in this session */
    enum progress progress = is_for_mail ? PROGRESS_MAIL_REJECTED : PROGRESS_SESSION_REJECTED;
    const bool is_temporary = reply[0] == '4';
    if (is_temporary) {
        progress = is_for_mail ? PROGRESS_MAIL_DEFERRED : PROGRESS_SESSION_DEFERRED;
    }

    if (progress > job->result.progress) {
        result_note(job, route, progress);
        (void)snprintf(job->result.reply, sizeof job->result.reply, "%s", reply);
    }
}

void result_record_failure(struct job *job, const struct request *done) {
    if (job->result.progress == PROGRESS_NONE && job->goes_to_filter) {
        record_at_filter(job, done->outcome);
        return;
    }

    /* Without a reply, only Postfix knows whether the receiver is to blame: the delivery can also
     * have been an address probe, or have been refused by a limit. */
    if (job->result.reply[0] == '\0' && done->outcome != OUTCOME_FAILED) {
        return;
    }

    switch (job->result.progress) {
    case PROGRESS_NONE:
        /* The shim names a domain if its lookup has failed. Otherwise, nothing was tried. */
        if (done->domain[0] != '\0') {
            memcpy(job->result.route.domain, done->domain, sizeof done->domain);
            record_outcome(job, MAIL_UNREACHABLE);
        }
        break;
    case PROGRESS_UNREACHABLE:
        record_outcome(job, MAIL_UNREACHABLE);
        break;
    case PROGRESS_CONNECTED:
    case PROGRESS_SESSION_DEFERRED:
    case PROGRESS_MAIL_DEFERRED:
        record_outcome(job, MAIL_DEFERRED);
        break;
    case PROGRESS_SESSION_REJECTED: /* after a 535, for example, Postfix keeps the mail */
        record_outcome(job, done->outcome == OUTCOME_FAILED ? MAIL_DEFERRED : MAIL_REJECTED);
        break;
    case PROGRESS_MAIL_REJECTED:
        record_outcome(job, MAIL_REJECTED);
        break;
    case PROGRESS_ACCEPTED:
        break;
    }
}
