/* SPDX-License-Identifier: MIT */
/*
 * Find the receivers that accept no mail. The header has the rule.
 *
 * Each receiver has a *run*: its failures since it last accepted a message. receiver_health_note()
 * decides to which receivers an attempt belongs, and ends or extends their runs.
 * receiver_health_report() lists the receivers whose run is long enough.
 *
 * The state is in static tables of a fixed size. When one is full, a new receiver displaces one
 * that was not used for long (shm/util/cache.h).
 */
#include "shm/monitor/mail/receiver_health.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/macros.h"
#include "conf/base/local_user.h"
#include "shm/monitor/mail/cut_off.h"
#include "shm/monitor/mail/limits.h"
#include "shm/util/cache.h"

enum {
    FAILURES_NEEDED = 4, /* after so many failed sessions, Postfix defers further mail untried */
    FAILURES_NEEDED_OF_DOMAIN = 100, /* failed messages needed at a domain that no limit names */
    PATIENCE_S = 120,    /* a receiver is not failing for so long after it has accepted mail */
    GREYLISTING_S = 900, /* replies 4xx count only once they have lasted so long */
};

/* The failures since a receiver has last accepted mail. All 0: there is none. */
struct run {
    int64_t began_at, last_at;                  /* the first and the last failure */
    uint32_t failed[FAILURES_NEEDED_OF_DOMAIN]; /* hashes of the first messages */
    size_t count;              /* different messages that have failed, up to `needed` */
    size_t needed;             /* so many make the receiver failing */
    size_t firm;               /* attempts without a 4xx reply, which cannot be greylisting */
    struct mail_failing shown; /* its entry in the report */

    /* The names of the last attempt. */
    char binding[SLOTSHARE_BINDING_MAX + 1];
    char domain[SLOTSHARE_DOMAIN_MAX + 1], host[SLOTSHARE_DOMAIN_MAX + 1];
};

struct receiver {
    struct cached cached;
    int64_t patient_until; /* it is not failing before this time, because it has accepted mail */
    struct run run;
};

static struct receiver relay;
static struct receiver filter;
static struct receiver other_domains; /* all that no limit names, as one receiver */

/* Domains have their own table, so that a campaign's many small ones displace no limit. */
static struct receiver named_limits[256];
static struct receiver domains[512];

/* Return `text`, or `other` if it is NULL or empty. */
static const char *text_or(const char *text, const char *other) {
    return text != NULL && *text != '\0' ? text : other;
}

/* ---- the rule ---- */

/* Count a message that has failed, unless it is a retry. One without a name always counts. */
static void count_once(struct run *run, const char *message) {
    const uint32_t hash = (uint32_t)limits_hash_name(message);

    for (size_t i = 0; i < run->count && *message != '\0'; i++) {
        if (run->failed[i] == hash) {
            return;
        }
    }

    if (run->count < run->needed) {
        run->failed[run->count++] = hash;
    }
}

/* Keep what the report says about the last failure, and the names for is_paused(). */
static void remember_failure(struct receiver *receiver, const char *name,
                             const struct delivery_result *result) {
    struct run *run = &receiver->run;

    run->shown.is_relay = receiver == &relay;
    run->shown.is_unreachable = result->outcome == MAIL_UNREACHABLE;
    (void)snprintf(run->shown.name, sizeof run->shown.name, "%s", name);
    (void)snprintf(run->shown.reply, sizeof run->shown.reply, "%.*s",
                   (int)strcspn(result->reply, "\r\n"), result->reply);

    (void)snprintf(run->binding, sizeof run->binding, "%s", text_or(result->to.binding, ""));
    (void)snprintf(run->domain, sizeof run->domain, "%s", text_or(result->to.domain, ""));
    (void)snprintf(run->host, sizeof run->host, "%s", text_or(result->to.host, ""));
}

