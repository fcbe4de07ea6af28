/* SPDX-License-Identifier: MIT */
/* Keep the lines, lanes and heaps that decide which deferred message is retried next. lanes.h
 * has the picture.
 *
 * Lines and lanes belong to this file, and are created when a destination needs them. A lane is
 * deleted with its last destination, and an empty line when it has refused no mail lately. Each
 * line is *awake*, and is then visited in each pass, or *asleep* for a short time. Within a
 * lane, two heaps order the destinations: by their oldest message, and by their newest untried
 * one. */
#include "tools/adapters/postfix/watcher/queue/lanes.h"

#include "tools/adapters/lib/service/events.h"

enum {
    FIRST_TURNS = 3,  /* turns in a row for lanes that `first` lists, as in shm/wait/priority.h */
    SLEEP_MS = 250,   /* the shortest sleep of a line that cannot move */
    LATELY_MS = 3000, /* for line_was_full_lately() */
    SKIPPED_MAX = 16  /* one visit looks at so many lanes for a service that has room */
};

/* The structure that has `pointer` as its `field`. */
#define OWNER_OF(pointer, type, field) ((type *)(void *)((char *)(pointer)-offsetof(type, field)))

/* The mail of one sender and service in a line. */
struct lane {
    struct keyed keyed;
    TAILQ_ENTRY(lane) link;
    struct line *line;
    struct lane_list *list;         /* the line's `first` or `others` */
    struct heap_node *destinations; /* the one with the oldest message first */
    struct heap_node *by_newest;    /* those that have untried mail */
};

static struct table lines, lanes;

/* Each line is in one of these two lists. */
TAILQ_HEAD(line_list, line);
static struct line_list awake = TAILQ_HEAD_INITIALIZER(awake);
static struct line_list asleep = TAILQ_HEAD_INITIALIZER(asleep);
static int64_t asleep_count;

/* ---- lines ---- */

struct line *lanes_find_line(uint64_t key) {
    return table_find(&lines, key);
}

bool line_is_empty(const struct line *line) {
    return TAILQ_EMPTY(&line->first) && TAILQ_EMPTY(&line->others);
}

bool line_was_full_lately(const struct line *line) {
    return line->refused_at != 0 && now - line->refused_at < LATELY_MS;
}

static struct line *find_or_add_line(uint64_t key) {
    struct line *line = table_find(&lines, key);
    if (line != NULL) {
        return line;
    }

    line = table_find_or_add(&lines, key, sizeof *line);
    if (line != NULL) {
        TAILQ_INIT(&line->first);
        TAILQ_INIT(&line->others);
        TAILQ_INSERT_TAIL(&awake, line, link);
    }
    return line;
}

static void wake_line(struct line *line) {
    TAILQ_REMOVE(&asleep, line, link);
    TAILQ_INSERT_TAIL(&awake, line, link);
    line->slept_at = 0;
    asleep_count--;
}

/* Each sleeping line lengthens the sleep by a millisecond, which bounds the work of waking them. */
struct line *lanes_begin_pass(void) {
    const int64_t slept_before = now - SLEEP_MS - asleep_count;
    while (!TAILQ_EMPTY(&asleep) && TAILQ_FIRST(&asleep)->slept_at <= slept_before) {
        wake_line(TAILQ_FIRST(&asleep));
    }
    return TAILQ_FIRST(&awake);
}

struct line *lanes_end_visit(struct line *line, enum visit visit) {
    struct line *next = TAILQ_NEXT(line, link);
    const bool is_empty = line_is_empty(line);
    if (visit == VISIT_BUSY && !is_empty) {
        return next;
    }

    TAILQ_REMOVE(&awake, line, link);
    if (is_empty && !line_was_full_lately(line)) {
        table_delete(&lines, line);
        return next;
    }
    if (is_empty || visit == VISIT_FULL) {
        TAILQ_INSERT_TAIL(&asleep, line, link);
        line->slept_at = now;
        asleep_count++;
        return next;
    }

    /* The line has been served, and goes last. If it was last already, it is visited again. */
    TAILQ_INSERT_TAIL(&awake, line, link);
    return next != NULL ? next : line;
}

/* ---- lanes ---- */

/* Mail that nothing has refused yet has a line for each service. */
static uint64_t line_key_of(const struct destination *destination) {
    if (destination->line == 0) {
        return table_key(0, destination->service);
    }
    return destination->line;
}

static uint64_t lane_key_of(const struct destination *destination, uint64_t line_key) {
    const uint64_t key = table_key(table_key(line_key, destination->service), destination->sender);

    /* Mail with priority has a lane of its own, under the next key. */
    return destination->goes_first ? key + 1 : key;
}

/* @return NULL: no memory */
static struct lane *find_or_add_lane(const struct destination *destination) {
    const uint64_t line_key = line_key_of(destination);
    const uint64_t key = lane_key_of(destination, line_key);

