/* SPDX-License-Identifier: MIT */
/*
 * Find the domains of a message that can share its batches to a smarthost, and answer Exim's
 * questions about each address.
 *
 * A *member* is a domain without limits of its own. If a message is *grouped*, one member, the
 * *leader*, stands for all members in each request. The parent process of a delivery asks in this
 * order:
 *
 *     sort    for each address: note whether its domain is a member
 *     routed  for each batch: decide whether the message is grouped, and how large a batch may be
 *     group   for each address: may it enter the current batch?
 *
 * Only these functions change the phase of a message:
 *
 *     phase     entered by                                      test
 *     sorting   begin_sorting(), at a new parent's first sort   is_sorted_by(), not is_decided_by()
 *     proposed  propose_grouping(), within the first "routed"   (is never seen by a request)
 *     grouped   check_grouping_for_host(), if the check passes  is_decided_by(), and is_grouped
 *     apart     those two if they fail; give_up_grouping()      is_decided_by(), not is_grouped
 *
 * A message stays grouped or apart after its delivery, until the next one sorts. Transports, and
 * that delivery before its routing, ask under other process IDs, so they read the phase without a
 * test of the parent. The leader outlasts a delivery, until a sort finds that it is no member.
 *
 * The members of a message form a list, in which each names the one before it. Messages and domains
 * are in caches of a fixed size, so any link of that list can be forgotten. A walk begins at
 * routing.last_domain, and follows previous_domain(). After routing.domains names it reaches "", or
 * earlier NULL if a link is forgotten. may_be_grouped() then fails, and the other walks just stop.
 */
#include "tools/adapters/exim/service/grouping.h"

#include <stdio.h>
#include <string.h>

#include "base/macros.h"
#include "tools/adapters/socket/base/backlog.h"

enum { MESSAGES = 1 << 12, DOMAINS = 1 << 14 }; /* the sizes of the caches */

/* A name that no section mentions. It shows which limits any domain or host would have. */
static const char any_name[] = "slotshare.invalid";

/* If a message or one of its domains is forgotten, the domains stay apart in that delivery. */
static struct message {
    struct cached cached;
    char leader[HOST_BYTES]; /* "": none */
    bool is_grouped;
    /* The members of the last delivery. */
    struct routing {
        pid_t parent;
        char last_domain[HOST_BYTES]; /* the head of the list of its domains */
        unsigned domains, recipients; /* how many members there are, and their addresses */
    } routing;
    /* The batches of the last delivery. */
    struct decision {
        pid_t parent;
        uint64_t checked_host;   /* hash of the last batch's first host; 0: none yet */
        unsigned batched;        /* the addresses in all batches so far */
        unsigned batched_before; /* the value of `batched` when the last batch began */
        unsigned batch_size;     /* the most addresses in a batch; fixed, as transports count it */
    } decision;
} messages[MESSAGES];

static struct domain {
    struct cached cached;
    bool is_member;
    char previous[HOST_BYTES]; /* the member that was noted before this one; "": none */
} domains[DOMAINS];

static struct message *find_message(const struct request *request) {
    const uint64_t key = exim_hash(request->message, 0);
    struct message *message = CACHE_PLACE(messages, key);
    if (message->cached.key != key) {
        return NULL;
    }

    message->cached.used_at = service_clock();
    return message;
}

static bool is_sorted_by(const struct message *message, pid_t parent) {
    return message->routing.parent == parent;
}

static bool is_decided_by(const struct message *message, pid_t parent) {
    return message->decision.parent == parent;
}

static void begin_sorting(struct message *message, pid_t parent) {
    message->routing = (struct routing){.parent = parent};
    message->is_grouped = false;
}

static bool has_leader(const struct message *message) {
    return message->leader[0] != '\0';
}

static bool is_leader(const struct message *message, const char *name) {
    return strcmp(name, message->leader) == 0;
}

static void drop_leader(struct message *message) {
    message->leader[0] = '\0';
}

static uint64_t key_of_domain(const struct message *message, const char *name) {
    return exim_hash(name, message->cached.key + (uint64_t)message->routing.parent);
}

static struct request with_domain(const struct request *request, const char *domain) {
    struct request copy = *request;
    copy.to.domain = domain;
    return copy;
}

