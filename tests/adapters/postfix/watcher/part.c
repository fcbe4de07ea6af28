/* SPDX-License-Identifier: MIT */
#include "tests/adapters/postfix/watcher/part.h"

enum {
    BURST = 30,
    SMALL_BURST = 23,
    LARGE = 50, /* recipients: the most of one delivery */
    TRICKLE = 60,
    TRICKLE_MS = 3000,
    CAMPAIGN = 75,
    LATER_AT_MS = 100000,
    LATER_WAITS_MS = 765000, /* at most: two pauses, and 45 s for each of 15 messages */
    URGENT = 2,
    URGENT_WAITS_MS = 45000, /* at most: a few turns and a short pause */
    RATE_MS = 3000,          /* between two accepted messages */
    QUOTA_MS = 200000,       /* long enough for a probe */
    WINDOW_MS = 300000,      /* of the quota that a large message waits for */
    OPEN_AT_MS = 320000,     /* a new host has waited out that window */
    STEADY_MS = 10000,
    RETRY_WAITS_MS = 300000, /* at most: Postfix's back-off, two pauses, and other retries */
    BYSTANDER_MS = 25000     /* the burst takes less at the limit of connections */
};

static enum {
    BY_NOTHING,
    BY_DOMAIN,
    BY_SENDER,
    BY_MESSAGE,
    BY_AGE,
    BY_NOVELTY,
    BY_RATE,
    BY_QUOTA,
    BY_RATE_WITH_LARGE_MAIL
} kind;
static int64_t refuses_until;
static int64_t accepted_at;
static const struct message *accepted; /* under a quota, the receiver is asked twice */
static bool was_refused[SENDERS][DOMAINS];
static int64_t refused_at[MESSAGES_MAX]; /* 0: never */

/* One stream has a refused campaign, and later mail that is welcome. */
static void plan_mail_behind_campaign(void) {
    refuses_until = LATER_AT_MS + LATER_WAITS_MS;
    for (int i = 0; i < plan.messages; i++) {
        struct message *message = &plan.message[i];
        message->sender = 0;
        message->domain = DOMAIN_A;
        message->born_at = message->due_at = i < CAMPAIGN ? 0 : LATER_AT_MS;
    }
}

/* One stream is greylisted, and has new mail for each probe. */
static void plan_steady_mail(void) {
    refuses_until = INT64_MAX;
    for (int i = BURST; i < plan.messages; i++) {
        struct message *message = &plan.message[i];
        message->sender = 0;
        message->domain = DOMAIN_A;
        message->born_at = message->due_at = (int64_t)(i - BURST) * STEADY_MS;
    }
}

static bool is_urgent(const struct message *message) {
    return (kind == BY_RATE || kind == BY_QUOTA) && message->number >= plan.messages - URGENT;
}

/* One sender has a campaign, and then urgent mail. At a rate, one such message is for a second
 * domain, which was refused early and has no backlog of its own. */
static void plan_urgent_mail(void) {
    refuses_until = kind == BY_RATE ? INT64_MAX : QUOTA_MS;
    for (int i = 0; i < plan.messages; i++) {
        struct message *message = &plan.message[i];
        message->sender = 0;
        message->domain = DOMAIN_A;
        message->born_at = message->due_at = is_urgent(message) ? LATER_AT_MS / 2 : 0;
    }

    if (kind == BY_RATE) {
        plan.message[0].domain = plan.message[plan.messages - 1].domain = DOMAIN_B;
    }
}

/* A paced burst is followed by a message that needs its sender's whole quota. */
static void plan_large_mail(void) {
    refuses_until = INT64_MAX;
    plan.sender = (struct allowance){.most[RECIPIENTS] = LARGE, .window_ms = WINDOW_MS};
    plan.messages = SMALL_BURST + 1;
    plan.message[SMALL_BURST] =
        (struct message){.number = SMALL_BURST, .recipients = LARGE, .domain = DOMAIN_A};
    for (int i = 0; i < plan.messages; i++) {
        plan.message[i].born_at = plan.message[i].due_at =
            OPEN_AT_MS + (i < SMALL_BURST ? 0 : STEADY_MS);
    }
}

