/* SPDX-License-Identifier: MIT */
#pragma once
/** Record what became of an attempt, for the table of mail and for the alarms. */
#include "shm/monitor/mail/outcomes.h"
#include "tools/adapters/socket/base/request.h"

/** Record the outcome of one attempt.
 * @param request  has the names of the connection, and perhaps the message, its age and the reply
 */
void record_outcome(struct service *service, const struct request *request,
                    enum mail_outcome outcome);

static inline enum mail_outcome outcome_of_refusal(const char *reply) {
    return reply[0] == '5' ? MAIL_REJECTED : MAIL_DEFERRED;
}
