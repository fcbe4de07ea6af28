/* SPDX-License-Identifier: MIT */
/* Turn the events of jobs into the fates of their recipients: see tally.h. */
#include "tools/adapters/postfix/watcher/deliveries/tally.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#include "base/macros.h"
#include "base/time_units.h"
#include "include/private/pauses.h"
#include "shm/monitor/mail/sender_tally.h"
#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/base/segment.h"

static struct sender_mail mail_of(const struct job *job) {
    return (struct sender_mail){.sender = job->sender,
                                .age_s = time(NULL) - job->born_at,
                                .is_automatic = job->is_automatic};
}

static void settle(struct job *job, enum fate fate, unsigned recipients) {
    const struct sender_mail mail = mail_of(job);

    job->unsettled -= MIN(recipients, job->unsettled);
    if (recipients > 0) {
        sender_tally_note(&mail, fate, recipients, now / MS_PER_S);
    }
}

void tally_note_accepted(struct job *job, unsigned recipients) {
    settle(job, FATE_ACCEPTED, recipients);
}

void tally_note_bounce(struct job *job, const struct request *bounced) {
    struct sender_mail mail = mail_of(job);
    char recipient[sizeof "ffffffffffffffff"];
    const enum fate fate = strcmp(bounced->reply, CAUSE_NO_DOMAIN) == 0
                               ? FATE_NO_DOMAIN
                               : sender_tally_fate_of_reply(bounced->reply);

    mail.is_automatic |= bounced->is_automatic;
    (void)snprintf(recipient, sizeof recipient, "%" PRIx64, bounced->recipient);
    sender_tally_note_bounce(&mail, recipient, fate, now / MS_PER_S);

    job->unsettled -= MIN(1U, job->unsettled);
}

void tally_note_held(struct job *job, const struct route *route) {
    const struct slotshare_connection names = route_connection_names(route);
    const bool has_no_domain = job->request.verb == VERB_BOUNCE && !job_has_found_receiver(job);

    if (segment_sender_is_paused(job->sender)) {
        sender_tally_note_paused(job->sender, now / MS_PER_S);
    } else if (!job->goes_to_filter && !job_sender_is_paused(job)) {
        const enum fate held = has_no_domain ? FATE_HELD_NO_DOMAIN : FATE_HELD;
        const bool is_paused = slotshare_private_pause_ms(segment.handle, &names) > 0;
        settle(job, is_paused ? FATE_DEFERRED : held, job->unsettled);
    }
    job->unsettled = 0;
}

/* An address probe also ends with unsettled recipients, so a deferral needs a sign of its own. */
void tally_note_end(struct job *job, const struct request *done) {
    const bool is_deferred = job->was_put_off || done->outcome == OUTCOME_FAILED;

    if (is_deferred && !job->goes_to_filter && !job_sender_is_paused(job)) {
        settle(job, FATE_DEFERRED, job->unsettled);
    }
}
