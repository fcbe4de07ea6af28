/* SPDX-License-Identifier: MIT */
/* Warn while a message with more recipients than a limit ever admits is queued, and retry it when
 * that limit has risen, or Postfix was reloaded and may now send it in parts. Such a message is not
 * in the backlog (backlog.h), where it would never leave the head of its line. */
#include "tools/adapters/postfix/watcher/queue/oversized.h"

#include <stdio.h>
#include <string.h>

#include <jansson.h>

#include "base/macros.h"
#include "shm/monitor/limit_command.h"
#include "shm/monitor/mail/report.h"
#include "shm/util/text.h"
#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/base/problems.h"
#include "tools/adapters/postfix/watcher/base/segment.h"
#include "tools/adapters/postfix/watcher/base/settings.h"
#include "tools/adapters/postfix/watcher/queue/flush.h"
#include "tools/adapters/postfix/watcher/queue/table.h"

enum {
    WARNING_BYTES = 1024, /* as in a report; the command at its end must not be cut */
    OTHERS_NAMED = 5,     /* further messages in one warning */
    MESSAGES_MAX = 1000,  /* further ones wait for Postfix's own retry */
    CHECK_EVERY_MS = 3000 /* also the time that Postfix gets to defer a message */
};

struct oversized {
    struct keyed keyed; /* by the queue ID */
    char queue_id[QUEUE_ID_BYTES];
    char service[SERVICE_BYTES], sender[SENDER_BYTES], domain[NAME_BYTES], host[NAME_BYTES];
    char about[SLOTSHARE_COUNTER_MAX + 1]; /* the counter of the limit that is too small */
    unsigned recipients;                   /* of the refused delivery */
    size_t queued_recipients;              /* of all its deliveries */
    bool is_before_reload;                 /* Postfix was reloaded after the refusal */
    int64_t refused_at;
    int64_t seen_at; /* when it was last known to be queued */
};

static struct table messages;

static void read_route(const struct oversized *message, struct route *out) {
    route_init_and_read_limits(out, message->service, message->sender, message->domain,
                               message->host, message->recipients);
}

/* An edit can rename that limit, or make another one the smallest. */
static void note_smallest_limit(struct oversized *message, const struct route *route) {
    struct slotshare_limit limit;
    const bool is_found = route_find_smallest_limit(route, message->recipients, &limit);

    (void)snprintf(message->about, sizeof message->about, "%s",
                   is_found ? limit.counter : "recipients");
}

/* Name the other messages under the same limit, which senders can share.
 * @return their recipients */
static size_t write_other_messages(FILE *out, const struct oversized *message) {
    size_t recipients = 0;
    unsigned count = 0;

    TABLE_FOREACH(struct oversized, other, &messages) {
        if (other == message || strcmp(other->about, message->about) != 0) {
            continue;
        }
        recipients += other->queued_recipients;
        if (++count <= OTHERS_NAMED) {
            fprintf(out, "%s %s", count == 1 ? " Neither can" : ",", other->queue_id);
        }
    }

    if (count > OTHERS_NAMED) {
        fprintf(out, " and %u more", count - OTHERS_NAMED);
    }
    fputs(count > 0 ? "." : "", out);
    return recipients;
}

/* Say which limit is too small, and how to raise it or to split the mail. */
static void write_warning(FILE *out, const struct oversized *message) {
    enum { LEAST_PART = 2 }; /* with 1, Postfix's limits of concurrency apply to each recipient */
    struct slotshare_limit limit;
    struct route route;

    read_route(message, &route);
    if (!route_find_smallest_limit(&route, message->recipients, &limit)) {
        fprintf(out, "%s: the message has %u recipients, which was more than a limit allowed",
                message->queue_id, message->recipients);
        return;
    }

    fprintf(out,
            "%s: %s: the message has %u recipients, but the limit allows only %d, so it cannot "
            "leave.",
            message->queue_id, limit.counter, message->recipients, limit.limit);
    const size_t recipients = message->queued_recipients + write_other_messages(out, message);
    if (limit.limit >= LEAST_PART) {
        fprintf(
            out,
            " To split all mail: 'postconf -e %s_destination_recipient_limit=%d; postfix reload'.",
            route.service, limit.limit);
    }

    const struct slotshare_detail detail =
        limits_read_details(segment.handle, &limit, route.binding);
    const struct limit_subject subject = {.counter = limit.counter,
                                          .detail = &detail,
                                          .name = settings->place.name,
                                          .directory = settings->place.directory};
    if (limit_command_reach(&subject, LIMIT_RAISE) != LIMIT_REACH_NONE) {
        /* Smaller messages can use up the present limit before the operator raises it. */
        const int used = MAX(limit.limit, MAX(limit.cluster_in_use, limit.in_use));
        char number[sizeof "18446744073709551615"];
        (void)snprintf(number, sizeof number, "%zu", (size_t)used + recipients);
        fputs(" To raise the limit: ", out);
        (void)limit_command_write_set(out, &subject, LIMIT_RAISE, number, "1d");
    } else if (detail.cause == SLOTSHARE_CAUSE_OVERRIDE) {
        fputs(" To end the override: ", out);
        (void)limit_command_write_end(out, &subject, SLOTSHARE_REFUSAL_RECIPIENTS);
    } else {
        fprintf(out, " To raise the limit, edit %s:%u", detail.file, detail.line);
    }
}

