/* SPDX-License-Identifier: MIT */
/*
 * Postfix bounces a message at the first deferral after its lifetime has ended, whatever the
 * reason. That happens to mail that was on hold, or whose Postfix was down, and to all mail if the
 * lifetime is 0. This file tells whether a delivery is such a last attempt.
 *
 * Bounce messages have a lifetime of their own, and our library in smtp(8) reports only the age of
 * a queue file, not whether it is a bounce. So the shorter of the two lifetimes is assumed until a
 * listing of the queue shows the message's sender.
 *
 * Only root can keep Postfix from that bounce if a limit stays closed, so the operator is warned
 * when three quarters of the lifetime have passed.
 */
#include <string.h>
#include <time.h>

#include <jansson.h>

#include "shm/util/text.h"
#include "tools/slotshare-watcher/watcher.h"

enum { MARGIN_S = 60 }; /* Postfix decides when it has tried the other recipients, too */

/* Queue ID: when the message expires. Only those that are near the shorter lifetime are noted. */
static json_t *listed, *being_listed;

/* In the present listing: the mail to warn of, and which of it expires first. */
static struct endangered {
    unsigned count;
    int64_t expires_at;
    char queue_id[QUEUE_ID_BYTES];
} endangered;

/* Postfix cuts the lifetime of notices to that of other mail. */
static int64_t shorter_lifetime_s(void) {
    return settings->notice_lifetime_s < settings->lifetime_s ? settings->notice_lifetime_s
                                                              : settings->lifetime_s;
}

void expiry_note_queued_message(const struct listed_message *message) {
    enum { AHEAD_S = 600 }; /* much longer than the pause between two listings */
    const int64_t age = time(NULL) - message->arrival;
    const int64_t lifetime = message->is_notice ? shorter_lifetime_s() : settings->lifetime_s;
    const int64_t expires_at = message->arrival + lifetime;
    if (message->has_route_tag && !message->is_held && age >= lifetime - lifetime / 4 &&
        (endangered.count++ == 0 || expires_at < endangered.expires_at)) {
        endangered.expires_at = expires_at;
        memcpy(endangered.queue_id, message->queue_id, sizeof endangered.queue_id);
    }
    if (age + MARGIN_S + AHEAD_S >= shorter_lifetime_s()) {
        being_listed = being_listed != NULL ? being_listed : json_object();
        (void)json_object_set_new_nocheck(being_listed, message->queue_id,
                                          json_integer(expires_at));
    }
}

void expiry_on_queue_listing_end(void) {
    if (endangered.count == 0) {
        problem_clear(PROBLEM_EXPIRY);
    } else {
        problem_set(PROBLEM_EXPIRY,
                    "a limit has held back %u message%s for so long that Postfix can bounce the "
                    "first, %s, from %s on: raise the limit that 'mailq' names, raise "
                    "maximal_queue_lifetime and bounce_queue_lifetime, or keep such mail with "
                    "'postsuper -h'",
                    endangered.count, endangered.count == 1 ? "" : "s", endangered.queue_id,
                    text_day_and_time(endangered.expires_at).text);
    }
    endangered.count = 0;
    json_decref(listed);
    listed = being_listed;
    being_listed = NULL;
}

bool message_is_about_to_expire(const char *queue_id, int64_t born_at) {
    const json_t *known = json_object_get(being_listed, queue_id);
    known = known != NULL ? known : json_object_get(listed, queue_id);
    return time(NULL) + MARGIN_S >=
           (known != NULL ? json_integer_value(known) : born_at + shorter_lifetime_s());
}
