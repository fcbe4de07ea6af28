/* SPDX-License-Identifier: MIT */
/*
 * Keep an error of a working host from stopping its mail.
 *
 * After a 421 greeting, or a refused or lost connection, Exim writes a retry record, and skips that
 * address for 15 minutes. Alone, it sends the next message through an open connection, which
 * deletes the record. Our connections carry one message. So the service *excuses* an error if the
 * address shows that it works: the record gets the retry rule of one second (retry_rule.c).
 * Exim alone would also have tried all mail that stands in line for a limit. So after the first
 * error in such a line, the next attempt decides.
 *
 * Invariant: only the first LATELY_MS of a series of errors can be excused. A delivery ends the
 * series, and so does an open connection after FORGOTTEN_MS. The operator's retry rules always
 * apply to old mail, so that bounces.
 */
#include "base/macros.h"
#include "tools/slotshare-socket/exim/delivery.h"

enum {
    ADDRESSES = 4096,
    LATELY_MS = 120000, /* longer than a receiver's window of a minute */
    FORGOTTEN_MS = 180000,
    SPARE_ERRORS_MAX = 3,
    OLD_MS = 24 * 60 * 60 * 1000
};

struct address_notes {
    struct cached cached;
    int64_t delivered_at;
    int64_t failing_since; /* 0: it has had no error since the last delivery */
    int spare_errors;      /* each delivery adds one, and each error takes one */
};

static struct address_notes *notes_of(const struct facts *facts) {
    static struct address_notes addresses[ADDRESSES];
    const uint64_t key = facts->address_key;
    struct address_notes *notes = CACHE_PLACE(addresses, key);
    if (notes->cached.key != key) {
        *notes = (struct address_notes){.cached.key = key};
    }
    notes->cached.used_at = service_clock();
    return notes;
}

void host_errors_note_delivery(const struct facts *facts) {
    struct address_notes *notes = notes_of(facts);
    notes->delivered_at = service_clock();
    notes->failing_since = 0;
    notes->spare_errors = MIN(notes->spare_errors + 1, SPARE_ERRORS_MAX);
}

/* One that awaits its greeting counts only if it is older, or time-outs would excuse each other. */
static bool has_other_connection(const struct service *service, const struct transport *own) {
    bool is_older = false; /* the newest process comes first */
    for (const struct process *at = service->processes; at != NULL; at = at->next) {
        if (at->exim == NULL || at->pidfd < 0 || at->exim->transport.address != own->address) {
            continue;
        }
        const struct transport *other = &at->exim->transport;
        if (other->step == TRANSPORT_GREETED || (other->step == TRANSPORT_CONNECTING && is_older)) {
            return true;
        }
        is_older |= other == own;
    }
    return false;
}

/* Has a limit deferred this message, or has later mail come for its host? */
static bool is_in_a_line(const struct request *request, const struct parent *parent) {
    return part_of(request)->held_until != 0 ||
           (parent != NULL &&
            find_or_add_mx_host_state(request->to.host)->routed_at > parent->routed_at);
}

bool host_errors_excuse(struct service *service, const struct facts *facts,
                        struct transport *transport) {
    const struct request *request = &facts->request;
    struct parent *parent = find_parent_delivery_process(service, request);
    struct address_notes *notes = notes_of(facts);
    const int64_t now = service_clock();
    transport->step = TRANSPORT_CHOOSING;

    const bool is_connected = has_other_connection(service, transport);
    const bool is_first =
        notes->failing_since == 0 || (is_connected && now - notes->failing_since > FORGOTTEN_MS);
    const bool has_delivered = notes->spare_errors > 0 && now - notes->delivered_at < LATELY_MS;
    const bool names_limit = refused_hosts_find_awaited(&service->reported, request->message,
                                                        empty_if_null(request->to.host)) != NULL;
    notes->spare_errors = MAX(notes->spare_errors - 1, 0);
    notes->failing_since = is_first ? now : notes->failing_since;

    const bool may_work =
        has_delivered || names_limit || is_connected || (is_first && is_in_a_line(request, parent));
    if (!may_work || now - notes->failing_since >= LATELY_MS || request->queued_ms >= OLD_MS ||
        parent == NULL) {
        return false;
    }

    /* Within that second, a queue runner passes over much mail, or sends it to a backup. That is
     * wanted only after errors in a row that no throttle or pace slows down. */
    if (is_first || names_limit) {
        transport->step = TRANSPORT_HIDING_ERROR;
    }
    parent_record_host_or_domain(parent, EXCUSED_HOST, request->to.host);
    return true;
}
