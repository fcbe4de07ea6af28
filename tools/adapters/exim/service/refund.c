/* SPDX-License-Identifier: MIT */
#include "tools/adapters/exim/service/refund.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <utlist.h>

#include "base/macros.h"

enum { ALL = INT32_MAX };

/* Some batches. Each is a message to its receiver. */
struct volume {
    unsigned batches, recipients;
};

struct batch {
    struct batch *next;
    pid_t transport;
    unsigned most;        /* the estimate of its recipients */
    unsigned offered;     /* at least so many are in this transaction; ALL */
    unsigned deferred;    /* at least so many of those are not accepted; ALL */
    uint64_t address;     /* hash of the host address of this transaction */
    bool awaits_greeting; /* it sends nothing before that */
    bool is_in_doubt;     /* this transaction has failed, but its content may have arrived */
};

struct payment {
    struct payment *next;
    struct receipt receipt;
    uint64_t message_key;
    unsigned recipients;
};

struct bill {
    struct bill *next;
    uint64_t part;
    unsigned recipients; /* at most so many are in all batches; ALL: unknown */
    unsigned delivered, rejected;
    bool is_in_fallback;
    bool is_incomplete; /* more may have been accepted than its batches tell */
    struct batch *batches;
    struct payment *payments; /* the newest first */
};

static struct bill *find_bill(const struct service *service, const struct request *request) {
    const struct parent *parent = find_parent_delivery_process(service, request);
    struct bill *bill = NULL;
    if (parent != NULL) {
        const uint64_t part = part_of(request)->cached.key;
        LL_SEARCH_SCALAR(parent->bills, bill, part, part);
    }
    return bill;
}

static struct batch *find_batch(const struct bill *bill, pid_t transport) {
    struct batch *batch = NULL;
    if (bill != NULL) {
        LL_SEARCH_SCALAR(bill->batches, batch, transport, transport);
    }
    return batch;
}

/* ---- settling ---- */

/* Return the most that receivers can have accepted or rejected, even if the parent was killed. */
static struct volume most_accepted(const struct service *service, const struct bill *bill) {
    struct volume most = {0};
    unsigned rest = bill->recipients;
    bool is_unknown = bill->is_incomplete;
    for (const struct batch *at = bill->batches; at != NULL; at = at->next) {
        is_unknown |= exim_find_process(service, at->transport) != NULL;
        most.batches += at->deferred < at->most;
        most.recipients += at->most - MIN(at->most, at->deferred);
        rest -= at->deferred != ALL ? MIN(rest, at->deferred) : 0;
    }
    for (struct lease *lease = service->leases; lease != NULL; lease = lease->next) {
        is_unknown |= line_lease_of(lease)->exim.part == bill->part && !lease_is_over(lease);
    }

    most.recipients = MIN(most.recipients, rest);
    if (is_unknown || bill->delivered > most.recipients) {
        return (struct volume){ALL, ALL};
    }

    most.recipients = MAX(most.recipients, bill->delivered + bill->rejected);
    most.batches = MIN(most.batches, most.recipients);
    return most;
}

/* Nobody says which batch was accepted, or where. So each set of limits keeps that much, and keeps
 * the newest counts, which are the last to leave a window. */
static void refund_all_but(struct service *service, struct bill *bill, struct volume kept,
                           uint64_t mail) {
    while (bill->payments != NULL) {
        const uint64_t key = bill->payments->message_key;
        struct volume left = kept;
        for (struct payment **link = &bill->payments; *link != NULL;) {
            struct payment *at = *link;
            if (at->message_key != key) {
                link = &at->next;
                continue;
            }

            receipt_refund(&at->receipt, service->segment.handle,
                           MAX(left.recipients, MIN(left.batches, 1U)), mail);
            left.recipients -= MIN(left.recipients, at->recipients);
            left.batches -= MIN(left.batches, 1U);
            *link = at->next;
            free(at);
        }
    }
}

static void settle(struct service *service, struct bill *bill, uint64_t mail) {
    refund_all_but(service, bill, most_accepted(service, bill), mail);
    while (bill->batches != NULL) {
        struct batch *batch = bill->batches;
        bill->batches = batch->next;
        free(batch);
    }
    bill->delivered = bill->rejected = 0;
}

