/* SPDX-License-Identifier: MIT */
#include "tools/slotshare-socket/exim/grouping.h"

#include <stdio.h>
#include <string.h>

#include "base/macros.h"
#include "conf/base/sender.h"
#include "tools/slotshare-socket/base/backlog.h"

enum { MESSAGES = 1 << 12, DOMAINS = 1 << 14, HOSTS = 256, COUNT_WAIT_MS = 4000 };

/* If a message or one of its domains is forgotten, the domains stay apart in that delivery. */
static struct message {
    struct cached cached;
    char leader[HOST_BYTES]; /* "": it has never been grouped */
    bool is_grouped;
    /* What the last delivery that was not forced has routed. */
    struct routing {
        pid_t parent;
        char last_domain[HOST_BYTES]; /* the head of the list of its domains */
        unsigned domains, remote_domains, remote_recipients;
    } routing;
    struct decision {
        pid_t parent;
        uint64_t host;         /* hash of the first host for which `is_grouped` holds */
        unsigned batched;      /* the addresses in all batches so far */
        unsigned batch_begins; /* that number before the last batch */
        unsigned batch_size;   /* the most addresses in one; fixed, because transports count it */
        unsigned resent;       /* further messages that are counted after a 452 */
    } decision;
} messages[MESSAGES];

static struct domain {
    struct cached cached;
    char previous[HOST_BYTES];
} domains[DOMAINS];

/* Those that have said "too many recipients". */
static struct host {
    struct cached cached; /* used_at: when the size was set */
    unsigned batch_size;
} hosts[HOSTS];

static struct message *find_message(const struct request *request) {
    const uint64_t key = exim_hash(request->message, 0);
    struct message *message = CACHE_PLACE(messages, key);
    if (message->cached.key != key) {
        return NULL;
    }
    message->cached.used_at = service_clock();
    return message;
}

static uint64_t key_of_domain(const struct message *message, const char *name) {
    return exim_hash(name, message->cached.key + (uint64_t)message->routing.parent);
}

static struct request with_domain(const struct request *request, const char *domain) {
    struct request copy = *request;
    copy.to.domain = domain;
    return copy;
}

/* ---- before routing ---- */

static void hold_as_long_as_leader(const struct request *request, const char *leader) {
    const struct request of_leader = with_domain(request, leader);
    const struct part first = *part_of(&of_leader);
    struct part *own = part_of(request);
    own->held_until = first.held_until;
    memcpy(own->host, first.host, sizeof own->host);
}

void grouping_note_address(const struct client *client, const struct facts *facts) {
    const struct request *request = &client->request;
    if (!facts->has_groups || request->to.domain == NULL) {
        return;
    }

    struct message *message = find_message(request);
    if (message == NULL) {
        const uint64_t key = exim_hash(request->message, 0);
        message = CACHE_PLACE(messages, key);
        *message = (struct message){.cached = {key, service_clock()}};
    }
    struct routing *routing = &message->routing;
    if (routing->parent != client->pid) {
        *routing = (struct routing){.parent = client->pid};
    }
    routing->remote_recipients += !facts->is_local;

    const uint64_t key = key_of_domain(message, request->to.domain);
    struct domain *domain = CACHE_PLACE(domains, key);
    if (domain->cached.key != key) {
        domain->cached = (struct cached){key, service_clock()};
        memcpy(domain->previous, routing->last_domain, sizeof domain->previous);
        (void)snprintf(routing->last_domain, sizeof routing->last_domain, "%s", request->to.domain);
        routing->domains++;
        routing->remote_domains += !facts->is_local;
    }

    if (message->is_grouped && !facts->is_local) {
        hold_as_long_as_leader(request, message->leader);
    }
}

/* ---- the decision ---- */

/* Identify the enforced limits of a request. [global] has a default for the connections to each
 * domain, but this one goes to the smarthost. So that is left out, and counts for the leader. */
static uint64_t key_of_limits(struct service *service, struct request request) {
    struct slotshare_explanation why;
    struct limits_view limits = {0};
    uint64_t key = 0;
    (void)read_limits_of_request(service, &request, &why, &limits);

    for (const struct bound *at = limits.bound; at < limits.bound + limits.count; at++) {
        const bool is_default = why.counter[at->index].scope == SLOTSHARE_SCOPE_GLOBAL &&
                                !bound_counts_messages(at) && !at->is_closed;
        if (!is_default && !bound_is_pace(at)) {
            key += at->id;
        }
    }
    return key;
}

