/* SPDX-License-Identifier: MIT */
/* Warn when the login of a message is unknown, so that limits for senders miss that message.
 *
 * Behind a content filter, the shim in smtp(8) reads the login from the message's Received
 * header. If it cannot, its request "job" names the cause as an enum loss. This file turns that
 * cause into a warning with a remedy, which lasts for an hour. */
#include "tools/adapters/postfix/watcher/deliveries/logins.h"

#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/base/problems.h"
#include "tools/adapters/postfix/watcher/base/segment.h"

/* How long the warning lasts. A message with a readable login does not end it earlier, because a
 * filter may hide only the login of spam. */
enum { WARNING_MS = 60 * 60 * 1000 };

/* Each text continues the sentence "Its Received header ..." of the warning. */
static const char *const remedies[LOSSES] = {
    [LOSS_UNNAMED] = "does not name it. Where users log in, run 'postconf -e "
                     "smtpd_sasl_authenticated_header=yes'; receivers see that header",
    [LOSS_UNREADABLE] = "is missing or hidden. Let no header_checks remove it, set "
                        "smtpd_hide_client_session = no, and let filters neither wrap mail "
                        "(SpamAssassin: report_safe 0) nor take it on a UNIX socket",
    [LOSS_UNTRUSTED] = "comes from a hop that is not trusted. Follow 'slotshare postfix check', or "
                       "name the hop: 'slotshare postfix on --set trust=ADDRESS', or "
                       "trust=port:NUMBER for a local filter",
};

static void end_warning(struct event_timer *timer) {
    (void)timer;
    problem_clear(PROBLEM_LOGINS);
}

void logins_check_job(const struct request *request) {
    static struct event_timer timer = {.handle = end_warning};

    if (request->loss == LOSS_NONE || !segment_config_depends_on_sender()) {
        return;
    }

    problem_set(PROBLEM_LOGINS,
                "mail loses its login or local user, and so passes their limits (within the last "
                "hour: %s). Its Received header %s. 'postfix reload' ends this warning, until the "
                "next such message",
                request->queue_id, remedies[request->loss]);
    events_set_timer(&timer, WARNING_MS);
}