/* End or extend the run of one receiver. @param needed  as in struct run */
static void note_attempt(struct receiver *receiver, const char *name, size_t needed,
                         const struct delivery_result *result, int64_t now_s) {
    struct run *run = &receiver->run;
    if (result->outcome == MAIL_ACCEPTED) {
        receiver->patient_until = now_s + PATIENCE_S;
        *run = (struct run){0};
        return;
    }

    if (run->count == 0 || now_s - run->last_at > FAILURE_LIFETIME_S) {
        *run = (struct run){.began_at = now_s, .needed = needed};
    }
    run->last_at = now_s;
    if (*result->reply != '4') {
        run->firm++;
    }
    count_once(run, result->message);
    remember_failure(receiver, name, result);
}

static bool is_failing(const struct receiver *receiver, int64_t now_s) {
    const struct run *run = &receiver->run;
    if (run->count == 0 || now_s - run->last_at > FAILURE_LIFETIME_S) {
        return false;
    }

    const bool may_greylist = run->firm < run->needed && now_s - run->began_at < GREYLISTING_S;
    return run->count >= run->needed && now_s >= receiver->patient_until && !may_greylist;
}

/* ---- who the receiver is ---- */

static struct receiver *find_or_add_receiver(struct receiver *table, size_t count, const char *name,
                                             int64_t now_s) {
    const uint64_t key = limits_hash_name(name);
    struct receiver *receiver = cache_place(table, count, sizeof *table, key);

    if (receiver->cached.key != key) {
        *receiver = (struct receiver){.cached.key = key};
    }
    receiver->cached.used_at = now_s;
    return receiver;
}

/* Note the attempt at each limit that names its receiver. @return false: there is none */
static bool note_at_named_limits(slotshare *handle, const struct delivery_result *result,
                                 int64_t now_s) {
    const struct slotshare_connection anywhere = {
        .binding = result->to.binding, .domain = "any.invalid", .host = "any.invalid"};
    struct slotshare_explanation limits;
    struct slotshare_explanation common; /* the limits that apply to any receiver */

    if (handle == NULL || slotshare_explain(handle, &result->to, &limits) != SLOTSHARE_OK ||
        slotshare_explain(handle, &anywhere, &common) != SLOTSHARE_OK) {
        return false;
    }

    /* A section can have several limits. Take them off the end, and use only the first of each. */
    bool is_named = false;
    while (limits.count > 0) {
        limits.count--;
        const struct slotshare_limit *limit = &limits.counter[limits.count];
        const bool comes_again = limits_have_section(&limits, limit->section);
        if (comes_again || !limit_names_receiver(limit, &common)) {
            continue;
        }

        char name[SLOTSHARE_COUNTER_MAX + 1];
        mail_row_name(limit->counter, name);
        note_attempt(find_or_add_receiver(named_limits, ARRAY_SIZE(named_limits), name, now_s),
                     name, FAILURES_NEEDED, result, now_s);
        is_named = true;
    }
    return is_named;
}

static bool is_this_host(const char *host) {
    return strcmp(host, "127.0.0.1") == 0 || strcmp(host, "::1") == 0 ||
           strcmp(host, "localhost") == 0;
}

/* Mail for this host goes to a parked domain, or to a program that replies whatever becomes of the
 * mail. Neither says anything about receivers. */
static bool stays_on_this_host(const char *host, const struct delivery_result *attempt) {
    return is_this_host(host) && !attempt->is_relay && !attempt->is_of_worker;
}

/* `slotshare notify` runs as the same user as the holders. The failure of a notice must not raise
 * an alarm, which would cause the next one. */
static bool is_notice(const struct delivery_result *attempt) {
    return attempt->sender != NULL && local_user_is_self(attempt->sender);
}

