/* SPDX-License-Identifier: MIT */
/* Open the segment for the watcher, which never opens a second one. If it is removed or replaced,
 * the watcher finishes its connections and exits, while the next one serves new deliveries. */
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>

#include <slotshare/stat.h>

#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/base/keeper.h"
#include "tools/adapters/postfix/watcher/base/problems.h"
#include "tools/adapters/postfix/watcher/base/segment.h"
#include "tools/adapters/postfix/watcher/base/settings.h"

/* The scheduler fetches the results in each pass. */
static void on_queue_ready(struct event_source *source) {
    (void)source;
}

static bool watch_slot_queue_fd(struct supervisor *self, int fd) {
    static struct event_source results = {on_queue_ready};
    (void)self;
    (void)events_add(fd, EPOLLIN, &results); /* if this fails, results are fetched a few ms later */
    return true;
}

static int open_segment(struct supervisor *self, slotshare **out, char *error, size_t size) {
    struct segment_location place = settings->place;
    int result = open_segment_at(&place, out, error, size);
    const bool is_denied = errno == EACCES;
    (void)self;
    if (result != SLOTSHARE_OK && place.config != NULL) {
        place.config = NULL; /* because the file may be inaccessible */
        result = open_segment_at(&place, out, NULL, 0) == SLOTSHARE_OK ? SLOTSHARE_OK : result;
    }
    if (result == SLOTSHARE_ESYSTEM && is_denied) { /* the library would advise sudo */
        const size_t fact = strcspn(error, ";");
        (void)snprintf(error + fact, size - fact,
                       "; the user slotshare needs access: chown -R slotshare %s",
                       segment_directory());
    }
    return result == SLOTSHARE_OK && slotshare_trouble(*out, error, size) == SLOTSHARE_EBUSY
               ? SLOTSHARE_EBUSY
               : result;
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
    return slotshare_uses_senders(segment.handle) == 1;
}

int segment_note_result(int result) {
    if (segment.result == SLOTSHARE_OK &&
        (result == SLOTSHARE_EGONE || result == SLOTSHARE_EBUSY)) {
        supervisor_stop_using_segment(&segment, result, now);
    }
    return result;
}
