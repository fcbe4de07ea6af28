/* SPDX-License-Identifier: MIT */
/* Warn when the login of a message is unknown, so that limits for senders miss that message.
 *
 * Behind a content filter, the shim in smtp(8) finds the login by the message's Received header:
 * in login_notes.h, unless the header itself names it. If it cannot, its request "job" names the
 * cause as an enum loss. This file turns that cause into a warning with a remedy, which lasts for
 * an hour. A pause can begin within that hour, so a loss is also remembered while no limit depends
 * on senders. */
#include "tools/adapters/postfix/watcher/deliveries/logins.h"

#include <stdio.h>
#include <string.h>

#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/base/problems.h"
#include "tools/adapters/postfix/watcher/base/segment.h"

/* How long the warning lasts. A message with a readable login does not end it earlier, because a
 * filter may hide only the login of spam. */
enum { WARNING_MS = 60 * 60 * 1000, UPDATE_EVERY_MS = 1000 };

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

/* The last message that has lost its login. */
static struct {
    enum loss loss;
    int64_t at;
    char queue_id[QUEUE_ID_BYTES];
    bool is_told; /* the warning names it */
} last;

static bool has_recent_loss(void) {
    return last.loss != LOSS_NONE && now - last.at < WARNING_MS;
}

void logins_describe_loss(char *out, size_t size) {
    out[0] = '\0';
    if (has_recent_loss()) {
        (void)snprintf(out, size,
                       "mail loses its login or local user, and so passes their limits (within the "
                       "last hour: %s). Its Received header %s. 'postfix reload' ends this "
                       "warning, until the next such message",
                       last.queue_id, remedies[last.loss]);
    }
}

static void on_timer(struct event_timer *timer) {
    (void)timer;
    logins_update_warning();
}

void logins_update_warning(void) {
    static struct event_timer timer = {.handle = on_timer};
    char text[REPLY_BYTES];
    if (!has_recent_loss()) {
        problem_clear(PROBLEM_LOGINS);
        return;
    }

    if (!last.is_told && segment_config_depends_on_sender()) {
        logins_describe_loss(text, sizeof text);
        problem_set(PROBLEM_LOGINS, "%s", text);
        last.is_told = true;
    }
    events_set_timer(&timer, UPDATE_EVERY_MS);
}

void logins_forget_loss(void) {
    last.loss = LOSS_NONE;
    logins_update_warning();
}

void logins_check_job(const struct request *request) {
    if (request->loss == LOSS_NONE) {
        return;
    }

    last.loss = request->loss;
    last.at = now;
    last.is_told = false;
    memcpy(last.queue_id, request->queue_id, sizeof last.queue_id);
    logins_update_warning();
}
