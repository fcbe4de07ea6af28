/* SPDX-License-Identifier: MIT */
/*
 * Check and copy the names of a caller's message, and compare the limits of two messages.
 *
 * Three names decide which limits apply: the recipients' domain, the MX host, and the
 * *identity*, which joins the binding, the source address and the sender into one string
 * (sender.h). The program chooses the binding and the address, so an invalid one is an error.
 * Outsiders choose the other names, so any value of theirs is accepted.
 *
 * The functions that check something return NULL, or a static text that says what is wrong.
 */
#include "shm/api/smtp/envelope.h"

#include "base/macros.h"
#include "conf/base/hash.h"
#include "conf/base/name.h"
#include "conf/base/sender.h"
#include "shm/api/handle.h"
#include "shm/limits/caps.h"
#include "shm/table/rate_window.h"

/* The longest binding that leaves room for any sender. */
enum { BINDING_MAX = SLOTSHARE_BINDING_MAX - SLOTSHARE_SENDER_MAX - 1 };

static bool is_given(const char *text) {
    return text != NULL && text[0] != '\0';
}

/* Check the size field of the caller's structure. A program that was compiled with a later
 * version has further fields, which must be 0. */
static const char *check_size(const struct slotshare_mail *mail) {
    enum { MAIL_SIZE_MAX = 4096 };
    if (mail == NULL || mail->size < sizeof *mail || mail->size > MAIL_SIZE_MAX) {
        return "initialize struct slotshare_mail with SLOTSHARE_MAIL_INIT";
    }

    for (size_t i = sizeof *mail; i < mail->size; i++) {
        if (((const char *)mail)[i] != 0) {
            return "struct slotshare_mail has a field that needs a later version of libslotshare";
        }
    }
    return NULL;
}

static const char *read_identity(char out[SLOTSHARE_BINDING_MAX + 1],
                                 const struct slotshare_mail *mail) {
    char binding[BINDING_MAX + 1];
    if (name_normalize_binding(mail->binding, binding, BINDING_MAX) < 0) {
        return "slotshare_mail.binding is longer than 63 bytes, or has an invalid character";
    }

    char address[SOURCE_ADDRESS_SIZE] = "";
    if (is_given(mail->source_address) &&
        name_normalize_address(mail->source_address, address) <= 0) {
        return "slotshare_mail.source_address is not an IP address";
    }

    /* Without a binding, the address takes the place of the binding (source_address.h). */
    char joined[SLOTSHARE_BINDING_MAX + 1];
    identity_join_binding_address(joined, binding, address);
    (void)slotshare_with_sender(out, is_given(binding) ? joined : address, mail->sender);
    return NULL;
}

/* Normalize a domain or a host. An invalid one becomes "", as if it were not given, because a
 * name that no configuration can have must not delay mail for ever. */
static void read_domain(char out[SLOTSHARE_DOMAIN_MAX + 1], const char *name) {
    if (name_normalize_domain(name, out, SLOTSHARE_DOMAIN_MAX) < 0) {
        out[0] = '\0';
    }
}

const char *envelope_read(struct envelope *out, const struct slotshare_mail *mail) {
    const char *problem = check_size(mail);
    if (problem != NULL) {
        return problem;
    }
    if (mail->recipients != 0 && !rate_count_is_valid(mail->recipients)) {
        return "slotshare_mail.recipients is above 1,000,000";
    }
    problem = read_identity(out->identity, mail);
    if (problem != NULL) {
        return problem;
    }

    read_domain(out->domain, mail->domain);
    read_domain(out->host, mail->host);
    out->message = is_given(mail->queue_id) ? hash_name(mail->queue_id, strlen(mail->queue_id)) : 0;
    out->age_s = (uint32_t)MIN(mail->age_s, UINT32_MAX);
    out->flags = mail->flags;
    out->recipients = mail->recipients;
    return NULL;
}

/* Return a hash of the set of counters that limit an envelope, in whatever order. It is 0 if
 * there are none, or if they cannot be found. */
static uint64_t hash_limits(const slotshare *handle, enum envelope_limits which,
                            const struct envelope *envelope) {
    const struct slotshare_connection names = envelope_names(envelope);
    struct ruleset_matches found;
    if (caps_resolve_connection(&handle->segment, &names, which == LIMITS_OF_MESSAGE, &found,
                                NULL) != SLOTSHARE_OK) {
        return 0;
    }

    uint64_t hash = 0;
    for (uint32_t i = 0; i < found.count; i++) {
        if (found.match[i].limit != SLOTSHARE_UNLIMITED) {
            hash ^= hash_name(found.match[i].counter, found.match[i].length);
        }
    }
    return hash;
}

bool envelope_shares_limits(const slotshare *handle, enum envelope_limits which,
                            const struct envelope *a, const struct envelope *b) {
    if (strcmp(a->identity, b->identity) == 0 && strcmp(a->domain, b->domain) == 0 &&
        strcmp(a->host, b->host) == 0) {
        return true;
    }
    return hash_limits(handle, which, a) == hash_limits(handle, which, b);
}
