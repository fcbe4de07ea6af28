/* SPDX-License-Identifier: MIT */
/*
 * The records and answers that the parent and the transports of a delivery have in common.
 *
 * Each request of Exim comes alone, so the service finds its context by name: the part by the
 * message's ID and the domain, the notes of a host by its name, and a process by its ID. Parts and
 * hosts are in caches of a fixed size, so a lookup can return a new, empty record at any time.
 *
 * A slot is held by a *lease*. Its *booking* is the capacity in the rate limits that is reserved
 * for a message until the message is counted.
 */
#include "tools/adapters/exim/service/delivery.h"

#include <stdio.h>
#include <string.h>

#define XXH_INLINE_ALL
#include <xxhash.h>

#include "base/macros.h"
#include "tools/adapters/exim/service/cut.h"
#include "tools/adapters/exim/service/queue_runs.h"
#include "tools/adapters/socket/base/backlog.h"

enum { PARTS = 1 << 15, HOSTS = 4096 }; /* the sizes of the caches */
enum { HOLD_MAX_MS = 15 * 60 * 1000 };  /* longest time for which waiting mail is not routed */
enum { HOLD_AGE_DIVISOR = 4 };          /* below that, it is held for a quarter of its age */
/* The turns of a few waiters at a slow pace, or the longest written one with its padding. */
enum { PACED_MS = WRITTEN_PACE_MAX_MS + 3000 };

uint64_t exim_hash(const char *text, uint64_t seed) {
    text = empty_if_null(text);
    return XXH3_64bits_withSeed(text, strlen(text), seed);
}

struct part *part_of(const struct request *request) {
    static struct part parts[PARTS];
    const uint64_t key = exim_hash(request->to.domain, exim_hash(request->message, 0));

    struct part *part = CACHE_PLACE(parts, key);
    if (part->cached.key != key) {
        *part = (struct part){.cached.key = key};
    }
    part->cached.used_at = service_clock();
    return part;
}

/* Forget what an earlier parent has done. The hold and `trusted` expire by their own times, and
 * the account is begun at the first batch, from what the last delivery has left. */
static void begin_delivery_of_part(struct part *part, pid_t parent) {
    cut_begin_delivery(part);
    part->parent = parent;
    part->is_held = false;
    part->recipients = 0;
    part->is_postponed = false;
    part->is_automatic = false;
    part->probe.host = NO_HOST_HASH;
    part->stopped_host = NO_HOST_HASH;
}

struct part *part_in_delivery(const struct request *request, pid_t parent) {
    struct part *part = part_of(request);
    if (part->parent != parent) {
        begin_delivery_of_part(part, parent);
    }
    return part;
}

/* Routing can name another host next time, so it is repeated at growing intervals. */
void part_postpone_for_lack_of_slot(const struct request *request) {
    struct part *part = part_of(request);
    const int64_t hold_ms = request->queued_ms / HOLD_AGE_DIVISOR;
    const char *host = empty_if_null(request->to.host);

    part->is_postponed = true;
    part->hold = HOLD_FULL_HOST;
    part->stopped_host = exim_hash(host, 0);
    part->held_until = service_clock() + MIN(hold_ms, HOLD_MAX_MS);
    (void)snprintf(part->host, sizeof part->host, "%s", host);
}

void part_trust_estimate(const struct request *request) {
    enum { TRUSTED_MS = 60 * 60 * 1000 };
    part_of(request)->trusted =
        (struct estimate){.recipients = request->recipients, .until = service_clock() + TRUSTED_MS};
}

struct host_notes *host_notes_of(const char *host) {
    static struct host_notes hosts[HOSTS];
    const uint64_t key = exim_hash(host, 0);

    struct host_notes *notes = CACHE_PLACE(hosts, key);
    if (notes->cached.key != key) {
        *notes = (struct host_notes){.cached = {.key = key, .used_at = EVICT_FIRST_USED_AT}};
    }
    return notes;
}

