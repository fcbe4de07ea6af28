/* SPDX-License-Identifier: MIT */
/* Keep the last log events in two rings, one for rare and one for frequent events (ring.h). */
#include "bridge/log/ring.h"

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/macros.h"
#include "shm/util/text.h"

struct event {
    uint64_t number; /* the number of the event; 0: the entry is free */
    int64_t time_ms;
    const char *level, *event;
    char text[EVENTS_TEXT_MAX];
};

struct event_ring {
    pthread_mutex_t lock;
    uint64_t number;                     /* the number of the last event */
    size_t added[2];                     /* how many rare and frequent events were added */
    struct event event[2 * EVENTS_KEPT]; /* the rings, that of the rare events first */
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
    const size_t position = events->added[is_frequent]++ % EVENTS_KEPT;
    struct event *entry = &events->event[ring_start + position];

    entry->number = ++events->number;
    entry->time_ms = time_ms;
    entry->level = level;
    entry->event = event;
    (void)snprintf(entry->text, sizeof entry->text, "%.*s", (int)length, text);
    (void)pthread_mutex_unlock(&events->lock);
}

/* A value may be cut within a character; text_to_json_string() repairs that. */
static json_t *log_event_to_json(const struct event *event) {
    return json_pack("{s:I, s:I, s:s, s:s, s:o}", "number", (json_int_t)event->number, "time_ms",
                     (json_int_t)event->time_ms, "level", event->level, "event", event->event,
                     "text", text_to_json_string(event->text));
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
