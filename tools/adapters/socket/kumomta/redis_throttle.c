/* SPDX-License-Identifier: MIT */
#include "tools/adapters/socket/kumomta/redis_throttle.h"

#include <math.h>
#include <stdio.h>
#include <string.h>

#include "tools/adapters/lib/key_value.h"
#include "tools/adapters/socket/kumomta/redis_names.h"
#include "tools/adapters/socket/kumomta/redis_ready_queue.h"
#include "tools/adapters/socket/kumomta/redis_reply.h"

static double now_ms(void) {
    return (double)service_clock();
}

static void append_cl_throttle_reply(struct client *client, bool throttled, double most,
                                     double left, double retry_s, double whole_s) {
    client_append(client, "*5\r\n:%d\r\n:%.0f\r\n:%.0f\r\n:%.0f\r\n:%.0f\r\n", throttled, most,
                  left, retry_s, whole_s);
}

/* Return the seconds after which KumoMTA should ask again for a message, at least 1, because it
 * takes 0 as permission. It puts off the whole queue for this time, unless that is less than its
 * idle_timeout. retry_ms is when this host's own messages free capacity. Other hosts can give
 * capacity earlier, and limits can change. */
static double choose_retry_delay_s(const struct limited *limited,
                                   const struct slotshare_limit *limit, uint64_t retry_ms) {
    enum { SOON_S = 1, LATER_S = 5, LATEST_S = 60 };
    const bool room = limit == NULL || limit->cluster_in_use < limit->limit;
    const bool recent = service_clock() - limited->refused_at < INT64_C(1000) * LATER_S;
    return fmin(fmax(ceil((double)retry_ms / 1000), 1), !room    ? LATEST_S
                                                        : recent ? SOON_S
                                                                 : LATER_S);
}

/* Count a message with each slot that has limits for it. Begin with the one that has last refused,
 * because counting cannot be undone. */
static int count_message(slotshare *handle, struct limited *limited, const struct site_slots *slots,
                         uint64_t *retry_ms) {
    const unsigned count = slots->counting > 0 ? slots->counting : 1, first = limited->refuser;
    int result = SLOTSHARE_OK;
    for (unsigned i = 0; i < count && result == SLOTSHARE_OK; i++) {
        result = slotshare_message(handle, slots->slot[(first + i) % count], retry_ms);
        limited->refuser = result != SLOTSHARE_OK ? (first + i) % count : first;
    }
    return result;
}

/* Return a lease whose slots can count a message. Those of one process have the same limits for
 * messages, so prefer one of the client. NULL: there is none. */
static const struct lease *find_counting_lease(const struct service *service,
                                               const struct lease *leases, pid_t pid) {
    const struct lease *other = NULL;
    for (const struct lease *at = leases; at != NULL; at = at->next) {
        if (at->segment != service->segment.generation) {
            continue;
        }
        if (!lease_is_over(at) && at->process->pid == pid) {
            return at;
        }
        other = other != NULL ? other : at;
    }
    return other;
}

/* KumoMTA asks this before each message, if the name is that of a slot. It appends the rate limit
 * to the name.
 * @return false: it is another name */
