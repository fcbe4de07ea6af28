/* SPDX-License-Identifier: MIT */
#include "tools/slotshare-socket/backlog.h"

#include <stdio.h>

#include "tools/slotshare-socket/line_protocol.h"

/* Both tables are set-associative. In a full set, the entry that was used longest ago gives way. */
enum { MESSAGES = 1 << 18, WAYS = 8, FORGET_S = 300, MISSED_ATTEMPTS = 3 };

/* The recipients of one message in one domain. */
static struct waiting {
    uint64_t key, class; /* 0: this entry is free */
    int32_t arrived_s, seen_s, forget_s;
    uint32_t recipients;
} messages[MESSAGES];

static struct backlog_class classes[BACKLOG_CLASSES];
static bool any_has_waited; /* until then, the pages of `messages` need no memory */

static const char *text_of(const char *text) {
    return text != NULL ? text : "";
}

static int32_t now_s(void) {
    return (int32_t)(service_clock() / 1000 % INT32_MAX);
}

/* @return the entry with this key, or else the one to replace */
static struct backlog_class *place_of_class(uint64_t key) {
    struct backlog_class *set = &classes[key / 2 % (BACKLOG_CLASSES / WAYS) * WAYS], *class = set;
    for (int i = 1; i < WAYS && class->key != key; i++) {
        if (set[i].key == key || set[i].used_s < class->used_s) {
            class = &set[i];
        }
    }
    return class;
}

static struct waiting *place_of_message(uint64_t key) {
    struct waiting *set = &messages[key / 2 % (MESSAGES / WAYS) * WAYS], *message = set;
    for (int i = 1; i < WAYS && message->key != key; i++) {
        if (set[i].key == key || set[i].seen_s < message->seen_s) {
            message = &set[i];
        }
    }
    return message;
}

static uint64_t key_of_message(const struct request *request) {
    return (limits_hash_name(request->message) +
            3 * limits_hash_name(text_of(request->to.domain))) |
           1;
}

/* @return NULL: the request names no message, or has no limits */
static struct backlog_class *class_of(struct service *service, const struct request *request) {
    struct slotshare_explanation why;
    struct limits_view limits;
    if (request->message == NULL ||
        explain_request(service, request, &why, &limits) != SLOTSHARE_OK || limits.count == 0) {
        return NULL;
    }
    const uint64_t key = (limits.key + limits.message_key) | 1;
    struct backlog_class *class = place_of_class(key);
    if (class->key != key) {
        const struct slotshare_connection to = names_for_limits(service, request);
        *class = (struct backlog_class){.key = key};
        (void)snprintf(class->binding, sizeof class->binding, "%s", text_of(to.binding));
        (void)snprintf(class->domain, sizeof class->domain, "%s", text_of(to.domain));
        (void)snprintf(class->host, sizeof class->host, "%s", text_of(to.host));
    }
    class->used_s = now_s();
    return class;
}

void backlog_note_wait(struct service *service, const struct request *request) {
    const struct backlog_class *class = class_of(service, request);
    if (class == NULL) {
        return;
    }
    const uint64_t key = key_of_message(request);
    struct waiting *message = place_of_message(key);
    if (message->key != key) {
        const int64_t age_s = request->queued_ms > 0 ? request->queued_ms / 1000 : 0;
        *message = (struct waiting){.key = key,
                                    .arrived_s = (int32_t)(now_s() - age_s),
                                    .seen_s = now_s(),
                                    .forget_s = FORGET_S};
    }
    const int64_t pause_s = now_s() - message->seen_s; /* grows with the queue */
    if (MISSED_ATTEMPTS * pause_s > message->forget_s && pause_s < INT32_MAX / MISSED_ATTEMPTS) {
        message->forget_s = (int32_t)(MISSED_ATTEMPTS * pause_s);
    }
    message->seen_s = now_s();
    message->class = class->key;
    message->recipients = clamp_recipient_count((unsigned)request->recipients);
    service->names_messages = any_has_waited = true;
}

void backlog_note_slot(struct service *service, const struct request *request) {
    service->names_messages |= request->message != NULL;
    if (request->message != NULL && any_has_waited) {
        const uint64_t key = key_of_message(request);
        struct waiting *message = place_of_message(key);
        if (message->key == key) {
            *message = (struct waiting){0};
        }
    }
}

void backlog_note_sent(struct service *service, const struct request *request) {
    struct backlog_class *class = class_of(service, request);
    const int64_t now = now_s();
    if (class == NULL) {
        return;
    }
    for (int64_t at = now; at > class->sent_s && at > now - BACKLOG_MINUTE_S; at--) {
        class->sent[at % BACKLOG_MINUTE_S] = 0;
    }
    if (class->sent_s == 0 || now - class->sent_s >= BACKLOG_MINUTE_S) {
        class->sending_since_s = now;
    }
    class->sent[now % BACKLOG_MINUTE_S]++;
    class->sent_s = now;
}

const struct backlog_class *backlog_count(void) {
    const int64_t now = now_s();
    for (size_t i = 0; i < BACKLOG_CLASSES; i++) {
        if (classes[i].key != 0) {
            classes[i].queued = classes[i].recipients = classes[i].oldest_s = 0;
        }
    }
    for (size_t i = 0; i < MESSAGES && any_has_waited; i++) {
        const struct waiting *message = &messages[i];
        if (message->key == 0 || now - message->seen_s > message->forget_s) {
            continue;
        }
        struct backlog_class *class = place_of_class(message->class);
        if (class->key == message->class) {
            class->queued++;
            class->recipients += message->recipients;
            if (now - message->arrived_s > class->oldest_s) {
                class->oldest_s = now - message->arrived_s;
            }
        }
    }
    return classes;
}