static bool has_single_batch(const struct bill *bill) {
    return bill != NULL && bill->batches != NULL && bill->batches->next == NULL &&
           bill->payments != NULL && bill->payments->next == NULL;
}

bool refund_is_exact(const struct service *service, const struct client *client) {
    return has_single_batch(find_bill(service, &client->request));
}

/* Nobody says which payment was for which batch. The larger ones cover any of the others. */
static struct payment *find_smallest_payment(const struct bill *bill, uint64_t message_key) {
    struct payment *smallest = NULL;
    for (struct payment *at = bill->payments; at != NULL; at = at->next) {
        if (at->message_key == message_key &&
            (smallest == NULL || at->recipients < smallest->recipients)) {
            smallest = at;
        }
    }
    return smallest;
}

bool refund_before_counting_anew(struct service *service, const struct client *client,
                                 uint64_t message_key) {
    struct bill *bill = find_bill(service, &client->request);
    const struct batch *batch = find_batch(bill, client->pid);
    if (batch == NULL || bill->is_incomplete || batch->offered < batch->most) {
        return false;
    }
    if (hash_limits_of_request(service, &client->request) == 0) {
        return false; /* that host is closed, so the sender's refund must wait for a retry */
    }
    struct payment *payment = find_smallest_payment(bill, message_key);
    if (payment == NULL) {
        return false;
    }

    if (has_single_batch(bill)) {
        part_of(&client->request)->account.begun = 0;
    }
    receipt_refund(&payment->receipt, service->segment.handle, 0, REFUND_SENDER_NOW);
    LL_DELETE(bill->payments, payment);
    free(payment);
    return true;
}

void refunds_finish(struct service *service, struct parent *parent) {
    while (parent->bills != NULL) {
        struct bill *bill = parent->bills;
        settle(service, bill, bill->batches != NULL ? parent->message : REFUND_SENDER_NOW);
        parent->bills = bill->next;
        free(bill);
    }
}

/* ---- events ---- */

void refund_note_routed(struct service *service, const struct client *client,
                        const struct facts *facts, struct parent *parent) {
    struct part *part = part_of(&client->request);
    struct bill *bill = find_bill(service, &client->request);
    parent->batches++;
    if (bill == NULL && facts->has_outcomes && (bill = calloc(1, sizeof *bill)) != NULL) {
        bill->part = part->cached.key;
        bill->recipients = part->account.recipients != 0 ? part->account.recipients : ALL;
        LL_PREPEND(parent->bills, bill);
    }
    if (bill != NULL && parent->is_in_fallback && !bill->is_in_fallback && !part->is_postponed) {
        bill->is_in_fallback = true; /* all its transports have ended, and it counts again */
        settle(service, bill, REFUND_SENDER_NOW);
        part->account.begun = 0;
    }
}

void refund_note_counted(struct service *service, const struct client *client) {
    if (client->cost.is_repeated) {
        return;
    }

    struct part *part = part_of(&client->request);
    struct bill *bill = find_bill(service, &client->request);
    const bool is_known = client->pid == part->parent || find_batch(bill, client->pid) != NULL;
    struct payment *payment = bill != NULL && is_known ? calloc(1, sizeof *payment) : NULL;
    if (payment != NULL) {
        payment->message_key = client->limits.message_key;
        payment->recipients = client->cost.recipients;
        receipt_open(&payment->receipt, service->segment.handle);
        LL_PREPEND(bill->payments, payment);
    }
    account_note_counted(&part->account, &client->limits, client->cost);
}

static void add_batch(struct bill *bill, struct batch first) {
    struct batch *batch = malloc(sizeof *batch);
    if (batch == NULL) {
        bill->is_incomplete = true;
        return;
    }
    *batch = first;
    LL_PREPEND(bill->batches, batch);
}

