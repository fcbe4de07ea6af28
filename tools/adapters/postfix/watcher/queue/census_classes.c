/* SPDX-License-Identifier: MIT */
/* The table of the census's *classes*. A class is all mail under the same set of limits, and is
 * made when a route with those limits is first seen. Mail without limits has the key 0, and no
 * class. census.c frees unused classes at the end of a listing of the queue. */
#include "shm/monitor/mail/rows.h"
#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/queue/census_parts.h"

struct census census;

uint64_t census_class_key(const struct route *route) {
    return route->limits.key + route->limits.message_key;
}

struct mail_class *census_find_class(uint64_t key) {
    return table_find(&census.classes, key);
}

static struct mail_class *make_class(const struct route *route) {
    if (table_count(&census.classes) >= CLASSES_MAX) {
        return NULL;
    }

    struct mail_class *class =
        table_find_or_add(&census.classes, census_class_key(route), sizeof *class);
    if (class != NULL) {
        class->route = *route;
        class->holding_id = limits_holding_id(&route->limits);
    }
    return class;
}

struct mail_class *census_class_of(const struct route *route) {
    struct mail_class *class = census_find_class(census_class_key(route));
    if (class == NULL && census_class_key(route) != 0) {
        class = make_class(route);
    }
    if (class != NULL) {
        class->used_at = now;
    }
    return class;
}
