/* SPDX-License-Identifier: MIT */
/*
 * Answer "CL.THROTTLE NAME BURST COUNT SECONDS QUANTITY", the rate limiter of the Redis module
 * redis-cell. NAME decides what the request means:
 *
 * - "slotshare-mail ...": the Lua module asks whether mail may enter a ready queue.
 * - "slotshare ...", the name of a lease: a message is about to leave a ready queue. It is counted
 *   with the slots of such a lease, and the rate in the request is ignored.
 * - Any other name is a throttle of KumoMTA's own, which is enforced here with the given rate.
 */
#include "tools/adapters/socket/kumomta/redis_throttle.h"

#include <math.h>
#include <stdio.h>
#include <string.h>

#include "tools/adapters/lib/key_value.h"
#include "tools/adapters/socket/kumomta/redis_names.h"
#include "tools/adapters/socket/kumomta/redis_ready_queue.h"
#include "tools/adapters/socket/kumomta/redis_reply.h"

/* The words of the request. */
enum { WORD_NAME = 1, WORD_BURST, WORD_COUNT, WORD_SECONDS, WORD_QUANTITY };

enum {
    DEFAULT_DELAY_S = 5, /* the delay for mail that must wait, if no rate limit gives one */
    NO_RETRY = -1        /* as retry_s: the request is allowed */
};

static double now_ms(void) {
    return (double)service_clock();
}

/* @param capacity   the size of a whole burst
 * @param remaining  how much of that is left
 * @param retry_s    when to ask again
 * @param refill_s   when the whole burst is available again */
static void append_cl_throttle_reply(struct client *client, bool throttled, double capacity,
                                     double remaining, double retry_s, double refill_s) {
    client_append(client, "*5\r\n:%d\r\n:%.0f\r\n:%.0f\r\n:%.0f\r\n:%.0f\r\n", throttled, capacity,
                  remaining, retry_s, refill_s);
}

/* Tell KumoMTA to put off a message. */
static void append_delay(struct client *client, double delay_s) {
    append_cl_throttle_reply(client, /* throttled = */ true, /* capacity = */ 1,
                             /* remaining = */ 0, delay_s, delay_s);
}

/* Return the seconds after which KumoMTA should ask again for a message. That is at least 1,
 * because KumoMTA takes 0 as permission. Unless the delay is less than its idle_timeout, KumoMTA
 * puts off the whole queue for it.
 * @param limit     the limit that has refused the message; NULL: unknown
 * @param retry_ms  when this host's own messages free capacity. The delay can be shorter, because
 *                  other hosts can give capacity earlier, and limits can change */
static double choose_retry_delay_s(const struct name_entry *entry,
                                   const struct slotshare_limit *limit, uint64_t retry_ms) {
    enum { SOON_S = 1, LATER_S = 5, LATEST_S = 60 };
    const bool cluster_has_room = limit == NULL || limit->cluster_in_use < limit->limit;
    const bool is_recent = service_clock() - entry->refused_at < INT64_C(1000) * LATER_S;

    int longest_s = LATEST_S;
    if (cluster_has_room) {
        longest_s = is_recent ? SOON_S : LATER_S;
    }

    const double retry_s = fmax(ceil((double)retry_ms / 1000), 1);
    return fmin(retry_s, longest_s);
}

/* Count a message with each slot that has limits for it. Begin with the one that has last refused,
 * because counting cannot be undone. */
static int count_message_with_slots(slotshare *handle, struct name_entry *entry,
                                    const struct site_slots *slots, uint64_t *retry_ms) {
    const unsigned count = slots->counting > 0 ? slots->counting : 1;
    const unsigned first = entry->refusing_slot;

    for (unsigned i = 0; i < count; i++) {
        const unsigned index = (first + i) % count;
        const int result = slotshare_message(handle, slots->slot[index], retry_ms);
        if (result != SLOTSHARE_OK) {
            entry->refusing_slot = index;
            return result;
        }
        entry->refusing_slot = first; /* as before: only a refusal changes where to begin */
    }
    return SLOTSHARE_OK;
}

/* Return a lease whose slots can count a message. Those of one process have the same limits for
 * messages, so prefer one of the client. NULL: there is none. */
static const struct lease *find_counting_lease(const struct service *service,
                                               const struct lease *leases, pid_t pid) {
    const struct lease *fallback = NULL;

    for (const struct lease *lease = leases; lease != NULL; lease = lease->next) {
        if (lease->segment != service->segment.generation) {
            continue;
        }
        if (!lease_is_over(lease) && lease->process->pid == pid) {
            return lease;
        }
        if (fallback == NULL) {
            fallback = lease;
        }
    }
    return fallback;
}

