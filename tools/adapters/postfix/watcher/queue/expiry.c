/* SPDX-License-Identifier: MIT */
/*
 * Postfix bounces a message at the first deferral after its lifetime has ended, whatever the
 * reason. That happens to mail that was on hold, or whose Postfix was down, and to all mail if the
 * lifetime is 0. This file decides whether a delivery is such a last attempt.
 *
 * Bounce messages have a lifetime of their own, and our library in smtp(8) reports only the age of
 * a queue file, not whether it is a bounce. So the shorter of the two lifetimes is assumed until a
 * listing of the queue shows the message's sender.
 *
 * `postsuper -r` starts a new lifetime in a new file, but the listing keeps the first arrival. A
 * copy of a queue has new files, too, and no new lifetimes. So the age of a file overrides the
 * listing only if the file was made while this Postfix ran.
 *
 * The shim keeps a paused sender's mail young (lib/lifetime.h), which no listing shows either.
 *
 * Otherwise, only root can keep Postfix from that bounce if a limit stays closed, so the operator
 * is warned when three quarters of the lifetime have passed, and again during the last attempt, for
 * which Postfix lists no reason.
 */
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>

#include "base/macros.h"
#include "base/time_units.h"
#include "shm/util/text.h"
#include "tools/adapters/postfix/watcher/base/problems.h"
#include "tools/adapters/postfix/watcher/base/segment.h"
#include "tools/adapters/postfix/watcher/base/settings.h"
#include "tools/adapters/postfix/watcher/queue/pseudonyms.h"
#include "tools/adapters/postfix/watcher/queue/queue.h"
#include "tools/adapters/postfix/watcher/queue/table.h"

/* Postfix checks the lifetime only when it has tried the other recipients, too. So an attempt that
 * begins up to this long before the end counts as the last one. */
enum { MARGIN_S = 60 };

/* A listed message that is near the shorter lifetime. */
struct old_message {
    struct keyed keyed; /* by its queue ID */
    int64_t arrival, lifetime_s;
};

/* The old messages of the last complete listing, and those of the present one. */
static struct table listed, being_listed;

/* The messages of the present listing that wait for a limit, and have used up three quarters of
 * their lifetime. The fields after `count` describe the one that expires first. */
static struct endangered {
    unsigned count;
    int64_t expires_at, first_arrival;
    char queue_id[QUEUE_ID_BYTES];
} endangered;

enum { COMMAND_BYTES = 128 };

/* A shell command for the operator, in a struct so that a function can return it. */
struct command {
    char text[COMMAND_BYTES];
};

/* Return the command that gives a message of this age another whole lifetime. */
static struct command command_to_extend_lifetimes(int64_t age_s) {
    enum { DAYS_MAX = 100 }; /* with more, the queue manager does not start */
    const int64_t wanted_days = (age_s + lifetimes_of_mail_s()) / DAY_S + 1;
    const int days = wanted_days < DAYS_MAX ? (int)wanted_days : DAYS_MAX;

    struct command command;
    (void)snprintf(
        command.text, sizeof command.text,
        "postconf -e maximal_queue_lifetime=%dd bounce_queue_lifetime=%dd; postfix reload", days,
        days);
    return command;
}

static void note_endangered_message(const struct listed_message *message, int64_t expires_at) {
    const bool is_first = endangered.count == 0;

    endangered.count++;
    if (is_first || expires_at < endangered.expires_at) {
        endangered.expires_at = expires_at;
        endangered.first_arrival = message->arrival;
        memcpy(endangered.queue_id, message->queue_id, sizeof endangered.queue_id);
    }
}

static void note_old_message(const struct listed_message *message, int64_t lifetime_s) {
    const uint64_t key = table_key(0, message->queue_id);
    struct old_message *old = table_find_or_add(&being_listed, key, sizeof *old);

    if (old != NULL) {
        old->arrival = message->arrival;
        old->lifetime_s = lifetime_s;
    }
}

static bool sender_is_paused(const struct listed_message *message) {
    char sender[SENDER_BYTES];

    memcpy(sender, message->sender, sizeof sender);
    pseudonym_resolve(sender);
    return segment_sender_is_paused(sender);
}

