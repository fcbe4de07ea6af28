/* SPDX-License-Identifier: MIT */
#include "tools/slotshare-watcher/deliveries/result.h"

#include <stdio.h>
#include <string.h>
#include <time.h>

#include "shm/monitor/mail/receiver_health.h"
#include "tools/lib/service/events.h"
#include "tools/slotshare-watcher/base/settings.h"
#include "tools/slotshare-watcher/deliveries/job.h"
#include "tools/slotshare-watcher/queue/census.h"

static void record(const struct job *job, enum mail_outcome outcome) {
    const struct job_result *result = &job->result;
    if (result->progress == PROGRESS_ACCEPTED || result->progress == PROGRESS_MAIL_REJECTED) {
        census_note_sent(&result->route);
    }
    if (outcome == MAIL_DEFERRED) {
        census_note_retry(&result->route, job->queue_id);
    }

    struct mail_class *class = census_class_of(&result->route);
    sent_meter_record(class != NULL ? &class->meter : NULL, outcome, result->reply, now);
    receiver_health_note(
        &(struct delivery_result){.outcome = outcome,
                                  .reply = result->reply,
                                  .domain = result->route.domain,
                                  .host = result->route.host,
                                  .message = job->queue_id,
                                  .is_relay = next_hop_is_relayhost(result->route.domain) ||
                                              next_hop_is_relayhost(result->route.host),
                                  .age_s = time(NULL) - job->born_at},
        now / 1000);
}

void result_note(struct job *job, const struct route *route, enum progress progress) {
    if (progress <= job->result.progress) {
        return;
    }

    job->result = (struct job_result){.progress = progress, .route = *route};
    if (progress == PROGRESS_ACCEPTED) {
        record(job, MAIL_ACCEPTED);
    }
}

void result_note_refusal(struct job *job, const struct route *route, const char *reply) {
    const bool is_for_mail = job->counted > 0;
    enum progress progress = is_for_mail ? PROGRESS_MAIL_REJECTED : PROGRESS_SESSION_REJECTED;
    if (reply[0] == '4') {
        progress = is_for_mail ? PROGRESS_MAIL_DEFERRED : PROGRESS_SESSION_DEFERRED;
    }

    if (progress > job->result.progress) {
        result_note(job, route, progress);
        (void)snprintf(job->result.reply, sizeof job->result.reply, "%s", reply);
    }
}

/* Without a reply, only Postfix knows whether the receiver is to blame: the delivery can also have
 * been an address probe, or have been refused by a limit. */
void result_record_failure(struct job *job, const struct request *done) {
    if (job->result.reply[0] == '\0' && done->outcome != OUTCOME_FAILED) {
        return;
    }

    switch (job->result.progress) {
    case PROGRESS_NONE: /* without a domain, it was for a content filter, or was not tried */
        if (done->domain[0] != '\0') {
            memcpy(job->result.route.domain, done->domain, sizeof done->domain);
            record(job, MAIL_UNREACHABLE);
        }
        break;
    case PROGRESS_UNREACHABLE:
        record(job, MAIL_UNREACHABLE);
        break;
    case PROGRESS_CONNECTED:
    case PROGRESS_SESSION_DEFERRED:
    case PROGRESS_MAIL_DEFERRED:
        record(job, MAIL_DEFERRED);
        break;
    case PROGRESS_SESSION_REJECTED:
    case PROGRESS_MAIL_REJECTED:
        record(job, MAIL_REJECTED);
        break;
    case PROGRESS_ACCEPTED:
        break;
    }
}