/* KumoMTA appends the rate limit to the name of a throttle, as three fields after colons. */
static void drop_rate_from_name(char *name) {
    enum { RATE_FIELDS = 3 };
    for (int i = 0; i < RATE_FIELDS && strrchr(name, ':') != NULL; i++) {
        *strrchr(name, ':') = '\0';
    }
}

/* The Lua module asks whether a message may enter a ready queue. */
static void answer_announced_mail(struct service *service, struct client *client, const char *name,
                                  const struct lease_name *parts) {
    const bool waits = !ready_queue_try_admit_mail(service, parts->site, parts->to.domain);
    if (waits) {
        names_log_why_mail_waits(
            service, name,
            "the domain is closed or has exhausted a rate limit, so its mail stays in "
            "the scheduled queue");
    }

    /* The remaining capacity shows the module whether it must send SENDER for each message. */
    slotshare *handle = service->segment.handle;
    const bool has_senders = handle == NULL || slotshare_uses_senders(handle) == 1;
    const int retry_s = waits ? DEFAULT_DELAY_S : NO_RETRY;
    const int refill_s = waits ? DEFAULT_DELAY_S : 0;
    append_cl_throttle_reply(client, waits, /* capacity = */ 1, /* remaining = */ has_senders,
                             retry_s, refill_s);
}

/* A request to let messages leave a ready queue. */
struct departure {
    const char *name; /* of the throttle, without its rate */
    enum name_kind kind;
    const struct lease_name *parts; /* `name`, parsed */
    double quantity;                /* how many messages; a fraction counts as a whole one */
    /* Where the steps pass a refusal on to each other. */
    struct slotshare_explanation *why; /* the limit that has refused; count 0: unknown */
    uint64_t *retry_ms;                /* as from slotshare_message(); UINT64_MAX: unknown */
};

/* Count the messages, until one is refused. @return as slotshare_message() */
static int count_messages(struct service *service, const struct departure *departure,
                          struct name_entry *entry, const struct lease *lease) {
    int result = SLOTSHARE_OK;
    for (double counted = 0; counted < departure->quantity && result == SLOTSHARE_OK; counted++) {
        result = count_message_with_slots(service->segment.handle, entry, &lease->slots,
                                          departure->retry_ms);
    }
    return result;
}

/* Delay messages for which there is no lease with slots of the current segment. */
static void delay_without_lease(struct service *service, struct client *client, const char *name) {
    service_handle_error(service, SLOTSHARE_ESTALE);
    names_log_why_mail_waits(service, name,
                             "no slot has this name: unless this service has just "
                             "started, use it in additional_connection_limits, too");
    append_delay(client, DEFAULT_DELAY_S);
}

/* Log why the messages could not be counted, and delay them.
 * @param result  SLOTSHARE_FULL if a rate limit has refused, or an error */
static void delay_refused_messages(struct service *service, struct client *client,
                                   const struct departure *departure, struct name_entry *entry,
                                   struct ready_queue *queue, int result) {
    struct slotshare_explanation *why = departure->why;

    service_handle_error(service, result);
    const char *reason = names_explain_refusal(service, result, why);
    names_log_why_mail_waits(service, departure->name, reason);
    if (result != SLOTSHARE_FULL) {
        append_delay(client, DEFAULT_DELAY_S);
        return;
    }

    if (entry->refused_at == 0) {
        entry->refused_at = service_clock();
    }
    if (ready_queue_flush_if_due_after_refusal(service, queue, entry->leases)) {
        append_delay(client, (double)departure->parts->idle_s);
        return;
    }

    const struct slotshare_limit *limit = why->count > 0 ? why->counter : NULL;
    append_delay(client, choose_retry_delay_s(entry, limit, *departure->retry_ms));
}

/* Count messages that are about to leave a ready queue, or delay them. A delay of idle_s flushes
 * that queue. Never answer with an error, because KumoMTA would count a failed delivery. */
static void answer_departure(struct service *service, struct client *client,
                             const struct departure *departure) {
    struct name_entry *entry = *names_find_link(service, departure->name);
    const struct lease *lease = NULL;
    if (departure->kind == NAME_SLOT && entry != NULL) {
        lease = find_counting_lease(service, entry->leases, client->pid);
    }
    if (service->segment.handle == NULL) {
        append_delay(client, DEFAULT_DELAY_S);
        return;
    }
    if (lease == NULL) {
        delay_without_lease(service, client, departure->name);
        return;
    }

    struct ready_queue *queue = ready_queue_find_and_update(service, client->pid, departure->parts,
                                                            entry->leases, SILENT_MS);
    if (queue != NULL && ready_queue_flush_if_due(service, queue, entry->leases)) {
        append_delay(client, (double)departure->parts->idle_s);
        return;
    }

    const int result = count_messages(service, departure, entry, lease);
    if (result != SLOTSHARE_OK) {
        delay_refused_messages(service, client, departure, entry, queue, result);
        return;
    }

    entry->refused_at = 0;
    ready_queue_note_sent(queue, entry->leases);
    append_cl_throttle_reply(client, /* throttled = */ false, /* capacity = */ 1,
                             /* remaining = */ 0, NO_RETRY, /* refill_s = */ 0);
}