static bool has_own_limits(struct service *service, struct request request) {
    return key_of_limits(service, request) !=
           key_of_limits(service, with_domain(&request, "slotshare.invalid"));
}

static unsigned size_for_host(const struct request *request, unsigned batch) {
    enum { REMEMBERED_MS = 24 * 60 * 60 * 1000 };
    const uint64_t key = exim_hash(request->to.host, 0);
    const struct host *host = CACHE_PLACE(hosts, key);
    if (host->cached.key != key || service_clock() - host->cached.used_at > REMEMBERED_MS) {
        return batch;
    }
    return MIN(batch, host->batch_size);
}

/* A part takes half of a limit, so that it need not wait until that is quite unused. */
static unsigned size_for_limits(struct service *service, const struct request *request,
                                unsigned batch) {
    struct slotshare_explanation why;
    struct limits_view limits = {0};
    (void)read_limits_of_request(service, request, &why, &limits);

    for (const struct bound *at = limits.bound; at < limits.bound + limits.count; at++) {
        if (at->unit == SLOTSHARE_UNIT_RECIPIENTS && at->limit > 0 && batch > (unsigned)at->limit) {
            batch = MAX((unsigned)at->limit / 2, 1);
        }
    }
    return batch;
}

/* @return the domain that was noted before this one; "": none; NULL: it is forgotten */
static const char *previous_domain(const struct message *message, const char *name) {
    const uint64_t key = key_of_domain(message, name);
    const struct domain *domain = CACHE_PLACE(domains, key);
    return domain->cached.key == key ? domain->previous : NULL;
}

static bool may_be_grouped(struct service *service, const struct request *request,
                           const struct message *message) {
    const unsigned size = message->decision.batch_size;
    if (size == 0 || size_for_limits(service, request, size) < size) {
        return false;
    }
    if (message->leader[0] != '\0' &&
        has_own_limits(service, with_domain(request, message->leader))) {
        return false;
    }

    const char *name = message->routing.last_domain;
    for (unsigned i = 0; i < message->routing.domains && name != NULL; i++) {
        if (has_own_limits(service, with_domain(request, name))) {
            return false;
        }
        name = previous_domain(message, name);
    }
    return name != NULL && *name == '\0';
}

/* The leader stays in later deliveries, because its account has the message's credit. */
static void give_recipients_to_leader(struct service *service, const struct client *client,
                                      struct message *message) {
    const struct request *request = &client->request;
    if (message->leader[0] == '\0') {
        (void)snprintf(message->leader, sizeof message->leader, "%s",
                       empty_if_null(request->to.domain));
    }
    if (message->routing.parent == client->pid) {
        const struct request of_leader = with_domain(request, message->leader);
        part_in_delivery(&of_leader, client->pid)->recipients = message->routing.remote_recipients;
    }

    for (const char *name = message->routing.last_domain; name != NULL && *name != '\0';
         name = previous_domain(message, name)) {
        const struct request follower = with_domain(request, name);
        if (strcmp(name, message->leader) != 0) {
            backlog_note_slot_granted(service, &follower); /* it waits under the leader's name */
        }
    }
}

void grouping_decide(struct service *service, const struct client *client,
                     const struct facts *facts) {
    struct message *message = find_message(&client->request);
    if (message == NULL) {
        return;
    }

    struct decision *decision = &message->decision;
    const bool is_first = decision->parent != client->pid;
    if (is_first) {
        *decision = (struct decision){.parent = client->pid};
        message->is_grouped |=
            message->routing.parent == client->pid && message->routing.remote_domains > 1;
    }
    if (message->is_grouped && is_first) {
        unsigned size = size_for_host(&client->request, message->routing.remote_recipients);
        if (facts->max_rcpt != 0) {
            size = MIN(size, (unsigned)facts->max_rcpt);
        }
        decision->batch_size = size_for_limits(service, &client->request, size);
    }

    const uint64_t host = exim_hash(client->request.to.host, 0);
    if (message->is_grouped && decision->host != host) {
        message->is_grouped =
            facts->has_groups && may_be_grouped(service, &client->request, message);
    }
    if (message->is_grouped && is_first) {
        give_recipients_to_leader(service, client, message);
    }
    decision->host = host;
    decision->batch_begins = decision->batched;
}

