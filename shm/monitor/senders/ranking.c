/* SPDX-License-Identifier: MIT */
/* Keep the most used counters of senders, by insertion into a short sorted list: see ranking.h. */
#include "shm/monitor/senders/ranking.h"

#include <stdio.h>
#include <string.h>

#include "base/macros.h"
#include "conf/overrides/pause_name.h"
#include "shm/monitor/senders/title.h"

struct sender_query sender_query_read(const json_t *object) {
    struct sender_query query = {.find = json_string_value(json_object_get(object, "find"))};
    size_t i;
    const json_t *name;

    json_array_foreach(json_object_get(object, "senders"), i, name) {
        if (json_is_string(name) && query.names < SENDER_QUERY_NAMES) {
            query.name[query.names++] = json_string_value(name);
        }
    }
    return query;
}

bool sender_query_matches(const struct sender_query *query, const char *sender) {
    for (size_t i = 0; i < query->names; i++) {
        if (strcmp(query->name[i], sender) == 0) {
            return true;
        }
    }
    return query->find != NULL && strstr(sender, query->find) != NULL;
}

bool sender_ranking_has_room(const struct sender_ranking *ranking, int64_t used) {
    if (used == 0 && sender_query_is_of_all(&ranking->query)) {
        return false;
    }
    return ranking->count < SENDERS_RANKED || used >= ranking->row[SENDERS_RANKED - 1].used;
}

/* Names break ties, so that all hosts list the same senders. */
static bool outranks(int64_t used, const char *counter, const struct ranked_counter *row) {
    return used != row->used ? used > row->used : strcmp(counter, row->counter) < 0;
}

/* Return the row that a counter competes with; ranking->count: there is none. */
static size_t find_rival(const struct sender_ranking *ranking, const char *sender,
                         const char *counter) {
    const bool is_by_sender = ranking->query.find != NULL;
    size_t i = 0;

    while (i < ranking->count && strcmp(ranking->row[i].counter, counter) != 0 &&
           (!is_by_sender || strcmp(ranking->row[i].sender, sender) != 0)) {
        i++;
    }
    return i;
}

void sender_ranking_add(struct sender_ranking *ranking, const char *sender, const char *counter,
                        int64_t used) {
    if (!sender_ranking_has_room(ranking, used)) {
        return;
    }

    size_t place = ranking->count;
    while (place > 0 && outranks(used, counter, &ranking->row[place - 1])) {
        place--;
    }
    if (place == SENDERS_RANKED) {
        return;
    }

    const size_t rival = find_rival(ranking, sender, counter);
    if (rival < place) {
        return;
    }

    /* The rows up to the rival move down, and so take its place. */
    struct ranked_counter *row = &ranking->row[place];
    memmove(row + 1, row, (rival - place) * sizeof *row);
    row->used = used;
    (void)snprintf(row->sender, sizeof row->sender, "%s", sender);
    (void)snprintf(row->counter, sizeof row->counter, "%s", counter);
    if (rival == ranking->count) {
        ranking->count = MIN(ranking->count + 1, SENDERS_RANKED);
    }
}

void sender_ranking_offer(struct sender_ranking *ranking, const char *counter, int64_t used) {
    if (!sender_ranking_has_room(ranking, used)) {
        return;
    }

    const struct sender_name sender = sender_of_counter(counter);
    if (*sender.text != '\0' && sender_query_matches(&ranking->query, sender.text) &&
        !counter_is_of_pause(counter)) {
        sender_ranking_add(ranking, sender.text, counter, used);
    }
}