/* Nothing but a limit of connections delays the mail. The burst is in each kind of part. */
void part_choose(unsigned seed) {
    kind = BY_DOMAIN + (seed - PART_FIRST_SEED) % BY_RATE_WITH_LARGE_MAIL;
    refuses_until = chance(50) ? pick(10000, 90000) : TRICKLE * TRICKLE_MS + 2 * BYSTANDER_MS;
    plan.host[HOST_BIG] = (struct allowance){.most[CONNECTIONS] = pick(3, 5)};
    plan.sender = (struct allowance){0};
    plan.mishap_percent = plan.reload_percent = 0;
    plan.has_neighbour = false;

    plan.messages = BURST + TRICKLE;
    for (int i = 0; i < plan.messages; i++) {
        struct message *message = &plan.message[i];
        *message = (struct message){.number = i, .recipients = 1, .domain = DOMAIN_A};
        if (i >= BURST) {
            message->sender = pick(0, SENDERS - 1);
            message->domain = (enum domain_id)pick(DOMAIN_A, DOMAIN_B);
            message->born_at = message->due_at = pick(0, TRICKLE * TRICKLE_MS);
        }
    }
    if (kind == BY_AGE) {
        plan_mail_behind_campaign();
    } else if (kind == BY_NOVELTY) {
        plan_steady_mail();
    } else if (kind == BY_RATE || kind == BY_QUOTA) {
        plan_urgent_mail();
    } else if (kind == BY_RATE_WITH_LARGE_MAIL) {
        plan_large_mail();
    }
}

static bool is_in_part(const struct message *message) {
    switch (kind) {
    case BY_DOMAIN:
        return message->domain == DOMAIN_A;
    case BY_SENDER:
        return message->sender == 0;
    case BY_MESSAGE:
        return message->number < BURST || message->number % 40 == 0;
    case BY_AGE:
        return message->number < CAMPAIGN;
    case BY_NOVELTY:
        return refused_at[message->number] == 0 ||
               day_ms - refused_at[message->number] < BACKOFF_MS;
    case BY_RATE:
    case BY_RATE_WITH_LARGE_MAIL:
        return message != accepted && day_ms - accepted_at < RATE_MS;
    case BY_QUOTA:
        return true;
    default:
        return false;
    }
}

bool part_bounces(void) {
    return kind == BY_QUOTA;
}

bool part_refuses(const struct message *message) {
    if (!is_in_part(message) || day_ms >= refuses_until) {
        accepted = message;
        accepted_at = day_ms;
        return false;
    }
    if (part_bounces() && is_urgent(message)) {
        fail("bounced: M%d is the probe, although older mail waits", message->number);
    }

    was_refused[message->sender][message->domain] = true;
    refused_at[message->number] = day_ms;
    return true;
}

void part_check_bystanders(void) {
    for (int i = 0; kind != BY_NOTHING && i < plan.messages; i++) {
        struct message *message = &plan.message[i];
        if (kind == BY_AGE && !is_in_part(message) && message->place != GONE &&
            day_ms >= refuses_until) {
            fail("starved: M%d waits behind refused mail of its stream", message->number);
        }
        if (kind == BY_NOVELTY && i < BURST && !is_in_part(message) && message->place != GONE &&
            day_ms - refused_at[i] > RETRY_WAITS_MS) {
            fail("starved: the retry of M%d waits behind new mail of its stream", message->number);
        }
        if (kind == BY_RATE && is_urgent(message) && message->place != GONE && refused_at[i] == 0 &&
            day_ms - message->born_at > URGENT_WAITS_MS) {
            fail("starved: M%d waits behind the campaign of its sender", message->number);
        }
        if (kind == BY_RATE_WITH_LARGE_MAIL && i < SMALL_BURST && message->place != GONE &&
            refused_at[i] == 0 && day_ms > OPEN_AT_MS + WINDOW_MS) {
            fail("starved: M%d waits behind a newer message that does not fit", message->number);
        }
        if (was_refused[message->sender][message->domain]) {
            message->had_mishap = true; /* other streams and probes may overtake it */
        } else if (message->place != GONE && day_ms - message->born_at > BYSTANDER_MS) {
            fail("bystander: M%d waits, but its stream was never refused: %s", message->number,
                 message->reason);
        }
    }
}