/* Answer a throttle that has one of slotshare's names. KumoMTA asks this before each message.
 * @return false: it has another name */
static bool answer_if_slotshare_name(struct service *service, struct client *client,
                                     const char *name_with_rate, double quantity) {
    enum { QUANTITY_MAX = 1000 }; /* each is one call, and KumoMTA asks for 1 */
    char name[NAME_LENGTH_MAX + 1];
    struct slotshare_explanation why = {0};
    struct lease_name parts;
    uint64_t retry_ms = UINT64_MAX;

    (void)snprintf(name, sizeof name, "%s", name_with_rate);
    drop_rate_from_name(name);
    const enum name_kind kind = kumomta_parse_lease_name(&parts, name);
    if (kind == NAME_OWN) {
        return false;
    }

    if (kind == NAME_MAIL) {
        answer_announced_mail(service, client, name, &parts);
    } else if (quantity > QUANTITY_MAX) {
        redis_append_error(client, "at most 1000 messages can be counted in one request");
    } else {
        const struct departure departure = {
            .name = name,
            .kind = kind,
            .parts = &parts,
            .quantity = quantity,
            .why = &why,
            .retry_ms = &retry_ms,
        };
        answer_departure(service, client, &departure);
    }
    return true;
}

#define RATE_NUMBER_MAX 1e9
#define ROUNDING_ERROR 1e-6
#define REFILL_MAX_MS 1e15

/* Parse the four numbers of a request. @return false: one is invalid or out of range */
static bool parse_rate(char **word, double *burst, double *count, double *seconds,
                       double *quantity) {
    return key_value_parse_number(word[WORD_BURST], 0, RATE_NUMBER_MAX, burst) &&
           key_value_parse_number(word[WORD_COUNT], 1, RATE_NUMBER_MAX, count) &&
           key_value_parse_number(word[WORD_SECONDS], 1, RATE_NUMBER_MAX, seconds) &&
           key_value_parse_number(word[WORD_QUANTITY], 0, RATE_NUMBER_MAX, quantity);
}

/* A throttle of KumoMTA's own uses the generic cell rate algorithm. Its whole state is the time at
 * which it is refilled, and each unit that it admits puts that time off by unit_ms. */
struct own_throttle {
    struct name_entry *entry; /* has that time */
    double unit_ms;
    const double *burst;    /* how many units it admits at once, besides the first */
    const double *quantity; /* how many units the request asks for */
};

/* Admit or throttle a request to a throttle of KumoMTA's own, and answer. */
static void answer_own_throttle(struct client *client, const struct own_throttle *throttle) {
    struct name_entry *entry = throttle->entry;
    const double unit_ms = throttle->unit_ms;

    const double used = fmax(entry->refilled_at - now_ms(), 0) / unit_ms;
    const double left = *throttle->burst + 1 - used - *throttle->quantity;
    const bool throttled = left < -ROUNDING_ERROR;
    if (!throttled) {
        entry->refilled_at = now_ms() + (used + *throttle->quantity) * unit_ms;
    }

    /* A request that is throttled uses nothing. */
    const double capacity = *throttle->burst + 1;
    const double unused = throttled ? left + *throttle->quantity : left;
    const double remaining = floor(fmax(unused, 0) + ROUNDING_ERROR);
    const double retry_s = throttled ? ceil(-left * unit_ms / 1000) : NO_RETRY;
    const double refill_s = ceil(fmax(entry->refilled_at - now_ms(), 0) / 1000);
    append_cl_throttle_reply(client, throttled, capacity, remaining, retry_s, refill_s);
}

void answer_cl_throttle(struct service *service, struct client *client, char **word) {
    double burst = 0;
    double count = 0;
    double seconds = 0;
    double quantity = 0;
    if (!parse_rate(word, &burst, &count, &seconds, &quantity)) {
        redis_append_error(client, "not a rate");
        return;
    }
    if (answer_if_slotshare_name(service, client, word[WORD_NAME], quantity)) {
        return;
    }

    const double unit_ms = seconds * 1000 / count;
    if ((burst + 1) * unit_ms > REFILL_MAX_MS) {
        redis_append_error(client, "not a rate: too slow");
        return;
    }
    struct name_entry *entry = names_find_or_add(service, word[WORD_NAME]);
    if (entry == NULL) {
        redis_append_error(client, "too many names, or out of memory");
        return;
    }

    const struct own_throttle throttle = {
        .entry = entry, .unit_ms = unit_ms, .burst = &burst, .quantity = &quantity};
    answer_own_throttle(client, &throttle);
}
