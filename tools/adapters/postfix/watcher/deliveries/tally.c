/* SPDX-License-Identifier: MIT */
/* Turn the events of jobs into the fates of their recipients: see tally.h. */
#include "tools/adapters/postfix/watcher/deliveries/tally.h"

#include <string.h>
#include <time.h>

#include "base/macros.h"
#include "base/time_units.h"
#include "shm/monitor/mail/sender_tally.h"
#include "shm/util/text.h"
#include "tools/adapters/lib/service/events.h"
#include "tools/adapters/postfix/watcher/base/segment.h"
#include "tools/adapters/postfix/watcher/queue/senders.h"
#include "tools/adapters/postfix/watcher/queue/table.h"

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
    const enum fate fate = strcmp(bounced->reply, CAUSE_NO_DOMAIN) == 0
                               ? FATE_NO_DOMAIN
                               : sender_tally_fate_of_reply(bounced->reply);

    mail.is_automatic |= bounced->is_automatic;
    sender_tally_note_bounce(&mail, text_hex(bounced->recipient).text, fate, now / MS_PER_S);
    if (fate != FATE_REJECTED && !mail.is_automatic) {
        senders_note_unknown(job->sender, job->envelope, /* recipients = */ 1);
    }

    job->unsettled -= MIN(1U, job->unsettled);
}

void tally_note_held(struct job *job) {
    const struct sender_mail mail = mail_of(job);
    const bool has_no_domain =
        job->request.verb == VERB_BOUNCE && !job_has_found_receiver(job) && !job->goes_to_filter;

    if (segment_sender_is_paused(job->sender)) {
        sender_tally_note_paused(job->sender, now / MS_PER_S);
    } else if (has_no_domain && !job->is_automatic && !job_sender_is_paused(job)) {
        const uint64_t part = table_key(table_key(0, job->queue_id), job->request.domain);
        sender_tally_note_held_bounce(&mail, text_hex(part).text, job->unsettled, now / MS_PER_S);
        /* These also wait themselves. */
        senders_note_unknown(job->sender, job->envelope, 2 * job->unsettled);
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
