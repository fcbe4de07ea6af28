/* SPDX-License-Identifier: MIT */
/* Count the mail that receivers have deferred, by class (census.h). A listing of Postfix's queue
 * does not show the route of such a message. So its class is noted at the deferral, under its queue
 * ID, and later listings supply its recipients and show whether it still waits. */
#include <jansson.h>

#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/queue/census_parts.h"
#include "tools/adapters/postfix/watcher/queue/queue.h"

/* A message that a receiver has deferred: see census_note_retry(). */
struct retry {
    struct keyed keyed; /* by its queue ID */
    uint64_t class_key;
    int64_t seen_at;
    int64_t recipients; /* 0: no listing has had it yet */
};
static struct table retries;

void census_note_retry(const struct route *route, const char *queue_id) {
    if (route->sender[0] == '\0' || table_count(&retries) >= NAMES_MAX) {
        return;
    }

    struct retry *retry = table_find_or_add(&retries, table_key(0, queue_id), sizeof *retry);
    if (retry != NULL) {
        retry->class_key = census_class_key(route);
        retry->seen_at = now;
    }
}

void census_note_listed_retry(const struct listed_message *message) {
    struct retry *retry = table_find(&retries, table_key(0, message->queue_id));
    if (retry != NULL && !message->is_held && !message->has_route_tag) {
        retry->seen_at = now;
        retry->recipients = (int64_t)json_array_size(json_object_get(message->line, "recipients"));
    }
}

void census_forget_retry(const char *queue_id) {
    struct retry *retry = table_find(&retries, table_key(0, queue_id));
    if (retry != NULL) {
        table_delete(&retries, retry);
    }
}

void census_count_retries(int64_t listed_at) {
    TABLE_FOREACH(struct retry, retry, &retries) {
        struct mail_class *class = census_find_class(retry->class_key);
        if (class == NULL || retry->seen_at < listed_at) {
            table_delete(&retries, retry);
        } else if (retry->recipients > 0) {
            class->retrying.messages++;
            class->retrying.recipients += retry->recipients;
            class->used_at = now;
        }
    }
}
