/* SPDX-License-Identifier: MIT */
/* Open and close the gate's segment. A supervisor (tools/adapters/lib/service/supervisor.h) does
 * that at intervals, and calls the functions of `policy` below. After opening, the gate takes
 * over the slots of the previous gate, and starts a keeper (keeper.h) for its own.
 *
 * A segment that was removed or replaced stays open until its last connection has ended, because
 * the new segment would not count those connections. */
#include <slotshare/stat.h>
#include <sys/epoll.h>
#include <unistd.h>

#include "conf/conf.h"
#include "shm/system/clock.h"
#include "tools/adapters/gate/flows/flow.h"
#include "tools/adapters/gate/keeper.h"
#include "tools/lib/safe_call.h"

struct segment_facts segment_facts;

static int open_segment(struct supervisor *self, slotshare **out, char *error, size_t size) {
    struct segment_location place = settings.place;
    (void)self;

    int result = open_segment_at(&place, out, error, size);
    if (result == SLOTSHARE_EGONE && place.config == NULL) {
        /* On a single host, there may be no other process that creates the segment. */
        place.config = conf_find_usual_file();
        if (open_segment_at(&place, out, NULL, 0) == SLOTSHARE_OK) {
            result = SLOTSHARE_OK;
        }
    }

    if (result != SLOTSHARE_OK) {
        keeper_hold_unadopted_slots(); /* without a segment, the slots cannot be taken over */
    }
    return result;
}

static bool take_over_inherited_slots(int kept) {
    if (kept < 0 || settings.mode->take_over == NULL) {
        return false;
    }
    return settings.mode->take_over(kept);
}

static void hand_slots_to_keeper(struct supervisor *self) {
    int kept = keeper_inherited_fd();
    if (!take_over_inherited_slots(kept)) {
        keeper_hold_unadopted_slots();
        kept = slotshare_keep_fd(self->handle);
    }

    if (kept >= 0) {
        keeper_start(kept, /* outlives = */ settings.mode->take_over != NULL);
    }
}

static bool watch_slot_queue_fd(struct supervisor *self, int fd) {
    static struct watcher queue = {admission_handle_granted_slots};
    (void)self;
    return gate_watch_fd(fd, EPOLLIN, &queue);
}

static void prepare_to_close_segment(struct supervisor *self) {
    keeper_end();
    gate_unwatch_fd(slotshare_queue_fd(self->queue));
}

static void log_segment_open_result(struct supervisor *self) {
    if (self->result == SLOTSHARE_OK) {
        service_log("the segment is available again");
    } else {
        service_log("%s; until this is fixed, mail %s", self->reason,
                    slotshare_must_hold(self->result) ? "waits" : "has no limits");
    }
}

static const struct supervisor_policy policy = {.open_every_ms = 500,
                                                .check_every_ms = 500,
                                                .open = open_segment,
                                                .opened = hand_slots_to_keeper,
                                                .watch = watch_slot_queue_fd,
                                                .closing = prepare_to_close_segment,
                                                .changed = log_segment_open_result};

struct supervisor gate_segment = {.policy = &policy, .result = SLOTSHARE_EGONE};

/* The keeper has a descriptor already. But after an exec() this process has the same pid, so the
 * segment must know that it no longer has the slots. */
void gate_segment_hand_over(void) {
    gate_unwatch_fd(slotshare_queue_fd(gate_segment.queue));
    slotshare_queue_close(gate_segment.queue);
    (void)close(slotshare_leave(gate_segment.handle));

    gate_segment.queue = NULL;
    gate_segment.handle = NULL;
}

/* The result is false only if the gate must start again. Without a segment, it keeps running. */
bool gate_segment_maintain(void) {
    const int64_t now = clock_ms();
    struct slotshare_segment_stat stat;

    if (now >= gate_segment.due_at && supervisor_is_retiring(&gate_segment) &&
        gate_segment.uses == 0) {
        supervisor_close(&gate_segment);
        if (gate_segment.result == SLOTSHARE_EBUSY) { /* another version needs a new segment */
            return false;
        }
    }

    if (!supervisor_open_or_check_segment(&gate_segment, now) ||
        gate_segment.result != SLOTSHARE_OK) {
        return true;
    }

    const int result = slotshare_stat_segment(gate_segment.handle, &stat);
    gate_segment_note_result(result);
    if (result == SLOTSHARE_OK) {
        /* The sum changes with each load of the limits, and with each new segment. */
        segment_facts = (struct segment_facts){.rules = stat.incarnation + stat.rules,
                                               .is_clustered = stat.clustered != 0};
        reverse_names_refresh();
    }
    return true;
}