/* @return `out` */
static const char *format_warning(const struct oversized *message, char out[WARNING_BYTES]) {
    memset(out, 0, WARNING_BYTES);
    FILE *text = fmemopen(out, WARNING_BYTES - 1, "w");
    if (text != NULL) {
        write_warning(text, message);
        (void)fclose(text);
    }
    return text_make_printable(out);
}

void oversized_add(const char *queue_id, const struct route *route, unsigned recipients) {
    const uint64_t key = table_key(0, queue_id);
    struct oversized *message = table_count(&messages) < MESSAGES_MAX
                                    ? table_find_or_add(&messages, key, sizeof *message)
                                    : table_find(&messages, key);
    if (message == NULL) {
        return;
    }

    (void)snprintf(message->queue_id, sizeof message->queue_id, "%s", queue_id);
    (void)snprintf(message->service, sizeof message->service, "%s", route->service);
    (void)snprintf(message->sender, sizeof message->sender, "%s", route->sender);
    (void)snprintf(message->domain, sizeof message->domain, "%s", route->domain);
    (void)snprintf(message->host, sizeof message->host, "%s", route->host);
    message->recipients = recipients;
    message->queued_recipients = MAX(message->queued_recipients, recipients);
    message->is_before_reload = false;
    message->refused_at = now;
    message->seen_at = now;
    note_smallest_limit(message, route);

    char warning[WARNING_BYTES];
    problem_set(PROBLEM_RECIPIENTS, "%s", format_warning(message, warning));
}

void oversized_note_message(const struct listed_message *listed) {
    if (listed->is_held || table_count(&messages) == 0) {
        return;
    }

    struct oversized *message = table_find(&messages, table_key(0, listed->queue_id));
    if (message != NULL) {
        message->seen_at = now;
        message->queued_recipients = json_array_size(json_object_get(listed->line, "recipients"));
    }
}

void oversized_end_listing(int64_t began_at) {
    TABLE_FOREACH(struct oversized, message, &messages) {
        if (message->seen_at < began_at) {
            table_delete(&messages, message);
        }
    }
}

static bool has_warning_like(const struct mail_report *report, size_t first,
                             const struct oversized *message) {
    for (size_t i = first; i < report->warnings; i++) {
        if (strcmp(report->warning[i].sender, message->sender) == 0 &&
            strcmp(report->warning[i].about, message->about) == 0) {
            return true;
        }
    }
    return false;
}

void oversized_add_to_report(struct mail_report *report) {
    const size_t first = report->warnings;

    TABLE_FOREACH(struct oversized, message, &messages) {
        if (report->warnings < MAIL_REPORT_WARNINGS && !has_warning_like(report, first, message)) {
            char warning[WARNING_BYTES];
            mail_report_add_sender_warning(report, message->about, message->sender,
                                           format_warning(message, warning));
        }
    }
}

void oversized_note_postfix_reload(void) {
    TABLE_FOREACH(struct oversized, message, &messages) {
        message->is_before_reload = true;
    }
}

static bool may_fit_now(struct oversized *message) {
    if (message->is_before_reload) {
        return true;
    }

    struct route route;
    read_route(message, &route);
    note_smallest_limit(message, &route);
    return route.result == SLOTSHARE_OK &&
           route_max_recipients(&route, message->recipients) == message->recipients;
}

void oversized_retry_what_fits(void) {
    static int64_t due_at;
    if (now < due_at) {
        return;
    }

    TABLE_FOREACH(struct oversized, message, &messages) {
        if (now - message->refused_at < CHECK_EVERY_MS || !may_fit_now(message)) {
            continue;
        }
        if (!flush_has_room()) {
            return; /* go on in the next pass */
        }

        flush_message(message->queue_id);
        table_delete(&messages, message);
        backlog_expect_more_deferrals(); /* for a listing, which ends the warning */
    }
    due_at = now + CHECK_EVERY_MS;
}
