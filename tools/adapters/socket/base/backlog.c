/* SPDX-License-Identifier: MIT */
/*
 * Estimate how much mail waits for each limit, for `slotshare status`, from the requests that the
 * service has refused or delayed. There are two caches of fixed size, in which a new entry can
 * displace another one:
 *
 * - `messages` has an entry for each message and domain that waits. A grant removes it, and it is
 *   ignored once the message has not come back for `forget_s`.
 * - `classes` has an entry for each *class*: the mail to which the same limits apply.
 *
 * A client that counts its waiting mail itself (Haraka) sends totals instead, each of which is one
 * entry of `messages`. backlog_sum_by_class() adds the messages up for a report.
 *
 * So there are three kinds of entries. Only the function for a kind may call refresh_entry().
 *
 *     kind      written by         is forgotten after
 *     waiting   record_waiting()   FORGET_S, or longer after a long pause or a retry
 *     retrying  record_retrying()  RETRY_S
 *     total     record_total()     REPORT_VALID_S in which the client has reported other totals
 *
 * service->names_messages is set by any request of Exim, or one that names a message. Until then,
 * no backlog is known, and neither deferrals nor nameless attempts are recorded.
 */
#include "tools/adapters/socket/base/backlog.h"

#include <stdio.h>
#include <stdlib.h>

#include "base/macros.h"
#include "shm/monitor/mail/rows.h"
#include "tools/adapters/lib/service/service.h"

enum {
    MESSAGES_MAX = 1 << 18,
    FORGET_S = 300,      /* a message that does not come back for so long was probably deleted */
    RETRY_S = 1200,      /* the same after a deferral: Exim retries after 15 minutes */
    MISSED_ATTEMPTS = 3, /* or for so many of its own pauses, if that is longer */
    REPORT_VALID_S = 35, /* Haraka repeats each number after 20 s */
    SILENT_S = 15        /* Haraka sends some report after 5 s */
};

enum {
    NOT_TRIED = 0, /* as class_key: the client has not tried this mail, so its limits are unknown */
    COUNTED_BY_CLIENT = 0 /* as forget_s: the entry is a total from backlog_replace() */
};

/* The recipients of one message in one domain. */
static struct waiting_message {
    struct cached cached; /* its key, and when it was last seen, in seconds */
    uint64_t class_key;   /* the key of its class, or NOT_TRIED */
    int32_t arrived_s;
    int32_t forget_s;    /* how long it counts without coming back, or COUNTED_BY_CLIENT */
    uint32_t recipients; /* of each message */
    uint32_t count;      /* messages that share this name */
    uint32_t name_hash;  /* a hash of the name of the message alone */
    bool is_retrying;    /* a receiver has deferred it, so it waits for no limit */
} messages[MESSAGES_MAX];

static struct backlog_class classes[BACKLOG_CLASSES];
static bool any_has_waited;   /* until then, the pages of `messages` need no memory */
static int32_t last_totals_s; /* the last call of backlog_replace(); 0: none */

static int32_t now_s(void) {
    return (int32_t)(service_clock() / 1000 % INT32_MAX);
}

/* Does a client count its waiting mail itself? Its grants then do not name single messages. */
static bool client_sends_totals(void) {
    return last_totals_s != 0;
}

static bool is_total_of_client(const struct waiting_message *message) {
    return message->forget_s == COUNTED_BY_CLIENT;
}

/* Make a hash usable as the key of a cache, in which 0 marks an unused entry. */
static uint64_t nonzero_key(uint64_t hash) {
    return hash | 1;
}

static uint64_t key_of_message(const struct request *request) {
    const uint64_t message = limits_hash_name(request->message);
    const uint64_t domain = limits_hash_name(empty_if_null(request->to.domain));
    return nonzero_key(message + 3 * domain);
}

struct backlog_class *backlog_class_of_request(struct service *service,
                                               const struct request *request) {
    struct slotshare_explanation why;
    struct limits_view limits;
    if (read_limits_of_request(service, request, &why, &limits) != SLOTSHARE_OK ||
        limits.count == 0) {
        return NULL;
    }

    const uint64_t key = nonzero_key(limits.key + limits.message_key);
    struct backlog_class *class = CACHE_PLACE(classes, key);
    const bool is_new = class->cached.key != key;
    if (is_new) {
        *class = (struct backlog_class){.cached.key = key};
    }

    /* A pace delays only some of the connections of a class. So keep the names of one that is
     * refused, because only those show why mail waits. */
    if (is_new || !why.would_admit) {
        const struct slotshare_connection to = names_for_limits(service, request);
        (void)snprintf(class->binding, sizeof class->binding, "%s", empty_if_null(to.binding));
        (void)snprintf(class->domain, sizeof class->domain, "%s", empty_if_null(to.domain));
        (void)snprintf(class->host, sizeof class->host, "%s", empty_if_null(to.host));
    }

    class->cached.used_at = now_s();
    class->holding_id = limits_holding_id(&limits);
    return class;
}

