/* SPDX-License-Identifier: MIT */
/*
 * Find the *rivals* of a campaign: mail of other senders for the same next hop. Postfix's queue
 * manager serves a next hop in the order of arrival, so the watcher gets no job for a rival until
 * the campaign has left the active queue. Deferring and retrying a campaign more than doubles its
 * cost, so that happens only for a rival, which only a listing of the queue shows.
 *
 * A listing has neither logins nor next hops. So it tells senders apart by their envelope, and
 * takes a next hop that is no recipient's domain for a relay, to which any mail can go. An error
 * only costs time or work.
 */
#include <ctype.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>

#include <jansson.h>

#include "shm/util/json_fields.h"
#include "tools/slotshare-watcher/watcher.h"

enum { DOMAINS_MAX = 100000, ASKED_MS = 1000, SEVERAL = 0 };

#define ANY_DOMAIN ""

struct listing {
    json_t *senders;         /* for each domain, the hash of its only sender, or SEVERAL */
    time_t began;            /* seconds since 1970 */
    struct timespec arrival; /* last_arrival() at that time */
};
static struct listing last, running;
static int64_t asked_at; /* when a campaign last stayed for lack of a rival */

/* All mail passes that directory, also a retry. Reading its time needs no right to read it. */
static struct timespec last_arrival(void) {
    struct stat directory;
    return stat("incoming", &directory) == 0 ? directory.st_mtim : (struct timespec){0};
}

/* As in the shim, the part that VERP and SRS vary is left out. */
static json_int_t hash_envelope_sender(const char *address) {
    char name[2 * NAME_BYTES];
    const char *at = strrchr(address, '@');
    (void)snprintf(name, sizeof name, "%.*s%s", (int)strcspn(address, "+=@"), address,
                   at != NULL ? at : "");
    return (json_int_t)(limits_hash_name(name) >> 1 | 1);
}

static void note_sender(const char *domain, json_int_t sender) {
    json_t *known = json_object_get(running.senders, domain);
    if (known == NULL && json_object_size(running.senders) < DOMAINS_MAX) {
        (void)json_object_set_new_nocheck(running.senders, domain, json_integer(sender));
    } else if (json_integer_value(known) != sender) {
        (void)json_integer_set(known, SEVERAL);
    }
}

void rivals_begin_listing(void) {
    running =
        (struct listing){segment_uses_senders() ? json_object() : NULL, time(NULL), last_arrival()};
}

void rivals_note_message(const struct listed_message *message) {
    size_t i;
    json_t *recipient;
    if (running.senders == NULL ||
        !(message->is_active || field_equals(message->line, "queue_name", "incoming"))) {
        return;
    }
    const json_int_t sender = hash_envelope_sender(field_text(message->line, "sender"));
    note_sender(ANY_DOMAIN, sender);
    json_array_foreach(json_object_get(message->line, "recipients"), i, recipient) {
        char domain[NAME_BYTES];
        const char *at = strrchr(field_text(recipient, "address"), '@');
        (void)snprintf(domain, sizeof domain, "%s", at != NULL ? at + 1 : ANY_DOMAIN);
        for (char *c = domain; *c != '\0'; c++) {
            *c = (char)tolower((unsigned char)*c);
        }
        note_sender(domain, sender);
    }
}

void rivals_end_listing(void) {
    json_decref(last.senders);
    last = running;
    running.senders = NULL;
}

bool rivals_wait_behind(const struct job *job) {
    const json_t *sender = json_object_get(last.senders, job->domain);
    if (sender == NULL && job->born_at < last.began) {
        sender = json_object_get(last.senders, ANY_DOMAIN);
    }
    if (sender != NULL && json_integer_value(sender) == SEVERAL) {
        recent_facts_set(RECENT_RIVAL, job->domain, true);
    }
    if (recent_facts_contain(RECENT_RIVAL, job->domain)) {
        return true;
    }
    asked_at = now;
    return false;
}

bool rivals_need_listing(void) {
    if (asked_at == 0 || now - asked_at >= ASKED_MS) {
        return false;
    }
    const struct timespec arrival = last_arrival();
    return arrival.tv_sec != last.arrival.tv_sec || arrival.tv_nsec != last.arrival.tv_nsec;
}
