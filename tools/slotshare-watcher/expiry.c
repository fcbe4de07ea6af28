/* SPDX-License-Identifier: MIT */
/*
 * Postfix bounces a message at the first deferral after its lifetime has ended, whatever the
 * reason. That happens to mail that was on hold, or whose Postfix was down, and to all mail if the
 * lifetime is 0. This file tells whether a delivery is such a last attempt.
 *
 * Bounce messages have a lifetime of their own, and our library in smtp(8) reports only the age of
 * a queue file, not whether it is a bounce. So the shorter of the two lifetimes is assumed until a
 * listing of the queue shows the message's sender.
 */
#include <time.h>

#include <jansson.h>

#include "tools/slotshare-watcher/watcher.h"

enum { MARGIN_S = 60 }; /* Postfix decides when it has tried the other recipients, too */

/* Queue ID: when the message expires. Only those that are near the shorter lifetime are noted. */
static json_t *listed, *being_listed;

/* Postfix cuts the lifetime of notices to that of other mail. */
static int64_t shorter_lifetime_s(void) {
    return settings->notice_lifetime_s < settings->lifetime_s ? settings->notice_lifetime_s
                                                              : settings->lifetime_s;
}

void expiry_note(const struct listed_message *message) {
    enum { AHEAD_S = 600 }; /* much longer than the pause between two listings */
    const int64_t age = time(NULL) - message->arrival;
    if (age + MARGIN_S + AHEAD_S >= shorter_lifetime_s()) {
        being_listed = being_listed != NULL ? being_listed : json_object();
        (void)json_object_set_new_nocheck(
            being_listed, message->queue_id,
            json_integer(message->arrival +
                         (message->is_notice ? shorter_lifetime_s() : settings->lifetime_s)));
    }
}

void expiry_end_listing(void) {
    json_decref(listed);
    listed = being_listed;
    being_listed = NULL;
}

bool expiry_is_near(const char *queue_id, int64_t born_at) {
    const json_t *known = json_object_get(being_listed, queue_id);
    known = known != NULL ? known : json_object_get(listed, queue_id);
    return time(NULL) + MARGIN_S >=
           (known != NULL ? json_integer_value(known) : born_at + shorter_lifetime_s());
}