struct exim_process *exim_find_process(const struct service *service, pid_t pid) {
    for (struct process *process = service->processes; process != NULL; process = process->next) {
        if (process->pid == pid && process->pidfd >= 0) {
            return process->exim;
        }
    }
    return NULL;
}

struct parent *find_parent_delivery_process(const struct service *service,
                                            const struct request *request) {
    const uint64_t message = exim_hash(request->message, 0);
    for (struct process *process = service->processes; process != NULL; process = process->next) {
        if (process->exim != NULL && process->exim->parent.message == message) {
            return &process->exim->parent; /* the newest comes first */
        }
    }
    return NULL;
}

/* ---- slots ---- */

void drop_alias_of_other_host(struct request *request) {
    if (request->alias != NULL && !host_notes_of(request->to.host)->has_alias) {
        request->alias = NULL;
    }
}

void allow_for_pace(struct service *service, struct request *request) {
    if (request->wait_ms > TOKEN_WAIT_MS && request->wait_ms < PACED_MS &&
        request_waits_only_for_pace(service, request)) {
        request->wait_ms = PACED_MS;
    }
}

int64_t estimate_recipients(const struct facts *facts, int64_t min_recipients) {
    const struct part *part = part_of(&facts->request);
    /* A forced delivery does not count its addresses, but its account can know how many are left.
     */
    const unsigned in_domain = part->recipients != 0 ? part->recipients : part->account.recipients;
    if (facts->is_single) {
        return 1;
    }

    int64_t count = in_domain != 0 ? in_domain : facts->request.recipients;
    count = MAX(count, min_recipients);
    if (facts->max_rcpt != 0) {
        count = MIN(facts->max_rcpt, count);
    }
    return clamp_recipient_count((unsigned)count);
}

/* Have the client's limits counted its message already, when it tried another IP address? */
static bool is_counted_for_other_address(const struct client *client,
                                         const struct exim_process *process) {
    return process != NULL && client->limits.message_key != 0 &&
           client->limits.message_key == transport_counted_key(&process->transport);
}

/* Sum up the recipients that leases have reserved for this part, and not yet counted. */
static unsigned count_reserved_recipients(const struct part *part, struct lease *leases) {
    unsigned reserved = 0;

    for (struct lease *lease = leases; lease != NULL; lease = lease->next) {
        if (line_lease_of(lease)->exim.part == part->cached.key &&
            booking_is_reserved(&lease->booking)) {
            reserved += lease->booking.recipients;
        }
    }
    return reserved;
}

struct cost price_batch(const struct service *service, const struct client *client,
                        struct lease *ahead) {
    const struct exim_process *process = exim_find_process(service, client->pid);
    if (is_counted_for_other_address(client, process)) {
        return (struct cost){
            .recipients = count_recipients(&client->request),
            .quotas = client->limits.has_quota ? QUOTAS_COUNTED : QUOTAS_WITH_ATTEMPT,
            .is_repeated = true,
        };
    }

    const struct part *part = part_of(&client->request);
    const unsigned reserved = count_reserved_recipients(part, ahead);
    return account_price(&part->account, &client->limits, count_recipients(&client->request),
                         reserved);
}

void acquire_slot_until_process_exit(struct service *service, struct client *client,
                                     const struct request_hooks *hooks) {
    client->request.hooks = hooks;
    client->request.attempt = true;
    client->request.until_exit = true;
    client->deadline = service_clock() + client->request.wait_ms;
    answer_take_slot(service, client);
}

uint64_t hash_limits_of_request(struct service *service, const struct request *request) {
    struct slotshare_explanation why;
    struct limits_view limits;
    if (read_limits_of_request(service, request, &why, &limits) != SLOTSHARE_OK ||
        limits_find_closed(&limits) != NULL) {
        return NO_USABLE_LIMITS;
    }

    /* Combine the two keys. The lowest bit keeps the result from being NO_USABLE_LIMITS. */
    return (limits.key + 2 * limits.message_key) | 1;
}

