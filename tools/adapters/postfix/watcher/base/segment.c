/* SPDX-License-Identifier: MIT */
/* Open the segment for the watcher, which never opens a second one. If it is removed or replaced,
 * the watcher finishes its connections and exits, while the next one serves new deliveries.
 *
 * A struct supervisor repeats the attempts to open the segment, and times the checks of its
 * health. This file supplies its callbacks, and turns a failure into a warning. */
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>

#include <slotshare/stat.h>

#include "include/private/pauses.h"
#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/base/keeper.h"
#include "tools/adapters/postfix/watcher/base/problems.h"
#include "tools/adapters/postfix/watcher/base/segment.h"
#include "tools/adapters/postfix/watcher/base/settings.h"

enum { CONFIG_USES_SENDERS = 1 }; /* from slotshare_uses_senders(): not only a pace does */

/* The event only wakes the loop. The scheduler fetches the queue's results in each pass. */
static void on_queue_ready(struct event_source *source) {
    (void)source;
}

/* Wake the loop whenever segment.queue has a result for a waiting request. */
static bool watch_slot_queue_fd(struct supervisor *self, int fd) {
    static struct event_source results = {.handle = on_queue_ready};
    (void)self;

    (void)events_add(fd, EPOLLIN, &results); /* if this fails, results are fetched a few ms later */
    return true;
}

/* An error of the library has the form "REASON; ADVICE". Replace the advice, which would be to
 * use sudo. */
static void advise_on_denied_access(char *error, size_t size) {
    const size_t advice_at = strcspn(error, ";");
    (void)snprintf(error + advice_at, size - advice_at,
                   "; the user slotshare needs access: chown -R slotshare %s", segment_directory());
}

/* Open the segment that the settings name. @return a result of the library, which `error`
 * explains */
static int open_segment(struct supervisor *self, slotshare **out, char *error, size_t size) {
    struct segment_location place = settings->place;
    (void)self;

    int result = open_segment_at(&place, out, error, size);
    const bool is_denied = errno == EACCES;

    /* The configuration may be inaccessible, so try without it. If that fails too, the first error
     * is the one to report. */
    if (result != SLOTSHARE_OK && place.config != NULL) {
        place.config = NULL;
        if (open_segment_at(&place, out, /* error = */ NULL, /* size = */ 0) == SLOTSHARE_OK) {
            result = SLOTSHARE_OK;
        }
    }

    if (result == SLOTSHARE_ESYSTEM && is_denied) {
        advise_on_denied_access(error, size);
    }
    if (result == SLOTSHARE_OK && slotshare_trouble(*out, error, size) == SLOTSHARE_EBUSY) {
        return SLOTSHARE_EBUSY;
    }
    return result;
}

static const struct supervisor_policy policy = {.open_every_ms = 100,
                                                .check_every_ms = 1000,
                                                .open = open_segment,
                                                .watch = watch_slot_queue_fd};

struct supervisor segment = {.policy = &policy, .result = SLOTSHARE_EGONE};

const char *segment_directory(void) {
    return settings->place.directory != NULL ? settings->place.directory : "/run/slotshare";
}

void segment_open_or_check_health(void) {
    if (supervisor_is_retiring(&segment) || !supervisor_open_or_check_segment(&segment, now)) {
        return;
    }

    if (segment.handle == NULL) {
        problem_set(PROBLEM_SEGMENT, "%s; until this is fixed, mail is %s", segment.reason,
                    describe_effect_on_mail(segment.result, settings->hold != 0));
        return;
    }

    struct slotshare_step step[SLOTSHARE_STEPS];
    problem_clear(PROBLEM_SEGMENT);

    /* Only the result matters, which shows whether the segment is still in use. */
    (void)segment_note_result(
        slotshare_explain_steps(segment.handle, &(struct slotshare_connection){0}, step));
    if (!supervisor_is_retiring(&segment)) {
        keeper_ensure_running(segment.handle);
    }
}

bool segment_is_absent(void) {
    return segment.result == SLOTSHARE_ENOSEGMENT && settings->hold == 0;
}

bool segment_limits_depend_on_sender(void) {
    return slotshare_uses_senders(segment.handle) != 0;
}

bool segment_config_depends_on_sender(void) {
    return slotshare_uses_senders(segment.handle) == CONFIG_USES_SENDERS;
}

bool segment_sender_is_paused(const char *sender) {
    return slotshare_private_sender_pause_ms(segment.handle, sender) > 0;
}

int segment_note_result(int result) {
    const bool is_obsolete = result == SLOTSHARE_EGONE || result == SLOTSHARE_EBUSY;
    if (is_obsolete && segment.result == SLOTSHARE_OK) {
        supervisor_stop_using_segment(&segment, result, now);
    }
    return result;
}