void expiry_note_message(const struct listed_message *message) {
    enum { AHEAD_S = 600 }; /* much longer than the pause between two listings */
    const int64_t age_s = time(NULL) - message->arrival;
    const int64_t lifetime_s =
        message->is_notice ? lifetimes_of_bounces_s() : lifetimes_of_mail_s();

    const bool waits_for_limit = message->has_route_tag && !message->is_held;
    if (waits_for_limit && age_s >= lifetime_s - lifetime_s / 4 && !sender_is_paused(message)) {
        note_endangered_message(message, message->arrival + lifetime_s);
    }
    /* The lifetime of bounces is never the longer one. */
    if (age_s + MARGIN_S + AHEAD_S >= lifetimes_of_bounces_s()) {
        note_old_message(message, lifetime_s);
    }
}

void expiry_end_listing(void) {
    if (endangered.count == 0) {
        problem_clear(PROBLEM_EXPIRY);
    } else {
        problem_set(PROBLEM_EXPIRY,
                    "a limit has held back %u message%s for so long that Postfix can bounce the "
                    "first, %s, from %s on, unless it was requeued or its sender was paused: "
                    "raise the limit that 'mailq' names, hold such mail with "
                    "'postsuper -h ID deferred' and release it later with 'postsuper -r', or keep "
                    "it for longer: %s",
                    endangered.count, endangered.count == 1 ? "" : "s", endangered.queue_id,
                    text_day_and_time(endangered.expires_at).text,
                    command_to_extend_lifetimes(time(NULL) - endangered.first_arrival).text);
    }

    endangered.count = 0;
    table_clear(&listed);
    listed = being_listed;
    being_listed = (struct table){0};
}

/* master(8) writes its pid file when it starts. */
bool postfix_was_running_at(int64_t time_s) {
    struct stat pid_file;
    return stat("pid/master.pid", &pid_file) == 0 && pid_file.st_mtime <= time_s;
}

bool expiry_is_last_attempt(const char *queue_id, int64_t lives_since, bool is_original) {
    const uint64_t key = table_key(0, queue_id);
    const struct old_message *known = table_find(&being_listed, key);
    if (known == NULL) {
        known = table_find(&listed, key);
    }

    if (known == NULL) {
        return time(NULL) + MARGIN_S >= lives_since + lifetimes_of_bounces_s();
    }

    /* is_original means that the file was made while this Postfix ran, perhaps by a requeue. Any
     * other file can be a copy, whose creation is later than the start of the message's lifetime.
     * Then the arrival time from the listing applies. */
    const int64_t began_at = is_original ? lives_since : known->arrival;
    return time(NULL) + MARGIN_S >= began_at + known->lifetime_s;
}

/* Postfix's back-off grows with a message's age, so younger mail would only be retried more often.
 * But the rest of its lifetime must outlast the pause until the next attempt. */
int64_t expiry_age_of_paused_mail_s(bool has_null_sender) {
    enum {
        LONGEST_BACKOFF_S = 4000, /* Postfix's default */
        LEAST_REST_S = 6 * HOUR_S,
    };
    const int64_t lifetime_s = has_null_sender ? lifetimes_of_bounces_s() : lifetimes_of_mail_s();

    return MIN(LONGEST_BACKOFF_S, lifetime_s - LEAST_REST_S);
}

void expiry_warn_of_last_attempts(unsigned count, const char *queue_id, int64_t born_at) {
    if (count == 0) {
        problem_clear(PROBLEM_LAST_ATTEMPT);
        return;
    }

    problem_set(
        PROBLEM_LAST_ATTEMPT,
        "mail that is past its lifetime waits for a closed or slow limit in %u smtp "
        "process%s, the oldest being %s. Postfix bounces it if it has to wait for %d minutes, "
        "and more such mail at once. Raise the limit, or keep the mail for longer: %s",
        count, count == 1 ? "" : "es", queue_id, (int)(settings->longest_wait_ms / MINUTE_MS),
        command_to_extend_lifetimes(time(NULL) - born_at).text);
}