void record_limits_in_lease(struct service *service, const struct client *client,
                            struct lease *lease) {
    struct line_lease *line = line_lease_of(lease);
    line->exim.part = part_of(&client->request)->cached.key;
    line->exim.limits = hash_limits_of_request(service, &client->request);
    line->exim.message_key = client->limits.message_key;
    line->exim.recipients = client->request.recipients;
}

/* ---- refusals ---- */

bool result_defers_mail(const struct request *request, int result) {
    return slotshare_must_hold(result) || request->needs_limits;
}

static uint64_t lasting_cause(const struct request *request,
                              const struct slotshare_explanation *why,
                              const struct limits_view *limits) {
    return limits_lasting_cause(limits, why, clamp_recipient_count(count_recipients(request)));
}

static void answer_with_decisive_limit(struct client *client, const char *verdict,
                                       const struct slotshare_explanation *why) {
    const struct slotshare_limit *limit = &why->counter[why->decisive];
    const char *name = limit->section[0] != '\0' ? limit->section : limit->counter;
    client_append(client, "%s mail waits for %s: %s\n", verdict, name, why->reason);
}

/* Answer "no", and name the limit that refuses. If none does, because capacity has become free
 * meanwhile or is only reserved for other mail, name them all. */
static void answer_with_blocking_limit(struct service *service, struct client *client) {
    struct slotshare_explanation why;
    struct limits_view limits;
    if (read_limits_of_request(service, &client->request, &why, &limits) != SLOTSHARE_OK ||
        limits.count == 0) {
        client_append(client, "no mail waits for a slot\n");
        return;
    }

    part_of(&client->request)->logged_cause = lasting_cause(&client->request, &why, &limits);
    if (why.would_admit) {
        for (unsigned i = 0; i < limits.count; i++) {
            client_append(client, "%s %s", i == 0 ? "no mail waits for" : " or",
                          why.counter[limits.bound[i].index].section);
        }
        client_append(client, ": other mail comes first\n");
    } else {
        answer_with_decisive_limit(client, "no", &why);
    }
}

void answer_held(struct service *service, struct client *client, struct part *part) {
    struct slotshare_explanation why;
    struct limits_view limits;
    uint64_t cause = 0;
    if (read_limits_of_request(service, &client->request, &why, &limits) == SLOTSHARE_OK) {
        cause = lasting_cause(&client->request, &why, &limits);
    }

    if (cause == 0 || cause == part->logged_cause) {
        client_append(client, "no mail waits: its host has no slot\n");
        return;
    }
    part->logged_cause = cause;
    answer_with_decisive_limit(client, "no log", &why);
}

/* The next delivery is cut. That fails if it is forced, or if Exim lacks our hold_domains. */
static void answer_oversized(struct service *service, struct client *client) {
    struct slotshare_explanation why;
    if (cut_note_oversized(part_of(&client->request), client->request.to.host) &&
        slotshare_refused(service->segment.handle, &why) == SLOTSHARE_OK) {
        client_append(client,
                      "no mail leaves in parts with the next queue runs, because %s allows only %d "
                      "recipients\n",
                      why.counter[0].counter, why.counter[0].limit);
        return;
    }

    char reason[2 * REASON_BYTES];
    explain_too_many_recipients(service->segment.handle, reason, sizeof reason);
    backlog_note_oversized(service, &client->request);
    client_append(client, "no mail waits: %s\n", reason);
}

void answer_no_slot(struct service *service, struct client *client, int result) {
    if (result == SLOTSHARE_FULL) {
        backlog_note_message_waiting(service, &client->request);
        queue_runs_note_deferral();
        answer_with_blocking_limit(service, client);
    } else if (result == SLOTSHARE_ERECIPIENTS) {
        answer_oversized(service, client);
    } else if (result_defers_mail(&client->request, result)) {
        service_handle_error(service, result);
        client_append(client, "no mail waits: %s\n", service_error_text(service, result));
    } else {
        client_append(client, "ok there is no segment\n");
    }
}
