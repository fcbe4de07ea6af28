/* SPDX-License-Identifier: MIT */
/* Turn Exim's events into the fates of recipients: see fates.h. */
#include "tools/adapters/exim/service/fates.h"

#include <string.h>

#include "base/time_units.h"
#include "conf/base/address_name.h"
#include "shm/monitor/mail/sender_tally.h"

/* The name of its sender is valid until the next call. */
static struct sender_mail mail_of(const struct request *request) {
    static struct identity identity;

    identity = identity_split(request->to.binding);
    return (struct sender_mail){.sender = identity.sender,
                                .age_s = request->queued_ms / MS_PER_S,
                                .is_automatic = part_of(request)->is_automatic};
}

static void note_recipients(const struct request *request, enum fate fate, unsigned recipients) {
    const struct sender_mail mail = mail_of(request);
    sender_tally_note(&mail, fate, recipients, service_clock() / MS_PER_S);
}

static void note_bounce(const struct request *request, enum fate fate) {
    const struct sender_mail mail = mail_of(request);
    sender_tally_note_bounce(&mail, empty_if_null(request->recipient), fate,
                             service_clock() / MS_PER_S);
}

/* A hacked login or web site could write an address of SRS, too. So that excuses only mail without
 * a login or a local user, which a forwarder has relayed. */
void fates_note_origin(struct part *part, const struct facts *facts) {
    const char *author = empty_if_null(facts->request.sender);
    const char *from = empty_if_null(facts->request.from);
    const bool is_automatic_reply = from[0] == '\0' && strncmp(author, "uid:", strlen("uid:")) == 0;
    const bool is_from_forwarder = sender_is_address(author) && address_is_srs(from);

    part->is_automatic |= facts->is_forwarded || is_automatic_reply || is_from_forwarder;
}

void fates_note_tried(struct part *part, const struct request *request) {
    const int64_t now_s = service_clock() / MS_PER_S;

    if (now_s >= part->tried_until_s) {
        part->tried_until_s = now_s + SENDER_TALLY_LASTS_S;
        part->tried = 0;
    }
    if (part->tried < part->recipients) {
        part->tried++;
        note_recipients(request, FATE_TRIED, /* recipients = */ 1);
    }
}

void fates_note_held_bounce(const struct request *request) {
    const struct sender_mail mail = mail_of(request);
    sender_tally_note_held_bounce(&mail, empty_if_null(request->recipient), /* recipients = */ 1,
                                  service_clock() / MS_PER_S);
}

void fates_note_dead_domain(const struct request *request) {
    note_bounce(request, FATE_NO_DOMAIN);
}

static bool is_content_filter(const char *address) {
    return address != NULL && (strcmp(address, "127.0.0.1") == 0 || strcmp(address, "::1") == 0);
}

/* A reply to an earlier command can call the sender an unknown user. */
static enum fate fate_of_bounce(const struct facts *facts) {
    const char *text = empty_if_null(facts->data);
    const bool is_about_recipient =
        strstr(text, "after RCPT TO") != NULL || strstr(text, "end of data") != NULL;
    if (facts->request.reply == NULL || !is_about_recipient) {
        return FATE_REJECTED;
    }
    return sender_tally_fate_of_reply(facts->request.reply);
}

/* msg:rcpt:defer and msg:defer come only at the last host, and the second is for a whole batch.
 * If it has a 5xx reply, as to the connection, the bounces follow. */
void fates_note_event(const struct client *client, const struct facts *facts, bool was_refused) {
    const struct request *request = &client->request;
    if (is_content_filter(facts->address)) {
        return;
    }

    if (facts_have_event(facts, "msg:delivery")) {
        note_recipients(request, FATE_ACCEPTED, /* recipients = */ 1);
    } else if (facts_have_event(facts, "msg:fail:delivery")) {
        note_bounce(request, fate_of_bounce(facts));
    } else if (facts_have_event(facts, "msg:rcpt:defer")) {
        note_recipients(request, FATE_DEFERRED, /* recipients = */ 1);
    } else if (facts_have_event(facts, "msg:defer") && !facts_have_rejection(facts) &&
               !was_refused) {
        const int64_t batch = estimate_recipients(facts, /* min_recipients = */ 1);
        note_recipients(request, FATE_DEFERRED, (unsigned)batch);
    }
}