/* @param name  NULL: the request is about a batch of several domains, which are all members */
static bool is_member(const struct message *message, const char *name) {
    if (name == NULL || is_leader(message, name)) {
        return true;
    }

    const uint64_t key = key_of_domain(message, name);
    const struct domain *domain = CACHE_PLACE(domains, key);
    return domain->cached.key == key && domain->is_member;
}

/* ---- before routing ---- */

void grouping_hold_with_leader(const struct request *request) {
    const struct message *message = find_message(request);
    if (message == NULL || !message->is_grouped || !is_member(message, request->to.domain)) {
        return;
    }

    const struct request of_leader = with_domain(request, message->leader);
    const struct part leader = *part_of(&of_leader);
    struct part *member = part_of(request);
    member->held_until = leader.held_until;
    memcpy(member->host, leader.host, sizeof member->host);
}

/* ---- sorting ---- */

/* Return a hash of the enforced limits of a request, without paces. [global] has a default for the
 * connections to each domain, but this connection goes to the smarthost. So that default is left
 * out too, and counts only for the leader.
 *
 * Limits that cannot be read count as none, so every domain then looks like a member. That is not
 * final: may_be_grouped() reads the limits of each member again before a batch is filled. */
static uint64_t key_of_limits(struct service *service, struct request request) {
    struct slotshare_explanation why;
    struct limits_view limits = {0};
    uint64_t key = 0;
    (void)read_limits_of_request(service, &request, &why, &limits);

    for (const struct bound *bound = limits.bound; bound < limits.bound + limits.count; bound++) {
        const bool is_default = why.counter[bound->index].scope == SLOTSHARE_SCOPE_GLOBAL &&
                                !bound_counts_messages(bound) && !bound->is_closed;
        if (!is_default && !bound_is_pace(bound)) {
            key += bound->id;
        }
    }
    return key;
}

/* Does the domain of the request have other limits than a domain that no section mentions? */
static bool has_own_limits(struct service *service, struct request request) {
    return key_of_limits(service, request) !=
           key_of_limits(service, with_domain(&request, any_name));
}

/* Find or add the record of the client's message. Reset its members if this is another delivery. */
static struct message *message_in_delivery(const struct client *client) {
    struct message *message = find_message(&client->request);
    if (message == NULL) {
        const uint64_t key = exim_hash(client->request.message, 0);
        message = CACHE_PLACE(messages, key);
        *message = (struct message){.cached = {.key = key, .used_at = service_clock()}};
    }

    if (!is_sorted_by(message, client->pid)) {
        begin_sorting(message, client->pid);
    }
    return message;
}

/* Decide whether a domain is a member, unless that is known. Exim names no host yet. */
static void note_domain(struct service *service, struct request request, struct message *message) {
    const char *name = empty_if_null(request.to.domain);
    const uint64_t key = key_of_domain(message, name);
    struct domain *domain = CACHE_PLACE(domains, key);
    if (domain->cached.key == key) {
        return;
    }

    request.to.host = request.alias != NULL ? request.alias : any_name;
    domain->cached = (struct cached){.key = key, .used_at = service_clock()};
    domain->is_member = !has_own_limits(service, request);

    struct routing *routing = &message->routing;
    if (domain->is_member) {
        memcpy(domain->previous, routing->last_domain, sizeof domain->previous);
        (void)snprintf(routing->last_domain, sizeof routing->last_domain, "%s", name);
        routing->domains++;
    } else if (is_leader(message, name)) {
        drop_leader(message); /* with limits of its own, it cannot stand for the members */
    }
}

void grouping_answer_sort(struct service *service, struct client *client) {
    struct message *message = message_in_delivery(client);
    const char *name = client->request.to.domain;

    /* Exim sorts again before it turns to the fallback hosts. */
    if (!is_decided_by(message, client->pid)) {
        note_domain(service, client->request, message);
        if (is_member(message, name)) {
            message->routing.recipients++;
        }
    }
    client_append(client, is_member(message, name) ? "member\n" : "apart\n");
}

/* ---- the decision ---- */

/* Return `size`, or less if a batch of that size exceeds a limit of recipients. The batch then
 * takes half of that limit, so that it need not wait until the limit is quite unused.
 * Limits that cannot be read leave `size` as it is. */
