/* SPDX-License-Identifier: MIT */
#include "shm/monitor/mail/receiver_health.h"

#include <stdio.h>
#include <string.h>

#include "base/macros.h"
#include "shm/monitor/mail/limits.h"
#include "shm/monitor/mail/reports.h"
#include "shm/util/text.h"

enum {
    RECEIVERS = 512, /* large ones stay, because they are used often */
    FORGET_S = 7200, /* longer than Postfix's longest pause between two attempts */
    SILENCE_S = 20,
    GREYLISTING_S = 900,
    LARGE_PERCENT = 5,
    RECOVERY = 5, /* accepted messages in a row that end a run of refusals */
    REPORTED_MAX = 3,
};

/* A time in which nine in ten attempts were refused. All 0: there is none. */
struct refusals {
    int64_t began_at, last_at;
    int64_t attempts_before; /* of all mail, at began_at */
    int64_t deferred, rejected, accepted, accepted_in_a_row;
    uint64_t message[MAIL_MANY_MESSAGES]; /* hashes of the first refused messages */
    size_t messages;
    bool outlasts_greylisting;
    char reply[MAIL_REPLY_BYTES];
};

static struct receiver {
    uint64_t key;
    int64_t used_at; /* in attempts */
    enum { RECEIVER_NEW, RECEIVER_REPLIED, RECEIVER_FAILED } state;
    char domain[256];
    struct refusals refusals;
} receivers[RECEIVERS];

/* The failures since the last reply of any receiver. */
static struct silence {
    int64_t replied_at; /* 0: there was none yet */
    int64_t first_at, last_at;
    int64_t lost;     /* receivers that had replied before */
    int64_t unknown;  /* other receivers, of new mail */
    int64_t of_relay; /* attempts */
} silence;

static struct refusals of_all_mail;
static int64_t attempts;

static bool is_known(const char *text) {
    return text != NULL && *text != '\0';
}

/* ---- no receiver is reachable ---- */

static bool has_enough_failures(void) {
    const int64_t needed = silence.replied_at != 0 ? 5 : 3;
    return silence.lost >= 2 || silence.of_relay >= 3 || silence.lost + silence.unknown >= needed;
}

static void note_failure(struct receiver *receiver, const struct delivery_result *result,
                         int64_t now_s) {
    enum { FIRST_ATTEMPT_S = 290 }; /* mail servers retry after five minutes, or later */
    const bool is_new_mail = result->age_s < MIN(FIRST_ATTEMPT_S, now_s - silence.replied_at);
    if (now_s - silence.last_at > FORGET_S) {
        silence = (struct silence){.replied_at = silence.replied_at};
    }

    if (!has_enough_failures()) {
        silence.first_at = now_s;
    }
    silence.last_at = now_s;
    silence.of_relay += result->is_relay;
    if (receiver->state == RECEIVER_REPLIED) {
        silence.lost++;
        receiver->state = RECEIVER_FAILED;
    } else if (receiver->state == RECEIVER_NEW && is_new_mail) {
        silence.unknown++;
        receiver->state = RECEIVER_FAILED;
    }
}

/* ---- a receiver refuses ---- */

static void note_refused_message(struct refusals *run, const char *name, int64_t now_s) {
    const uint64_t hash = is_known(name) ? limits_hash_name(name) : (uint64_t)attempts;
    for (size_t i = 0; i < run->messages; i++) {
        if (run->message[i] == hash) {
            run->outlasts_greylisting |= now_s - run->began_at >= GREYLISTING_S;
            return;
        }
    }

    if (run->messages < ARRAY_SIZE(run->message)) {
        run->message[run->messages++] = hash;
    }
}

static void note_reply(struct refusals *run, const struct delivery_result *result, int64_t now_s) {
    if (result->outcome == MAIL_ACCEPTED) {
        run->accepted++;
        run->accepted_in_a_row++;
        if (9 * run->accepted > run->deferred + run->rejected ||
            run->accepted_in_a_row == RECOVERY) {
            *run = (struct refusals){0};
        }
        return;
    }

    if (run->messages == 0 || now_s - run->last_at > FORGET_S) {
        *run = (struct refusals){.began_at = now_s, .attempts_before = attempts};
    }
    run->last_at = now_s;
    run->accepted_in_a_row = 0;
    run->rejected += result->outcome == MAIL_REJECTED;
    run->deferred += result->outcome != MAIL_REJECTED;
    (void)snprintf(run->reply, sizeof run->reply, "%s", result->reply);
    run->reply[strcspn(run->reply, "\r\n")] = '\0';
    note_refused_message(run, result->message, now_s);
}