void receiver_health_note(slotshare *handle, const struct delivery_result *result, int64_t now_s) {
    const char *host = text_or(result->to.host, text_or(result->to.domain, ""));
    const char *domain = text_or(result->to.domain, host);
    struct delivery_result attempt = *result;
    attempt.reply = text_or(result->reply, "");
    attempt.message = text_or(result->message, "");
    const bool is_accepted = attempt.outcome == MAIL_ACCEPTED;

    if (attempt.is_filter) {
        note_attempt(&filter, MAIL_CONTENT_FILTER, FAILURES_NEEDED, &attempt, now_s);
        return;
    }
    if (is_accepted && handle != NULL) {
        (void)slotshare_report_for(handle, NULL, &attempt.to, SLOTSHARE_REPORT_ACCEPTED, "");
    }

    if (*domain == '\0' || stays_on_this_host(host, &attempt) ||
        (!is_accepted && is_notice(&attempt))) {
        return;
    }

    cut_off_note(domain, &attempt, now_s);
    if (attempt.is_bounce || (!is_accepted && mail_reply_refuses_mailbox(attempt.reply))) {
        return;
    }

    if (attempt.is_relay) {
        note_attempt(&relay, host, FAILURES_NEEDED, &attempt, now_s);
        return;
    }

    /* A domain that no limit names has a run of its own, in which only failures with a reply count.
     * Its rejections also count for all such domains together. */
    const bool is_named = note_at_named_limits(handle, &attempt, now_s);
    if (is_accepted || (!is_named && *attempt.reply != '\0')) {
        note_attempt(find_or_add_receiver(domains, ARRAY_SIZE(domains), domain, now_s), domain,
                     FAILURES_NEEDED_OF_DOMAIN, &attempt, now_s);
    }
    if (!is_named && (is_accepted || *attempt.reply == '5')) {
        attempt.message = domain; /* so that each domain counts once */
        note_attempt(&other_domains, "", FAILURES_NEEDED, &attempt, now_s);
    }
}

void receiver_health_forget_relay(void) {
    relay.run = (struct run){0};
    cut_off_forget_relay();
}

void receiver_health_forget_filter(void) {
    filter.run = (struct run){0};
}

/* ---- the report ---- */

/* Return whether the receiver's limit is closed. A pace does not count, because it closes by
 * itself. Nor does a stopped sender, which leaves the receiver open. */
static bool is_paused(slotshare *handle, const struct run *run) {
    struct slotshare_connection to = {.binding = text_or(run->binding, NULL),
                                      .domain = text_or(run->domain, NULL),
                                      .host = text_or(run->host, NULL)};
    struct slotshare_explanation why;
    struct limits_view limits;

    if (handle == NULL ||
        limits_read(handle, &to, /* recipients = */ 1, &why, &limits) != SLOTSHARE_OK) {
        return false;
    }

    for (const struct bound *bound = limits.bound; bound < limits.bound + limits.count; bound++) {
        if (bound->is_closed && !bound_is_pace(bound) && !bound_is_by_sender(bound)) {
            return true;
        }
    }
    return false;
}

/* Add the failing ones among `count` receivers to the report. If the limit of one is closed, end
 * its run instead. */
static void report_failing_receivers(slotshare *handle, struct mail_report *report,
                                     struct receiver *table, size_t count, int64_t now_s) {
    for (struct receiver *receiver = table; receiver < table + count; receiver++) {
        struct run *run = &receiver->run;
        if (!is_failing(receiver, now_s)) {
            continue;
        }

        /* If the whole host is cut off, the report says that instead. */
        const bool is_covered = run->shown.is_unreachable && report->unreachable_s > 0;
        if (is_paused(handle, run)) {
            *run = (struct run){0};
        } else if (!is_covered && report->failings < MAIL_REPORT_FAILING) {
            run->shown.for_s = now_s - run->began_at;
            report->failing[report->failings++] = run->shown;
        }
    }
}

void receiver_health_report(slotshare *handle, struct mail_report *report, int64_t now_s) {
    report->unreachable_s = cut_off_seconds(now_s);
    report->is_judged = true;

    report_failing_receivers(handle, report, &relay, /* count = */ 1, now_s);
    report_failing_receivers(handle, report, &filter, /* count = */ 1, now_s);
    report_failing_receivers(handle, report, &other_domains, /* count = */ 1, now_s);
    report_failing_receivers(handle, report, named_limits, ARRAY_SIZE(named_limits), now_s);
    report_failing_receivers(handle, report, domains, ARRAY_SIZE(domains), now_s);
}
