/* SPDX-License-Identifier: MIT */
/* Warn while a message with more recipients than a limit ever admits is queued, and retry it when
 * that limit has risen, or Postfix was reloaded and may now send it in parts. Such a message is not
 * in the backlog (backlog.h), where it would never leave the head of its line. */
#include "tools/adapters/postfix/watcher/queue/oversized.h"

#include <stdio.h>
#include <string.h>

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
    MESSAGES_MAX = 1000,  /* further ones wait for Postfix's own retry */
    CHECK_EVERY_MS = 3000 /* also the time that Postfix gets to defer a message */
};

struct oversized {
    struct keyed keyed; /* by the queue ID */
    char queue_id[QUEUE_ID_BYTES];
    char service[SERVICE_BYTES], sender[SENDER_BYTES], domain[NAME_BYTES], host[NAME_BYTES];
    char warning[WARNING_BYTES];
    char about[SLOTSHARE_COUNTER_MAX + 1]; /* the counter of the limit that is too small */
    unsigned recipients;
    bool is_before_reload; /* Postfix was reloaded after the refusal */
    int64_t refused_at;
    int64_t seen_at; /* when it was last known to be queued */
};

static struct table messages;

/* Say which limit is too small, and how to raise it or to split the mail. */
static void write_warning(FILE *out, const struct route *route, unsigned recipients,
                          char about[SLOTSHARE_COUNTER_MAX + 1]) {
    enum { LEAST_PART = 2 }; /* with 1, Postfix's limits of concurrency apply to each recipient */
    struct slotshare_limit limit;
    if (!route_find_smallest_limit(route, recipients, &limit)) {
        fprintf(out, "the message has %u recipients, which is more than a limit allows",
                recipients);
        return;
    }

    (void)snprintf(about, SLOTSHARE_COUNTER_MAX + 1, "%s", limit.counter);
    fprintf(out,
            "%s: the message has %u recipients, but the limit allows only %d, so it cannot leave.",
            limit.counter, recipients, limit.limit);
    if (limit.limit >= LEAST_PART) {
        fprintf(
            out,
            " To split all mail: 'postconf -e %s_destination_recipient_limit=%d; postfix reload'.",
            route->service, limit.limit);
    }

    const struct slotshare_detail detail =
        limits_read_details(segment.handle, &limit, route->binding);
    const struct limit_subject subject = {.counter = limit.counter,
                                          .detail = &detail,
                                          .name = settings->place.name,
                                          .directory = settings->place.directory};
    if (limit_command_reach(&subject, LIMIT_RAISE) != LIMIT_REACH_NONE) {
        char number[sizeof "-9223372036854775808"];
        (void)snprintf(number, sizeof number, "%lld",
                       (long long)MAX(limit.cluster_in_use, limit.in_use) + recipients);
        fputs(" To raise the limit: ", out);
        (void)limit_command_write_set(out, &subject, LIMIT_RAISE, number, "1d");
    } else if (detail.cause == SLOTSHARE_CAUSE_OVERRIDE) {
        fputs(" To end the override: ", out);
        (void)limit_command_write_end(out, &subject, SLOTSHARE_REFUSAL_RECIPIENTS);
    } else {
        fprintf(out, " To raise the limit, edit %s:%u", detail.file, detail.line);
    }
}

void oversized_add(const char *queue_id, const struct route *route, unsigned recipients) {
    const uint64_t key = table_key(0, queue_id);
    struct oversized *message = table_count(&messages) < MESSAGES_MAX
                                    ? table_find_or_add(&messages, key, sizeof *message)
                                    : table_find(&messages, key);

    char warning[WARNING_BYTES] = "";
    char about[SLOTSHARE_COUNTER_MAX + 1] = "recipients";
    FILE *text = fmemopen(warning, sizeof warning - 1, "w");
    if (text != NULL) {
        fprintf(text, "%s: ", queue_id);
        write_warning(text, route, recipients, about);
        (void)fclose(text);
    }

    problem_set(PROBLEM_RECIPIENTS, "%s", text_make_printable(warning));
    if (message == NULL) {
        return;
    }

    (void)snprintf(message->queue_id, sizeof message->queue_id, "%s", queue_id);
    (void)snprintf(message->service, sizeof message->service, "%s", route->service);
    (void)snprintf(message->sender, sizeof message->sender, "%s", route->sender);
    (void)snprintf(message->domain, sizeof message->domain, "%s", route->domain);
    (void)snprintf(message->host, sizeof message->host, "%s", route->host);
    memcpy(message->warning, warning, sizeof warning);
    memcpy(message->about, about, sizeof about);
    message->recipients = recipients;
    message->is_before_reload = false;
    message->refused_at = now;
    message->seen_at = now;
}

void oversized_note_message(const struct listed_message *listed) {
    if (listed->is_held || table_count(&messages) == 0) {
        return;
    }

    struct oversized *message = table_find(&messages, table_key(0, listed->queue_id));
    if (message != NULL) {
        message->seen_at = now;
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
        if (!has_warning_like(report, first, message)) {
            mail_report_add_sender_warning(report, message->about, message->sender,
                                           message->warning);
        }
    }
}

void oversized_note_postfix_reload(void) {
    TABLE_FOREACH(struct oversized, message, &messages) {
        message->is_before_reload = true;
    }
}

static bool may_fit_now(const struct oversized *message) {
    if (message->is_before_reload) {
        return true;
    }

    struct route route;
    route_init_and_read_limits(&route, message->service, message->sender, message->domain,
                               message->host, message->recipients);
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