static bool count_messages(struct service *service, struct client *client, const char *asked,
                           double quantity) {
    enum { AWAY_S = 5, QUANTITY_MAX = 1000 /* each is one call, and KumoMTA asks for 1 */ };
    char name[NAME_LENGTH_MAX + 1];
    struct slotshare_explanation why = {0};
    struct lease_name parts;
    uint64_t retry_ms = UINT64_MAX;
    (void)snprintf(name, sizeof name, "%s", asked);
    for (int i = 0; i < 3 && strrchr(name, ':') != NULL; i++) {
        *strrchr(name, ':') = '\0';
    }
    const enum name_kind kind = kumomta_parse_lease_name(&parts, name);
    if (kind == NAME_OWN) {
        return false;
    }
    if (kind == NAME_MAIL) {
        const bool waits = !ready_queue_admits_domain(service, parts.site, parts.to.domain);
        if (waits) {
            log_why_mail_waits(
                service, name,
                "the domain is closed or has exhausted a rate limit, so its mail stays in "
                "the scheduled queue");
        }
        /* The remaining capacity tells the module whether it must send SENDER for each message. */
        slotshare *handle = service->segment.handle;
        const bool has_senders = handle == NULL || slotshare_uses_senders(handle) == 1;
        append_cl_throttle_reply(client, waits, 1, has_senders, waits ? AWAY_S : -1,
                                 waits ? AWAY_S : 0);
        return true;
    }
    if (quantity > QUANTITY_MAX) {
        append_error(client, "at most 1000 messages can be counted in one request");
        return true;
    }
    struct limited *limited = *find_lease_name_entry(service, name);
    const struct lease *lease = kind == NAME_SLOT && limited != NULL
                                    ? find_counting_lease(service, limited->leases, client->pid)
                                    : NULL;
    /* Answer no errors from here on, because KumoMTA would count a failed delivery. */
    if (service->segment.handle == NULL) {
        append_cl_throttle_reply(client, true, 1, 0, AWAY_S, AWAY_S);
        return true;
    }
    struct ready_queue *queue =
        lease != NULL
            ? ready_queue_find_and_update(service, client->pid, &parts, limited->leases, SILENT_MS)
            : NULL;
    if (queue != NULL && ready_queue_must_flush(service, queue, limited->leases)) {
        append_cl_throttle_reply(client, true, 1, 0, (double)parts.idle_s, (double)parts.idle_s);
        return true;
    }
    int result = lease != NULL ? SLOTSHARE_OK : SLOTSHARE_ESTALE;
    for (double i = 0; i < quantity && result == SLOTSHARE_OK; i++) {
        result = count_message(service->segment.handle, limited, &lease->slots, &retry_ms);
    }
    if (result == SLOTSHARE_OK) {
        limited->refused_at = 0;
        ready_queue_note_sent(queue, limited->leases);
        append_cl_throttle_reply(client, false, 1, 0, -1, 0);
        return true;
    }
    service_handle_error(service, result);
    const char *reason = lease != NULL ? explain_refusal(service, result, &why)
                                       : "no slot has this name: unless this service has just "
                                         "started, use it in additional_connection_limits, too";
    log_why_mail_waits(service, name, reason);
    if (result != SLOTSHARE_FULL) {
        append_cl_throttle_reply(client, true, 1, 0, AWAY_S, AWAY_S);
        return true;
    }
    limited->refused_at = limited->refused_at != 0 ? limited->refused_at : service_clock();
    const double wait_s =
        ready_queue_must_flush_after_refusal(service, queue, limited->leases)
            ? (double)parts.idle_s
            : choose_retry_delay_s(limited, why.count > 0 ? why.counter : NULL, retry_ms);
    append_cl_throttle_reply(client, true, 1, 0, wait_s, wait_s);
    return true;
}

void answer_cl_throttle(struct service *service, struct client *client, char **word) {
    double burst = 0, count = 0, seconds = 0, quantity = 0;
    if (!parse_number_in_range(word[2], 0, 1e9, &burst) ||
        !parse_number_in_range(word[3], 1, 1e9, &count) ||
        !parse_number_in_range(word[4], 1, 1e9, &seconds) ||
        !parse_number_in_range(word[5], 0, 1e9, &quantity)) {
        append_error(client, "not a rate");
        return;
    }
    if (count_messages(service, client, word[1], quantity)) {
        return;
    }
    const double each = seconds * 1000 / count;
    if ((burst + 1) * each > 1e15) {
        append_error(client, "not a rate: too slow");
        return;
    }
    struct limited *limited = find_or_add_lease_name_entry(service, word[1]);
    if (limited == NULL) {
        append_error(client, "too many names, or out of memory");
        return;
    }
    const double used = fmax(limited->whole_at - now_ms(), 0) / each;
    const double left = burst + 1 - used - quantity;
    /* Allow for rounding errors. */
    const bool throttled = left < -1e-6;
    if (!throttled) {
        limited->whole_at = now_ms() + (used + quantity) * each;
    }
    append_cl_throttle_reply(client, throttled, burst + 1,
                             floor(fmax(throttled ? left + quantity : left, 0) + 1e-6),
                             throttled ? ceil(-left * each / 1000) : -1.0,
                             ceil(fmax(limited->whole_at - now_ms(), 0) / 1000));
}