bool refund_note_transaction(struct service *service, const struct client *client,
                             const struct facts *facts) {
    const uint64_t address = facts->address_key;
    struct bill *bill = find_bill(service, &client->request);
    struct batch *batch = find_batch(bill, client->pid);
    if (bill == NULL) {
        return false;
    }
    if (batch == NULL) {
        add_batch(bill, (struct batch){.transport = client->pid,
                                       .most = (unsigned)estimate_recipients(facts, 2),
                                       .offered = ALL,
                                       .address = address});
        return false;
    }

    /* Without a deferred recipient, Exim goes to the next host only if the whole message has
     * failed. */
    if (batch->deferred > 0 || address == batch->address) {
        batch->offered = batch->deferred;
    }
    batch->deferred = 0;
    batch->address = address;
    batch->awaits_greeting = false;

    const bool was_in_doubt = batch->is_in_doubt;
    bill->is_incomplete |= was_in_doubt;
    batch->is_in_doubt = false;
    return was_in_doubt;
}

void refund_await_greeting(const struct service *service, const struct client *client) {
    struct batch *batch = find_batch(find_bill(service, &client->request), client->pid);
    if (batch != NULL) {
        batch->awaits_greeting = true;
    }
}

void refund_note_greeting(const struct service *service, const struct client *client) {
    struct batch *batch = find_batch(find_bill(service, &client->request), client->pid);
    if (batch != NULL) {
        batch->awaits_greeting = false;
    }
}

static void defer_transaction(struct batch *batch) {
    batch->deferred = MAX(batch->deferred, batch->offered);
}

void refund_note_refusal(struct service *service, const struct client *client) {
    struct batch *batch = find_batch(find_bill(service, &client->request), client->pid);
    if (batch != NULL) {
        defer_transaction(batch);
    }
}

/* Has the receiver certainly not kept the content? Unknown wording says no. The text is that of the
 * first recipient, so a reply to RCPT hides what has happened later, unless it ended the session.
 */
static bool has_failed_for_certain(const struct facts *facts) {
    static const char *const before_content[] = {"initial connection",
                                                 "EHLO ",
                                                 "HELO ",
                                                 "expand helo_data",
                                                 "STARTTLS",
                                                 "TLS session",
                                                 "first read from TLS",
                                                 "authenticat",
                                                 "AUTH ",
                                                 "utf8 support",
                                                 "expand utf8_downconvert",
                                                 "MAIL FROM:",
                                                 "RCPT TO:",
                                                 " DATA"};
    const char *text = empty_if_null(facts->data), *reply = facts->request.reply;
    if (reply != NULL) {
        return strstr(text, "after RCPT TO") == NULL ||
               (strncmp(reply, "421", 3) == 0 && strcmp(facts->event, "msg:host:defer") == 0);
    }

    for (size_t i = 0; i < ARRAY_SIZE(before_content); i++) {
        if (strstr(text, before_content[i]) != NULL) {
            return text[0] != '2' && strstr(text, "end of data") == NULL;
        }
    }
    for (int error = 1; error <= EHOSTUNREACH; error++) { /* only connect() has no other words */
        if (strcmp(text, strerror(error)) == 0) {
            return true;
        }
    }
    return false;
}

void refund_note_failure(struct service *service, const struct client *client,
                         const struct facts *facts) {
    struct batch *batch = find_batch(find_bill(service, &client->request), client->pid);
    if (batch == NULL || strcmp(facts->event, "msg:rcpt:defer") == 0) { /* that one only repeats */
        return;
    }

    if (strcmp(facts->event, "msg:rcpt:host:defer") == 0) {
        batch->deferred += batch->deferred != ALL;
    } else if (batch->awaits_greeting || has_failed_for_certain(facts)) {
        defer_transaction(batch);
    } else if (batch->deferred < MIN(batch->offered, batch->most)) {
        batch->is_in_doubt = true;
    }
}

/* All batches of a message share its log. So if there are several, a line can only raise doubt. */
void refund_note_close(struct service *service, const struct client *client,
                       const struct facts *facts) {
    const struct parent *parent = find_parent_delivery_process(service, &client->request);
    if (parent != NULL && empty_if_null(facts->data)[0] != '\0' &&
        (parent->batches == 1 || !has_failed_for_certain(facts))) {
        refund_note_failure(service, client, facts);
    }
}

void refund_note_recipient(struct service *service, const struct request *request,
                           enum mail_outcome outcome) {
    struct bill *bill = find_bill(service, request);
    if (bill != NULL) {
        bill->delivered += outcome == MAIL_ACCEPTED;
        bill->rejected += outcome == MAIL_REJECTED;
    }
}