/* ---- batches ---- */

/* A batch of several domains names none, and can outlast the decision. */
void grouping_use_leader(struct client *client, struct facts *facts) {
    struct request *request = &client->request;
    const struct message *message = find_message(request);
    if (message != NULL && message->leader[0] != '\0' &&
        (message->is_grouped || request->to.domain == NULL)) {
        facts->request.to.domain = request->to.domain = message->leader;
        facts->max_rcpt = message->decision.batch_size;
    }
}

bool grouping_has_leader(const struct request *request) {
    const struct message *message = find_message(request);
    return message != NULL && message->leader[0] != '\0';
}

/* The room of a batch is its least price: see account_price(). */
void grouping_answer(struct service *service, struct client *client, const struct facts *facts) {
    struct message *message = find_message(&client->request);

    /* The limits can have changed while this batch waited for its slot. */
    if (message != NULL && message->is_grouped &&
        message->decision.batched == message->decision.batch_begins) {
        message->is_grouped = may_be_grouped(service, &client->request, message);
    }
    if (message == NULL || !message->is_grouped || message->decision.parent != client->pid) {
        client_append(client, "apart\n");
        return;
    }

    struct decision *decision = &message->decision;
    const unsigned expected = part_of(&client->request)->account.recipients;
    unsigned room = (unsigned)estimate_recipients(facts, 1);
    if (decision->batch_begins < expected) {
        room = MIN(room, expected - decision->batch_begins);
    }

    const bool fits = decision->batched - decision->batch_begins < room;
    decision->batched += fits;
    client_append(client, fits ? "true\n" : "false\n");
}

/* ---- a host that takes fewer recipients ---- */

static bool says_too_many_recipients(const char *reply) {
    return reply != NULL && strncmp(reply, "452", 3) == 0 &&
           (strstr(reply, ".5.3 ") != NULL || strcasestr(reply, "many recipients") != NULL);
}

/* The sender has paid for its recipients. A quota can refuse while the bridge stores more of it. */
static void count_further_message(struct service *service, struct client *client) {
    const struct request *request = &client->request;
    struct slotshare_connection to = names_for_limits(service, request);
    const struct identity names = identity_split(empty_if_null(to.binding));
    to.binding = request->with_address[0] != '\0' ? request->with_address : names.binding;

    struct slotshare_explanation why;
    struct limits_view limits = {0};
    (void)explain_connection(service, &to, 1, &why, &limits);
    const enum slotshare_counting what = SLOTSHARE_COUNT_MESSAGE | SLOTSHARE_COUNT_ACCEPTED;
    uint64_t retry_ms = 0;
    if (limits_any_enforced_with_unit(&limits, SLOTSHARE_UNIT_MESSAGES) &&
        slotshare_count(service->segment.handle, &to, 1, what, &retry_ms) == SLOTSHARE_FULL &&
        limits_find_futile(&limits, COUNT_WAIT_MS) == NULL &&
        schedule_request_retry(service, client, count_further_message)) {
        return;
    }
    answer_smtp_reply_report(service, client);
}

static bool has_limit_of_messages(struct service *service, const struct request *request) {
    struct slotshare_explanation why;
    struct limits_view limits = {0};
    (void)read_limits_of_request(service, request, &why, &limits);
    return limits_any_enforced_with_unit(&limits, SLOTSHARE_UNIT_MESSAGES);
}

void grouping_answer_deferred_recipient(struct service *service, struct client *client) {
    const struct request *request = &client->request;
    struct message *message = find_message(request);
    if (message == NULL || !message->is_grouped || !says_too_many_recipients(request->reply) ||
        message->decision.resent + 1 >= message->routing.remote_domains ||
        !has_limit_of_messages(service, request)) {
        answer_smtp_reply_report(service, client);
        return;
    }

    const uint64_t key = exim_hash(request->to.host, 0);
    const unsigned size = size_for_host(request, (message->decision.batch_size + 1) / 2);
    struct host *host = CACHE_PLACE(hosts, key);
    *host = (struct host){{key, service_clock()}, size};

    message->decision.resent++;
    client->deadline = service_clock() + COUNT_WAIT_MS;
    count_further_message(service, client);
}
