/* SPDX-License-Identifier: MIT */
/*
 * Keep a short outage of a host from stopping its mail.
 *
 * After a 421 greeting, or a refused or lost connection, Exim writes a retry record, and skips that
 * address for 15 minutes. Without slotshare, it sends the next message through an open connection,
 * which deletes the record. Our connections carry one message, and a limit exposes a backlog for
 * longer. So the service *excuses* each error in the first SHORT_OUTAGE_MS of an outage: its record
 * gets the retry rule of one second (retry_rule.c).
 *
 * An outage begins when its first failed connection was opened, and only a delivery ends it. A host
 * that hangs keeps slots from other mail, so a time-out counts from the last delivery. The
 * operator's retry rules always apply to old mail, so that it can still bounce.
 *
 * Relays lock an account after some failed logins, and a wrong password is no outage. So those
 * count from the last delivery, too, and only the first few are excused.
 */
#include <errno.h>
#include <string.h>

#include "base/macros.h"
#include "tools/adapters/exim/service/delivery.h"

enum {
    ADDRESSES = 4096,            /* the size of the cache */
    FAILED_LOGINS_MAX = 3,       /* that are excused after a delivery */
    SHORT_OUTAGE_MS = 120000,    /* longer than a receiver's window of a minute */
    OLD_MS = 24 * 60 * 60 * 1000 /* mail of this age gets no excuse */
};

/* What was last seen of one IP address of a host. Times are in ms. */
struct address_notes {
    struct cached cached;
    int64_t delivered_at;  /* 0: no delivery is known */
    int64_t failing_since; /* 0: it has had no error since the last delivery */
    int64_t failed_logins; /* since the last delivery */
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
    notes->failed_logins = 0;
}

bool host_errors_is_failing(const struct facts *facts) {
    return notes_of(facts)->failing_since != 0;
}

/* Exim names the step that has failed only in its text (smtp_auth() in smtp.c). */
static bool is_failed_login(const char *text) {
    return strstr(text, " after AUTH ") != NULL || strstr(text, " in response to AUTH ") != NULL ||
           strstr(text, "authentication required but ") != NULL;
}

/* Add this error to the outage of its address.
 * @return whether that outage is still short */
static bool note_error_in_outage(struct address_notes *notes, const char *text, bool is_login) {
    /* Exim reports a time-out only as text, which must match strerror() of this process. */
    bool counts_from_delivery = strstr(text, strerror(ETIMEDOUT)) != NULL;
    if (is_login) {
        counts_from_delivery = true;
        notes->failed_logins++;
    }

    const int64_t began = counts_from_delivery ? notes->delivered_at : notes->failing_since;
    return began != 0 && service_clock() - began < SHORT_OUTAGE_MS &&
           notes->failed_logins <= FAILED_LOGINS_MAX;
}

bool host_errors_note_failure(struct service *service, const struct facts *facts,
                              struct transport *transport) {
    const struct request *request = &facts->request;
    struct parent *parent = find_parent_delivery_process(service, request);
    struct address_notes *notes = notes_of(facts);
    transport->step = TRANSPORT_CHOOSING;

    const bool is_first_error = notes->failing_since == 0;
    if (is_first_error) {
        notes->failing_since = MAX(transport->connected_at, notes->delivered_at);
    }

    const bool reply_names_limit =
        refused_hosts_find_awaited(&service->reported, request->message,
                                   empty_if_null(request->to.host)) != NULL;
    const char *text = empty_if_null(facts->data);
    const bool is_login = !reply_names_limit && is_failed_login(text);
    const bool is_short_outage = note_error_in_outage(notes, text, is_login);
    if (is_login && !is_short_outage) {
        parent_record_name(parent, LOGIN_HOST, request->to.host);
    }
    if (!is_short_outage || request->queued_ms >= OLD_MS || parent == NULL) {
        return false;
    }

    /* During the second of the short retry rule, a queue runner passes over much mail, or sends it
     * to a backup. That is wanted only after errors in a row that no throttle or pace slows down.
     * Otherwise, hide the retry record from other mail. */
    if (is_first_error || reply_names_limit) {
        transport->step = TRANSPORT_HIDING_ERROR;
    }
    parent_record_name(parent, EXCUSED_HOST, request->to.host);
    return true;
}
