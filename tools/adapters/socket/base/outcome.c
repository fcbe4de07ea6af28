/* SPDX-License-Identifier: MIT */
/*
 * Record what became of a delivery attempt, for `slotshare status`. The outcome goes to the meter
 * of the mail's class (the mail with the same limits), and to the alarms about receivers. A message
 * that the receiver has deferred also enters the backlog, as a retry.
 */
#include "tools/adapters/socket/base/outcome.h"

#include "conf/base/sender.h"
#include "shm/monitor/mail/receiver_health.h"
#include "tools/adapters/socket/base/backlog.h"

void record_outcome(struct service *service, const struct request *request,
                    enum mail_outcome outcome) {
    const int64_t now = service_clock();
    struct backlog_class *class = backlog_class_of_request(service, request);
    sent_meter_record(class != NULL ? &class->meter : NULL, outcome, request->reply, now);
    if (outcome == MAIL_DEFERRED) {
        backlog_note_retry(service, request, class);
    }

    const struct identity identity = identity_split(request->to.binding);
    const struct delivery_result result = {.outcome = outcome,
                                           .reply = request->reply,
                                           .to = names_for_limits(service, request),
                                           .sender = identity.sender,
                                           .message = request->message,
                                           .age_s = request->queued_ms / 1000,
                                           .is_relay = request->alias != NULL};
    receiver_health_note(service->segment.handle, &result, now / 1000);
    service->knows_outcomes = true;
}
