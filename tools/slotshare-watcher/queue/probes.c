/* SPDX-License-Identifier: MIT */
#include "tools/slotshare-watcher/queue/probes.h"

#include "shm/util/cache.h"
#include "tools/lib/service/events.h"

enum { ROWS = 2048 }; /* more than the streams of a segment; a lost row only changes the order */

/* All MX hosts of a stream have the same row. */
static struct probing {
    struct cached cached;
    bool has_paused; /* since its last refusal */
    bool prefers_refused;
} rows[ROWS];

static struct probing *find_or_add_row(const struct route *route) {
    const uint64_t key = table_key(next_hop_id(route->service, route->domain), route->sender);
    struct probing *row = CACHE_PLACE(rows, key);
    if (row->cached.key != key) {
        *row = (struct probing){.cached.key = key};
    }

    row->cached.used_at = now;
    return row;
}

void probes_note_refusal(const struct route *route, bool was_refused_before) {
    struct probing *row = find_or_add_row(route);
    row->has_paused = false;
    row->prefers_refused = !was_refused_before;
}

const struct place *probes_choose(const struct destination *destination,
                                  const struct route *route) {
    if (route_find_pace(route) == NULL) {
        return lanes_oldest(destination);
    }

    struct probing *row = find_or_add_row(route);
    row->has_paused = row->has_paused || route->is_paused;
    if (!row->has_paused) {
        return lanes_oldest(destination);
    }
    return lanes_first_of_kind(destination, row->prefers_refused);
}