static void report_refusals(json_t *list, const char *domain, const struct refusals *run,
                            int64_t now_s) {
    if (now_s - run->last_at <= FORGET_S) {
        (void)json_array_append_new(list, json_pack("{s:o, s:I, s:o}", "name",
                                                    text_to_json_string(domain), "for_s",
                                                    (json_int_t)(now_s - run->began_at), "reply",
                                                    text_to_json_string(run->reply)));
    }
}

static void report_if_refusing(json_t *list, const char *domain, const struct refusals *run,
                               int64_t now_s) {
    const int64_t refused = run->deferred + run->rejected;
    const bool is_large = run->messages == MAIL_MANY_MESSAGES &&
                          100 * refused >= LARGE_PERCENT * (attempts - run->attempts_before);
    const bool is_firm = run->rejected >= MAIL_MANY_MESSAGES || run->outlasts_greylisting;
    if (is_large && is_firm) {
        report_refusals(list, domain, run, now_s);
    }
}

/* Find the receiver that was used last before this attempt. @return NULL: none */
static const struct receiver *find_replying_before(int64_t attempt) {
    const struct receiver *last = NULL;
    for (const struct receiver *each = receivers; each < receivers + RECEIVERS; each++) {
        if (each->state == RECEIVER_REPLIED && each->used_at < attempt &&
            (last == NULL || each->used_at > last->used_at)) {
            last = each;
        }
    }
    return last;
}

/* Where bounces leave by SMTP, half of a blocklisted host's mail is accepted. So count receivers.
 */
static void report_if_most_receivers_reject(json_t *list, int64_t now_s) {
    enum { REJECTING = 20, OTHERS_MAX = 2 };
    int rejecting = 0, others = 0;
    for (const struct receiver *each = find_replying_before(INT64_MAX);
         each != NULL && others <= OTHERS_MAX; each = find_replying_before(each->used_at)) {
        if (each->refusals.messages == 0) {
            others++;
        } else if (each->refusals.rejected > 0 && ++rejecting == REJECTING) {
            report_refusals(list, "", &each->refusals, now_s);
            return;
        }
    }
}

/* ---- both ---- */

/* A content filter on this host replies whatever becomes of the mail afterwards. */
static bool is_this_host(const char *host) {
    return is_known(host) && (strcmp(host, "127.0.0.1") == 0 || strcmp(host, "::1") == 0 ||
                              strcmp(host, "localhost") == 0);
}

static struct receiver *find_or_replace_oldest(const char *domain) {
    const uint64_t key = limits_hash_name(domain);
    struct receiver *oldest = receivers;
    for (struct receiver *each = receivers; each < receivers + RECEIVERS; each++) {
        if (each->key == key) {
            return each;
        }
        if (each->used_at < oldest->used_at) {
            oldest = each;
        }
    }

    *oldest = (struct receiver){.key = key};
    (void)snprintf(oldest->domain, sizeof oldest->domain, "%s", domain);
    return oldest;
}

void receiver_health_note(const struct delivery_result *result, int64_t now_s) {
    const char *domain = is_known(result->domain) ? result->domain : result->host;
    if (!is_known(domain) || (is_this_host(result->host) && !result->is_relay)) {
        return;
    }

    struct receiver *receiver = find_or_replace_oldest(domain);
    receiver->used_at = ++attempts;

    if (result->outcome == MAIL_UNREACHABLE) {
        note_failure(receiver, result, now_s);
    } else if (result->outcome == MAIL_ACCEPTED || is_known(result->reply)) {
        silence = (struct silence){.replied_at = now_s};
        receiver->state = RECEIVER_REPLIED;
        const bool is_of_mailbox =
            result->outcome != MAIL_ACCEPTED && mail_reply_refuses_mailbox(result->reply);
        if (!is_of_mailbox) {
            note_reply(&receiver->refusals, result, now_s);
        }
        if (!is_of_mailbox || result->outcome == MAIL_REJECTED) {
            note_reply(&of_all_mail, result, now_s);
        }
    }
}

void receiver_health_report(json_t *report, int64_t now_s) {
    const int64_t silent_s = now_s - silence.first_at;
    if (has_enough_failures() && silent_s >= SILENCE_S && now_s - silence.last_at <= FORGET_S) {
        (void)json_object_set_new(report, "unreachable_s", json_integer(silent_s));
    }

    json_t *list = json_array();
    for (size_t i = 0; i < RECEIVERS && json_array_size(list) < REPORTED_MAX; i++) {
        report_if_refusing(list, receivers[i].domain, &receivers[i].refusals, now_s);
    }
    /* In a quiet hour, all attempts can be retries of what a few small domains defer. */
    if (json_array_size(list) == 0 && of_all_mail.rejected >= MAIL_MANY_MESSAGES) {
        report_if_refusing(list, "", &of_all_mail, now_s);
    }
    if (json_array_size(list) == 0) {
        report_if_most_receivers_reject(list, now_s);
    }
    (void)json_object_set_new(report, "refusing", list);
}