    struct line *line = find_or_add_line(line_key);
    if (line == NULL) {
        return NULL;
    }
    struct lane *lane = table_find_or_add(&lanes, key, sizeof *lane);
    if (lane == NULL || lane->line != NULL) {
        return lane;
    }

    /* The lane is new. */
    if (line->slept_at != 0 && (line_is_empty(line) || destination->goes_first)) {
        wake_line(line);
    }
    if (destination->goes_first) { /* or it could wait for the turns of thousands of lines */
        TAILQ_REMOVE(&awake, line, link);
        TAILQ_INSERT_HEAD(&awake, line, link);
    }

    lane->line = line;
    lane->list = destination->goes_first ? &line->first : &line->others;
    TAILQ_INSERT_TAIL(lane->list, lane, link);
    return lane;
}

static void delete_lane(struct lane *lane) {
    TAILQ_REMOVE(lane->list, lane, link);
    if (line_is_empty(lane->line)) {
        lane->line->fits_at = 0;
        lane->line->hold = (struct hold){0};
    }
    table_delete(&lanes, lane);
}

/* Reinsert a destination into its lane's heap `by_newest`, or leave it out if it has no untried
 * mail. The link of its node is NULL while it is in no heap. */
static void update_newest(struct destination *destination) {
    if (destination->by_newest.link != NULL) {
        heap_remove(&destination->by_newest);
        destination->by_newest.link = NULL;
    }

    if (destination->lane != NULL && destination->untried != NULL) {
        destination->by_newest.age = destination->untried->age;
        heap_insert(&destination->lane->by_newest, &destination->by_newest);
    }
}

/* The old lane is deleted last, so that it keeps its turn if the destination stays in it. */
void lanes_update(struct destination *destination) {
    struct lane *old = destination->lane;
    if (old != NULL) {
        heap_remove(&destination->in_lane);
    }

    const struct heap_node *oldest = destination->places;
    destination->lane = oldest != NULL ? find_or_add_lane(destination) : NULL;
    if (destination->lane != NULL) {
        destination->in_lane.age = oldest->age;
        heap_insert(&destination->lane->destinations, &destination->in_lane);
    }
    update_newest(destination);

    if (old != NULL && old->destinations == NULL) {
        delete_lane(old);
    }
}

const struct place *lanes_newest_untried(const struct place *place) {
    struct heap_node *newest = place->destination->lane->by_newest;
    if (newest == NULL) {
        return place;
    }

    const struct destination *destination = OWNER_OF(newest, struct destination, by_newest);
    return OWNER_OF(destination->untried, struct place, in_untried);
}

void lanes_add(struct place *place) {
    const struct age age = place->node.age;
    if (place->is_untried) {
        /* A heap has the lowest age at its root. With all bits inverted, that is the newest. */
        place->in_untried.age = (struct age){.arrival = ~age.arrival, .serial = ~age.serial};
        heap_insert(&place->destination->untried, &place->in_untried);
    }

    heap_insert(&place->destination->places, &place->node);
    lanes_update(place->destination);
}

void lanes_remove(struct place *place) {
    if (place->is_untried) {
        heap_remove(&place->in_untried);
    }

    heap_remove(&place->node);
    lanes_update(place->destination);
}

void lanes_end_turn(const struct destination *destination) {
    struct lane *lane = destination->lane;
    struct line *line = lane->line;
    const bool has_passed_others = lane->list == &line->first && !TAILQ_EMPTY(&line->others);

    line->first_turns = has_passed_others ? line->first_turns + 1 : 0;
    line->fits_at = 0;
    line->passing_size = 0;
    line->hold.until = now;

    TAILQ_REMOVE(lane->list, lane, link);
    TAILQ_INSERT_TAIL(lane->list, lane, link);
}

/* Return the oldest message of the first lane whose service has room; NULL: none. */
static struct place *next_place_in(const struct lane_list *list,
                                   bool (*has_room)(const char *service)) {
    const struct lane *lane = TAILQ_FIRST(list);

    for (int skipped = 0; lane != NULL && skipped < SKIPPED_MAX; skipped++) {
        const struct destination *destination =
            OWNER_OF(lane->destinations, struct destination, in_lane);
        if (has_room(destination->service)) {
            return OWNER_OF(destination->places, struct place, node);
        }
        lane = TAILQ_NEXT(lane, link);
    }
    return NULL;
}

struct place *line_next_place(const struct line *line, bool (*has_room)(const char *service)) {
    struct place *first = next_place_in(&line->first, has_room);
    if (first != NULL && line->first_turns < FIRST_TURNS) {
        return first;
    }

    struct place *other = next_place_in(&line->others, has_room);
    return other != NULL ? other : first;
}
