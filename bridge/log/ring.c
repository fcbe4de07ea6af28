/* SPDX-License-Identifier: MIT */
/*
 * The latest events of the log, in memory (ring.h). Rare and frequent events have a ring each, in
 * which a new event overwrites the oldest one. All events are numbered in one sequence, so a reader
 * merges the two rings by these numbers.
 */
#include "bridge/log/ring.h"

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/macros.h"
#include "shm/util/text.h"

enum { RINGS = 2 }; /* one for rare events, and one for frequent ones */

struct event {
    uint64_t number; /* the number of the event; 0: the entry is free */
    int64_t time_ms;
    const char *level, *name; /* constant strings */
    char text[EVENTS_TEXT_MAX];
};

struct event_ring {
    pthread_mutex_t lock;
    uint64_t last_number;
    size_t added[RINGS]; /* how many events each ring has got; the index is `is_frequent` */
    struct event event[RINGS * EVENTS_KEPT]; /* both rings, that of the rare events first */
};

struct event_ring *event_ring_create(void) {
    struct event_ring *events = calloc(1, sizeof *events);
    if (events == NULL) {
        return NULL;
    }

    (void)pthread_mutex_init(&events->lock, NULL);
    return events;
}

void event_ring_add(struct event_ring *events, bool is_frequent, int64_t time_ms, const char *level,
                    const char *event, const char *text, size_t length) {
    const size_t ring_start = is_frequent ? EVENTS_KEPT : 0;

    (void)pthread_mutex_lock(&events->lock);
    const size_t position = events->added[is_frequent] % EVENTS_KEPT;
    events->added[is_frequent]++;
    struct event *entry = &events->event[ring_start + position];

    events->last_number++;
    entry->number = events->last_number;
    entry->time_ms = time_ms;
    entry->level = level;
    entry->name = event;
    (void)snprintf(entry->text, sizeof entry->text, "%.*s", (int)length, text);
    (void)pthread_mutex_unlock(&events->lock);
}

/* A value may be cut within a character; text_to_json_string() repairs that. */
static json_t *log_event_to_json(const struct event *event) {
    /* clang-format off */
    return json_pack("{s:I, s:I, s:s, s:s, s:o}",
                     "number", (json_int_t)event->number,
                     "time_ms", (json_int_t)event->time_ms,
                     "level", event->level,
                     "event", event->name,
                     "text", text_to_json_string(event->text));
    /* clang-format on */
}

/* Return the oldest event of both rings whose number is above `after`, or NULL. */
static const struct event *find_next_log_event(const struct event_ring *events, uint64_t after) {
    const struct event *found = NULL;

    for (size_t i = 0; i < ARRAY_SIZE(events->event); i++) {
        const struct event *event = &events->event[i];
        if (event->number > after && (found == NULL || event->number < found->number)) {
            found = event;
        }
    }
    return found;
}

json_t *event_ring_json(struct event_ring *events, uint64_t after) {
    json_t *out = json_array();
    if (events == NULL) {
        return out;
    }

    (void)pthread_mutex_lock(&events->lock);
    const struct event *event = find_next_log_event(events, after);
    while (event != NULL) {
        (void)json_array_append_new(out, log_event_to_json(event));
        event = find_next_log_event(events, event->number);
    }
    (void)pthread_mutex_unlock(&events->lock);
    return out;
}
