/* SPDX-License-Identifier: MIT */
/* Postfix's queue manager: it serves its active queue in the order of arrival, runs a few
 * deliveries for each destination, and suspends one that keeps failing. */
#include <stdlib.h>
#include <string.h>

#include "base/macros.h"
#include "tests/adapters/postfix/watcher/day.h"

enum { FAILURES_MAX = 5, LONGEST_BACKOFF_MS = 4000000 };

static struct destination {
    int deliveries, failures;
    int64_t suspended_until;
    char reason[REASON_MAX];
} destinations[DOMAINS];

static int64_t next_run_at;

/* Mail that only limits have delayed gets the longest back-off, so it depends on the watcher. */
static void move_to_deferred_queue(struct message *message) {
    message->place = DEFERRED;
    message->due_at = day_ms + (message->had_mishap ? BACKOFF_MS : LONGEST_BACKOFF_MS);
    trace("M%d is deferred: %s", message->number, message->reason);
}

void postfix_defer(struct message *message, bool blames_next_hop) {
    struct destination *destination = &destinations[message->domain];
    message->hangs = false;
    destination->deliveries--;
    destination->failures = blames_next_hop ? destination->failures + 1 : 0;
    if (destination->failures >= FAILURES_MAX) {
        destination->suspended_until = day_ms + BACKOFF_MS;
        destination->failures = 0;
        snprintf(destination->reason, REASON_MAX, "delivery temporarily suspended: %.200s",
                 message->reason);
    }

    move_to_deferred_queue(message);
    next_run_at = day_ms;
}

void postfix_remove(struct message *message) {
    destinations[message->domain].deliveries--;
    destinations[message->domain].failures = 0;
    message->place = GONE;
    next_run_at = day_ms;
}

void postfix_retry(const char *queue_id) {
    const long number = strtol(queue_id + 1, NULL, 10);
    NEED(number >= 0 && number < plan.messages);
    trace("postqueue -i %s", queue_id);

    struct message *message = &plan.message[number];
    check_retry(message);
    if (message->place == DEFERRED) {
        message->due_at = next_run_at = day_ms;
        destinations[message->domain].suspended_until = 0;
    }
}

static void activate_if_due(struct message *message) {
    const struct destination *destination = &destinations[message->domain];
    if ((message->place == UNBORN || message->place == DEFERRED) && message->due_at <= day_ms) {
        message->place = ACTIVE;
    }

    if (message->place == ACTIVE && day_ms < destination->suspended_until) {
        memcpy(message->reason, destination->reason, REASON_MAX);
        message->had_mishap |= strstr(message->reason, DEFERRAL_MARK) == NULL;
        move_to_deferred_queue(message);
    }
    if (message->place == UNBORN || message->place == DEFERRED) {
        next_run_at = MIN(next_run_at, message->due_at);
    }
}

static struct message *find_next_message(void) {
    struct message *next = NULL;
    for (int i = 0; i < plan.messages; i++) {
        struct message *message = &plan.message[i];
        if (message->place == ACTIVE &&
            destinations[message->domain].deliveries < plan.concurrency &&
            (next == NULL || message->due_at < next->due_at)) {
            next = message;
        }
    }
    return next;
}

void postfix_step(void) {
    if (day_ms < next_run_at) {
        return;
    }

    next_run_at = INT64_MAX;
    for (int i = 0; i < plan.messages; i++) {
        activate_if_due(&plan.message[i]);
    }

    struct message *message;
    while ((message = find_next_message()) != NULL && smtp_deliver(message)) {
        message->place = IN_DELIVERY;
        destinations[message->domain].deliveries++;
    }
}

static void list_message(FILE *out, const struct message *message) {
    fprintf(out,
            "{\"queue_name\":\"%s\",\"queue_id\":\"M%d\",\"arrival_time\":%lld,\"sender\":\"a@s%"
            "d\",\"recipients\":[",
            message->place == DEFERRED ? "deferred" : "active", message->number,
            wall_time(message->born_at), message->sender);
    for (int i = 0; i < message->recipients; i++) {
        fprintf(out, "%s{\"address\":\"%d@%s\"", i > 0 ? "," : "", i,
                domains[message->domain].name);
        if (message->reason[0] != '\0') {
            fprintf(out, ",\"delay_reason\":\"%s\"", message->reason);
        }
        fputc('}', out);
    }
    fputs("]}\n", out);
}

void postfix_list_queue(FILE *out) {
    for (int i = 0; i < plan.messages; i++) {
        if (plan.message[i].place != UNBORN && plan.message[i].place != GONE) {
            list_message(out, &plan.message[i]);
        }
    }
}