/* Add or refresh the entry of a request's message. The caller completes it for its kind. */
static struct waiting_message *refresh_entry(struct service *service, const struct request *request,
                                             uint64_t class_key, uint32_t count) {
    const uint64_t key = key_of_message(request);
    struct waiting_message *message = CACHE_PLACE(messages, key);
    if (message->cached.key != key) {
        const int64_t age_s = request->queued_ms > 0 ? request->queued_ms / 1000 : 0;
        *message = (struct waiting_message){.cached = {.key = key, .used_at = now_s()},
                                            .arrived_s = (int32_t)(now_s() - age_s),
                                            .forget_s = FORGET_S};
    }

    /* The pause between two attempts grows with the queue, so remember the message for longer. */
    const int64_t pause_s = now_s() - message->cached.used_at;
    if (MISSED_ATTEMPTS * pause_s > message->forget_s && pause_s < INT32_MAX / MISSED_ATTEMPTS) {
        message->forget_s = (int32_t)(MISSED_ATTEMPTS * pause_s);
    }

    message->cached.used_at = now_s();
    message->class_key = class_key;
    message->recipients = clamp_recipient_count((unsigned)request->recipients);
    message->count = count;
    message->name_hash = (uint32_t)limits_hash_name(request->message);
    message->is_retrying = false;

    any_has_waited = true;
    service->names_messages = true;
    return message;
}

static void record_waiting(struct service *service, const struct request *request,
                           uint64_t class_key) {
    (void)refresh_entry(service, request, class_key, /* count = */ 1);
}

static void record_retrying(struct service *service, const struct request *request,
                            uint64_t class_key) {
    struct waiting_message *message = refresh_entry(service, request, class_key, /* count = */ 1);
    message->is_retrying = true;
    message->forget_s = RETRY_S;
}

static void record_total(struct service *service, const struct request *request,
                         uint64_t class_key) {
    const uint32_t message_count = (uint32_t)request->waiters;
    struct waiting_message *total = refresh_entry(service, request, class_key, message_count);
    total->forget_s = COUNTED_BY_CLIENT;
}

static void remove_message(const struct request *request) {
    const uint64_t key = key_of_message(request);
    struct waiting_message *message = CACHE_PLACE(messages, key);
    if (message->cached.key == key) {
        *message = (struct waiting_message){0};
    }
}

void backlog_note_message_waiting(struct service *service, const struct request *request) {
    if (request->message == NULL) {
        return;
    }

    struct backlog_class *class = backlog_class_of_request(service, request);
    if (class != NULL) {
        class->held_at = service_clock();
        record_waiting(service, request, class->cached.key);
    }
}

void backlog_note_retry(struct service *service, const struct request *request,
                        const struct backlog_class *class) {
    const bool client_counts = client_sends_totals();
    if (class == NULL || request->message == NULL) {
        return;
    }
    if (!service->names_messages || client_counts) {
        return;
    }

    record_retrying(service, request, class->cached.key);
}

void backlog_replace(struct service *service, const struct request *request) {
    last_totals_s = now_s();
    /* The previous total ends like a message that gets its slot. */
    backlog_note_slot_granted(service, request);
    if (request->message == NULL || request->waiters <= 0) {
        return;
    }

    uint64_t class_key = NOT_TRIED;
    const bool is_tried = request->to.domain != NULL;
    if (is_tried) {
        const struct backlog_class *class = backlog_class_of_request(service, request);
        if (class == NULL) {
            return;
        }
        class_key = class->cached.key;
    }

    record_total(service, request, class_key);
}

bool backlog_client_is_silent(void) {
    return client_sends_totals() && now_s() - last_totals_s > SILENT_S;
}

/* The beginning of a warning about a message. It also identifies the warning, to end it. */
struct message_name {
    char text[128];
};

static struct message_name name_of_message(const struct request *request) {
    struct message_name name;
    (void)snprintf(name.text, sizeof name.text, "message %.40s for %.64s ",
                   empty_if_null(request->message), empty_if_null(request->to.domain));
    return name;
}

void backlog_note_oversized(struct service *service, const struct request *request) {
    struct slotshare_explanation why;
    if (slotshare_refused(service->segment.handle, &why) == SLOTSHARE_OK) {
        service_warn("%shas more recipients than %s allows, which is %d: it leaves in parts only "
                     "in a queue run that is not forced, as with 'exim -q'",
                     name_of_message(request).text, why.counter[0].counter, why.counter[0].limit);
    }
}

