/* SPDX-License-Identifier: MIT */
/* Log the new causes of deferred mail (causes.h). The messages are looked at in turn, at a fixed
 * pace, so that a large backlog neither blocks the event loop nor floods the log. The lines of
 * lanes.h cannot serve, because they know only what refuses their next message. */
#include "tools/adapters/postfix/watcher/queue/causes.h"

#include <stdio.h>

#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/base/problems.h"
#include "tools/adapters/postfix/watcher/base/settings.h"
#include "tools/adapters/postfix/watcher/queue/backlog.h"
#include "tools/adapters/postfix/watcher/queue/flush.h"

enum {
    /* 200 lines a second are below the 10,000 in 30 s at which journald drops Postfix's own. */
    BATCH_MESSAGES = 20,
    BATCH_EVERY_MS = 100,

    MESSAGE_EVERY_MS = 2000,
    QUIET_MS = 10 * 60 * 1000, /* two quotas that are both nearly used up take turns in refusing */
    REASON_BYTES = 800
};

/* The message that was looked at longest ago is first. */
static TAILQ_HEAD(, deferred) watched = TAILQ_HEAD_INITIALIZER(watched);

void causes_watch(struct deferred *message) {
    message->logged.checked_at = now;
    TAILQ_INSERT_TAIL(&watched, message, link);
}

void causes_unwatch(struct deferred *message) {
    TAILQ_REMOVE(&watched, message, link);
}

/* Return whether each MX host of the message has a lasting cause.
 * @param route  becomes that of the host which has refused it, the first place */
static bool has_lasting_cause(const struct deferred *message, struct route *route) {
    for (unsigned i = message->place_count; i > 0; i--) {
        const struct destination *to = message->place[i - 1].destination;
        route_init_and_read_limits(route, to->service, to->sender, to->domain, to->host,
                                   message->recipients);
        if (route->cause == 0) {
            return false;
        }
    }
    return message->place_count > 0;
}

static void retry_to_find_sender(struct deferred *message) {
    if (flush_has_room()) {
        flush_message(message->queue_id);
        backlog_remove(message);
    }
}

/* This can remove the message. */
static void look_at(struct deferred *message) {
    struct logged_cause *logged = &message->logged;
    struct route route;
    if (!has_lasting_cause(message, &route) || route.cause == logged->cause) {
        return;
    }

    const bool is_closed = limits_find_closed(&route.limits) != NULL;
    if (!is_closed && message->is_under_address) {
        retry_to_find_sender(message);
        return;
    }
    if (!is_closed && now < logged->quiet_until) {
        return;
    }

    char reason[REASON_BYTES];
    char line[QUEUE_ID_BYTES + NAME_BYTES + 2 * REASON_BYTES];
    route_explain_refusal(&route, message->recipients, reason, sizeof reason);
    (void)snprintf(line, sizeof line, "%s: still deferred for %s: %s", message->queue_id,
                   route.domain, reason);
    if (problems_log_info(line)) {
        logged->cause = route.cause;
        logged->quiet_until = is_closed ? 0 : now + QUIET_MS;
    }
}

void causes_log_changes(void) {
    static int64_t due_at;
    if (now < due_at || settings_are_stale()) {
        return;
    }
    due_at = now + BATCH_EVERY_MS;

    for (unsigned i = 0; i < BATCH_MESSAGES; i++) {
        struct deferred *message = TAILQ_FIRST(&watched);
        if (message == NULL || now - message->logged.checked_at < MESSAGE_EVERY_MS) {
            return;
        }

        causes_unwatch(message);
        causes_watch(message);
        look_at(message);
    }
}
