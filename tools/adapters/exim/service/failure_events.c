/* SPDX-License-Identifier: MIT */
/*
 * Answer Exim's events about a failure, and pass each to the records that must know of it.
 *
 *     msg:rcpt:host:defer  a 4xx reply to RCPT
 *     msg:rcpt:defer       repeats that
 *     msg:host:defer       a host has failed before MAIL, or its connection has broken
 *     msg:defer            the last host has failed
 *     msg:fail:delivery    a recipient bounces
 *
 * The *bill* decides about refunds (refund.h), and the *attempt* follows one try at a host to its
 * outcome (attempt.h). A *part* is all addresses of a message in one domain.
 */
#include <string.h>

#include "tools/adapters/exim/service/attempt.h"
#include "tools/adapters/exim/service/delivery.h"
#include "tools/adapters/exim/service/fates.h"
#include "tools/adapters/exim/service/no_greeting.h"
#include "tools/adapters/exim/service/refund.h"
#include "tools/adapters/exim/service/starts.h"

/* If several MX hosts defer a message at MAIL or DATA, Exim reports only the last reply. A pace
 * would take the other attempts for accepted, and never pause. So report the last reply once more
 * for each earlier host.
 * @param greetings  how many hosts have greeted, including the last */
static void report_replies_of_earlier_hosts(struct service *service, const struct request *request,
                                            unsigned greetings) {
    enum { HOSTS_MAX_TRY = 5 }; /* the default of Exim's hosts_max_try */
    if (request->reply == NULL || request->reply[0] != '4' || service->segment.handle == NULL) {
        return;
    }

    const struct slotshare_connection to = names_for_limits(service, request);
    for (unsigned i = 1; i < greetings && i < HOSTS_MAX_TRY; i++) {
        (void)slotshare_report_for(service->segment.handle, NULL, &to, report_flags(request),
                                   request->reply);
    }
}

/* Does this event refuse only some recipients of a batch? Its reply is then not reported, because a
 * pace must not delay mail that other recipients accept. msg:rcpt:defer only repeats an earlier
 * event. */
static bool refuses_only_some(const struct service *service, const struct client *client,
                              const char *event) {
    if (strcmp(event, "msg:fail:delivery") == 0) {
        return attempt_has_other_recipients(service, client, /* is_bounce = */ true);
    }
    if (strcmp(event, "msg:rcpt:host:defer") == 0) {
        return strncmp(empty_if_null(client->request.reply), "45", 2) == 0 &&
               attempt_has_other_recipients(service, client, /* is_bounce = */ false);
    }
    return strcmp(event, "msg:rcpt:defer") == 0;
}

/* Note that a host has failed, unless its outage is short enough to be excused.
 * @param process  NULL: it is unknown */
static void note_host_error(struct service *service, const struct facts *facts,
                            struct exim_process *process) {
    if (process != NULL) {
        const bool is_excused = host_errors_note_failure(service, facts, &process->transport);
        if (is_excused) {
            return;
        }
    }

    struct host_notes *notes = host_notes_of(facts->request.to.host);
    notes->has_failed = true;
    notes->cached.used_at = service_clock();
    parent_record_name(find_parent_delivery_process(service, &facts->request), FAILED_HOST,
                       facts->request.to.host);
}

static void note_deferred_recipient(struct envelope *envelope, const struct request *request) {
    envelope->deferred++;
    if (strncmp(empty_if_null(request->reply), "452", 3) == 0) {
        envelope->deferred_with_452++;
    }
}

/* Update the bill, the attempt and the transport's count of recipients.
 * @param process  NULL: it is unknown
 * @param was_refused  one of our limits has caused the failure */
static void note_failed_recipients(struct service *service, struct client *client,
                                   const struct facts *facts, struct exim_process *process,
                                   bool was_refused) {
    if (facts_have_event(facts, "msg:fail:delivery")) {
        refund_note_recipient(service, &client->request, MAIL_REJECTED);
    }
    if (!was_refused) {
        refund_note_failure(service, client, facts);
        attempt_note_failure(service, client, facts->event);
    }
    if (process != NULL && facts_have_event(facts, "msg:rcpt:host:defer")) {
        note_deferred_recipient(&process->transport.envelope, &client->request);
    }
}

/* An outcome ends the part's count of greetings. msg:defer, which comes after the last host, uses
 * that count first. */
static void note_failure_in_part(struct service *service, struct client *client,
                                 const struct facts *facts) {
    struct part *part = part_of(&client->request);
    if (facts_have_event(facts, "msg:defer")) {
        report_replies_of_earlier_hosts(service, &client->request, part->greetings);
        starts_note_failure(service, client);
    }
    part->greetings = 0;
}

void exim_answer_failure_event(struct service *service, struct client *client,
                               const struct facts *facts) {
    struct exim_process *process = exim_find_process(service, client->pid);
    const bool was_refused =
        facts->is_refused || (process != NULL && transport_is_refused(&process->transport));
    /* This reads the attempt, so it comes before the failure is noted there. */
    const bool is_partial = refuses_only_some(service, client, facts->event);

    note_failed_recipients(service, client, facts, process, was_refused);
    note_failure_in_part(service, client, facts);
    fates_note_event(client, facts, was_refused);

    /* Pass the receiver's reply to the limits, and answer. */
    if (is_partial) {
        client_append(client, "ok\n");
    } else {
        answer_smtp_reply_report(service, client);
    }
    if (facts_have_event(facts, "msg:host:defer") && !was_refused) {
        note_host_error(service, facts, process);
    }
    if (process != NULL) {
        no_greeting_note_failure(service, client, facts, &process->transport);
    }
}