static unsigned size_for_limits(struct service *service, const struct request *request,
                                unsigned size) {
    struct slotshare_explanation why;
    struct limits_view limits = {0};
    (void)read_limits_of_request(service, request, &why, &limits);

    for (const struct bound *bound = limits.bound; bound < limits.bound + limits.count; bound++) {
        if (bound->unit == SLOTSHARE_UNIT_RECIPIENTS && bound->limit > 0 &&
            size > (unsigned)bound->limit) {
            size = MAX((unsigned)bound->limit / 2, 1);
        }
    }
    return size;
}

/* @return the domain that was noted before this one; "": none; NULL: it is forgotten */
static const char *previous_domain(const struct message *message, const char *name) {
    const uint64_t key = key_of_domain(message, name);
    const struct domain *domain = CACHE_PLACE(domains, key);
    return domain->cached.key == key ? domain->previous : NULL;
}

/* Is the list of members complete, and has neither a member nor the leader got limits of its own?
 */
static bool are_all_still_members(struct service *service, const struct request *request,
                                  const struct message *message) {
    if (has_leader(message) && has_own_limits(service, with_domain(request, message->leader))) {
        return false;
    }

    const char *name = message->routing.last_domain;
    for (unsigned i = 0; i < message->routing.domains; i++) {
        if (name == NULL) {
            return false;
        }
        if (has_own_limits(service, with_domain(request, name))) {
            return false;
        }
        name = previous_domain(message, name);
    }
    const bool is_list_complete = name != NULL && *name == '\0';
    return is_list_complete;
}

/* Do the batches still fit the limits, and has no member got limits of its own? */
static bool may_be_grouped(struct service *service, const struct request *request,
                           const struct message *message) {
    const unsigned size = message->decision.batch_size;
    if (size == 0 || size_for_limits(service, request, size) < size) {
        return false;
    }
    return are_all_still_members(service, request, message);
}

/* Choose the leader, and give its part the recipients of all members. While a leader is a member,
 * it stays the same in later deliveries, because its account knows how many recipients are left.
 * Call this only after may_be_grouped(), which has checked that the list of members ends. */
static void give_recipients_to_leader(struct service *service, const struct client *client,
                                      struct message *message) {
    const struct request *request = &client->request;
    if (!has_leader(message)) {
        (void)snprintf(message->leader, sizeof message->leader, "%s",
                       empty_if_null(request->to.domain));
    }

    const struct request of_leader = with_domain(request, message->leader);
    part_in_delivery(&of_leader, client->pid)->recipients = message->routing.recipients;

    for (const char *name = message->routing.last_domain; name != NULL && *name != '\0';
         name = previous_domain(message, name)) {
        const struct request member = with_domain(request, name);
        if (!is_leader(message, name)) {
            backlog_note_slot_granted(service, &member); /* it waits under the leader's name */
        }
    }
}

/* Has this delivery sorted several members, or has an earlier one chosen a leader? */
static bool has_members_to_group(const struct message *message, pid_t parent) {
    if (!is_sorted_by(message, parent)) {
        return false;
    }
    return message->routing.domains > 1 || has_leader(message);
}

/* Return the most addresses for a batch: all of the members, unless max_rcpt or a limit is lower.
 */
static unsigned choose_batch_size(struct service *service, const struct request *request,
                                  const struct message *message, const struct facts *facts) {
    unsigned size = message->routing.recipients;
    if (facts->max_rcpt != 0) {
        size = MIN(size, (unsigned)facts->max_rcpt);
    }
    return size_for_limits(service, request, size);
}

/* Propose to group the members if there are several. check_grouping_for_host() must follow. */
static void propose_grouping(struct service *service, const struct client *client,
                             const struct facts *facts, struct message *message) {
    message->is_grouped = has_members_to_group(message, client->pid);
    if (message->is_grouped) {
        message->decision.batch_size = choose_batch_size(service, &client->request, message, facts);
    }
}

/* Check a grouping unless it was checked for this host, which can have limits of its own. A
 * proposal has no checked_host yet, and so is always checked. */
static void check_grouping_for_host(struct service *service, const struct request *request,
                                    struct message *message, uint64_t host) {
    if (message->is_grouped && message->decision.checked_host != host) {
        message->is_grouped = may_be_grouped(service, request, message);
    }
}