void backlog_end_oversized(const struct request *request) {
    service_end_warning(name_of_message(request).text);
}

void backlog_note_slot_granted(struct service *service, const struct request *request) {
    if (request->message != NULL) {
        backlog_end_oversized(request);
    }
    service->names_messages |= request->message != NULL;

    if (request->message != NULL && any_has_waited) {
        remove_message(request);
    }
}

void backlog_note_sent(struct service *service, const struct request *request) {
    const bool is_mail = request->message != NULL || (request->attempt && service->names_messages);
    if (!is_mail) {
        return;
    }

    struct backlog_class *class = backlog_class_of_request(service, request);
    if (class != NULL) {
        sent_meter_count(&class->meter, service_clock());
    }
}

int64_t backlog_stuck_s(const struct service *service) {
    enum { QUEUE_RUN_MS = 45000 }; /* with the time that mail_stuck_s() allows, 90 s */
    const int64_t now = service_clock();

    int64_t held_at = service->started_at;
    for (size_t i = 0; i < BACKLOG_CLASSES; i++) {
        held_at = MAX(held_at, classes[i].held_at);
    }
    return mail_stuck_s(held_at, service->delivery_at, now - QUEUE_RUN_MS, now);
}

static bool is_forgotten(const struct waiting_message *message, int64_t now) {
    if (is_total_of_client(message)) { /* it ages only while the client reports */
        return last_totals_s - message->cached.used_at > REPORT_VALID_S;
    }
    return now - message->cached.used_at > message->forget_s;
}

bool backlog_has_mail_since(int64_t since_ms) {
    for (const struct waiting_message *message = messages; message < messages + MESSAGES_MAX;
         message++) {
        if (message->cached.key != 0 && !message->is_retrying &&
            !is_forgotten(message, since_ms / 1000)) {
            return true;
        }
    }
    return false;
}

/* Note a message in `seen`, and return whether another of its domains has been counted under the
 * same limit.
 * @param seen  a cache of MESSAGES_MAX entries; NULL: there was no memory */
static bool note_and_find_repeat(struct cached *seen, const struct backlog_class *class,
                                 const struct waiting_message *message) {
    const uint64_t key = nonzero_key(class->holding_id + 2 * (uint64_t)message->name_hash);
    if (seen == NULL || is_total_of_client(message)) {
        return false;
    }

    struct cached *place = cache_place(seen, MESSAGES_MAX, sizeof *seen, key);
    const bool is_repeat = place->key == key;
    *place = (struct cached){.key = key, .used_at = 1};
    return is_repeat;
}

static void add_to_class(struct backlog_class *class, const struct waiting_message *message,
                         struct cached *seen, int64_t now) {
    if (message->is_retrying) {
        class->retrying++;
        class->retrying_recipients += message->recipients;
        return;
    }

    if (note_and_find_repeat(seen, class, message)) {
        class->repeated++;
    }
    if (is_total_of_client(message)) {
        class->is_certain = true;
    }
    class->queued += message->count;
    class->recipients += (int64_t)message->count * message->recipients;

    if (now - message->arrived_s >= class->oldest_s) {
        class->next_recipients = message->recipients;
        class->oldest_s = now - message->arrived_s;
    }
}

static void clear_sums(struct backlog_class *class) {
    class->oldest_s = 0;
    class->recipients = 0;
    class->queued = 0;
    class->retrying_recipients = 0;
    class->retrying = 0;
    class->repeated = 0;
    class->is_certain = false;
}

struct backlog_class *backlog_sum_by_class(struct backlog_class *untried) {
    const int64_t now = now_s();

    _Static_assert(NOT_TRIED == 0, "the key of a zeroed class must match untried mail");
    *untried = (struct backlog_class){0};
    for (size_t i = 0; i < BACKLOG_CLASSES; i++) {
        if (classes[i].cached.key != 0) {
            clear_sums(&classes[i]);
        }
    }

    struct cached *seen = any_has_waited ? calloc(MESSAGES_MAX, sizeof *seen) : NULL;
    for (size_t i = 0; i < MESSAGES_MAX && any_has_waited; i++) {
        const struct waiting_message *message = &messages[i];
        if (message->cached.key == 0 || is_forgotten(message, now)) {
            continue;
        }

        /* Another class can have taken the place of the message's in the cache. */
        struct backlog_class *class =
            message->class_key != NOT_TRIED ? CACHE_PLACE(classes, message->class_key) : untried;
        if (class->cached.key == message->class_key) {
            add_to_class(class, message, seen, now);
        }
    }
    free(seen);
    return classes;
}