/* At the first batch of a delivery, group its members if the limits allow that. */
static void decide_at_first_batch(struct service *service, const struct client *client,
                                  const struct facts *facts, struct message *message) {
    propose_grouping(service, client, facts, message);

    const uint64_t host = exim_hash(client->request.to.host, 0);
    check_grouping_for_host(service, &client->request, message, host);
    if (message->is_grouped) {
        give_recipients_to_leader(service, client, message);
    }
    message->decision.checked_host = host;
}

/* A later batch can only end the grouping. Unlike in give_up_grouping(), it has not asked for a
 * slot yet. */
static void decide_at_later_batch(struct service *service, const struct client *client,
                                  struct message *message) {
    const uint64_t host = exim_hash(client->request.to.host, 0);
    check_grouping_for_host(service, &client->request, message, host);
    message->decision.checked_host = host;
}

void grouping_decide(struct service *service, const struct client *client,
                     const struct facts *facts) {
    struct message *message = find_message(&client->request);
    if (message == NULL || !is_member(message, client->request.to.domain)) {
        return;
    }

    if (is_decided_by(message, client->pid)) {
        decide_at_later_batch(service, client, message);
    } else {
        message->decision = (struct decision){.parent = client->pid};
        decide_at_first_batch(service, client, facts, message);
    }
    message->decision.batched_before = message->decision.batched;
}

/* ---- batches ---- */

/* A batch of several domains can outlast the decision. */
void grouping_use_leader(struct client *client, struct facts *facts) {
    struct request *request = &client->request;
    const struct message *message = find_message(request);
    if (message == NULL || !has_leader(message) || !is_member(message, request->to.domain)) {
        return;
    }

    if (message->is_grouped || request->to.domain == NULL) {
        request->to.domain = message->leader;
        facts->request.to.domain = message->leader;
        facts->max_rcpt = message->decision.batch_size;
    }
}

bool grouping_has_leader(const struct request *request) {
    const struct message *message = find_message(request);
    return message != NULL && has_leader(message);
}

/* Leave the members to the next delivery, which sorts them again. */
static void postpone_members(const struct client *client, const struct message *message) {
    const char *name = message->routing.last_domain;
    for (unsigned i = 0; i < message->routing.domains; i++) {
        if (name == NULL) {
            return;
        }

        const struct request member = with_domain(&client->request, name);
        (void)part_in_delivery(&member, client->pid);
        part_postpone_for_lack_of_slot(&member);
        name = previous_domain(message, name);
    }
}

/* End the grouping for a batch that has already asked for its slot under the leader's name. */
static void give_up_grouping(const struct client *client, struct message *message) {
    message->is_grouped = false;
    postpone_members(client, message);
}

/* Return the most addresses for the current batch, which is what account_price() lets the limits
 * count for it: its estimated size, but no more than the recipients that the account still expects.
 * If the account expects no more, or knows of none, the batch costs its whole estimated size, and
 * so may have that many. */
static unsigned max_addresses_of_batch(const struct request *request, const struct facts *facts,
                                       const struct decision *decision) {
    const unsigned expected = part_of(request)->account.recipients;
    const unsigned estimated = (unsigned)estimate_recipients(facts, /* min_recipients = */ 1);
    if (decision->batched_before >= expected) {
        return estimated;
    }
    return MIN(estimated, expected - decision->batched_before);
}

void grouping_answer(struct service *service, struct client *client, const struct facts *facts) {
    struct message *message = find_message(&client->request);
    if (message == NULL || !is_decided_by(message, client->pid) ||
        !is_member(message, client->request.to.domain)) {
        client_append(client, "apart\n");
        return;
    }

    /* The limits can have changed while this batch waited for its slot. */
    const bool is_batch_empty = message->decision.batched == message->decision.batched_before;
    if (message->is_grouped && is_batch_empty &&
        !may_be_grouped(service, &client->request, message)) {
        give_up_grouping(client, message);
    }
    if (!message->is_grouped) {
        client_append(client, "apart\n");
        return;
    }

    struct decision *decision = &message->decision;
    const unsigned max_addresses = max_addresses_of_batch(&client->request, facts, decision);
    const bool fits = decision->batched - decision->batched_before < max_addresses;
    if (fits) {
        decision->batched++;
    }
    client_append(client, fits ? "true\n" : "false\n");
}
