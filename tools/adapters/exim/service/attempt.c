/* SPDX-License-Identifier: MIT */
/* Keep a record of each transport, and turn Exim's events about it into one outcome. */
#include "tools/adapters/exim/service/attempt.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <utlist.h>

#include "tools/adapters/socket/base/outcome.h"

/* What one transport has done with its batch. The names are those of its latest host. */
struct attempt {
    struct attempt *next;
    pid_t transport;
    enum mail_outcome failure; /* MAIL_OUTCOMES: none so far */
    int64_t undeferred;        /* recipients that this host may accept */
    bool is_greeted;           /* by this host */
    bool may_be_accepted;      /* by an earlier host */
    int64_t queued_ms;
    char binding[SLOTSHARE_BINDING_MAX + 1], domain[HOST_BYTES], host[HOST_BYTES];
    char alias[HOST_BYTES], message[MESSAGE_BYTES], reply[MAIL_REPLY_BYTES];
};

#define COPY(array, text) (void)snprintf(array, sizeof(array), "%s", empty_if_null(text))

static struct attempt *find_attempt_of_transport(const struct service *service,
                                                 const struct client *client) {
    const struct parent *parent = find_parent_delivery_process(service, &client->request);
    struct attempt *attempt = parent != NULL ? parent->attempts : NULL;
    while (attempt != NULL && attempt->transport != client->pid) {
        attempt = attempt->next;
    }
    return attempt;
}

/* Can this attempt, whose transport has ended, have had a recipient of the domain accepted? */
static bool may_have_delivered(const struct service *service, const struct attempt *attempt,
                               const struct request *request) {
    if (attempt->undeferred <= 0 && !attempt->may_be_accepted) {
        return false;
    }
    return strcmp(attempt->domain, empty_if_null(request->to.domain)) == 0 &&
           exim_find_process(service, attempt->transport) == NULL;
}

/* Find an attempt that an event of the parent can be about, preferably one without a failure. */
static struct attempt *find_ended_attempt(const struct service *service,
                                          const struct request *request) {
    const struct parent *parent = find_parent_delivery_process(service, request);
    struct attempt *attempts = parent != NULL ? parent->attempts : NULL;
    struct attempt *best = NULL;

    for (struct attempt *attempt = attempts; attempt != NULL; attempt = attempt->next) {
        if (!may_have_delivered(service, attempt, request)) {
            continue;
        }
        if (best == NULL || attempt->failure == MAIL_OUTCOMES) {
            best = attempt;
        }
    }
    return best;
}

/* A bounce is reported by the parent, and any other failure by the transport. */
static struct attempt *find_attempt_of_failure(const struct service *service,
                                               const struct client *client, bool is_final) {
    if (is_final) {
        return find_ended_attempt(service, &client->request);
    }
    return find_attempt_of_transport(service, client);
}

void attempt_note_host(struct service *service, const struct client *client,
                       const struct facts *facts) {
    const struct request *request = &client->request;
    struct parent *parent = find_parent_delivery_process(service, request);
    struct attempt *attempt = find_attempt_of_transport(service, client);

    if (attempt == NULL) {
        if (!facts->has_outcomes || parent == NULL) {
            return;
        }
        attempt = malloc(sizeof *attempt);
        if (attempt == NULL) {
            return;
        }
        *attempt = (struct attempt){.transport = client->pid, .failure = MAIL_OUTCOMES};
        LL_PREPEND(parent->attempts, attempt);
    }

    /* If the last host has deferred only some recipients, it may have accepted the others. */
    if (attempt->undeferred > 0 && attempt->failure == MAIL_DEFERRED) {
        attempt->may_be_accepted = true;
    }
    attempt->undeferred = estimate_recipients(facts, 1);
    attempt->is_greeted = false;

    COPY(attempt->binding, request->to.binding);
    COPY(attempt->domain, request->to.domain);
    COPY(attempt->host, request->to.host);
    COPY(attempt->alias, request->alias);
    COPY(attempt->message, request->message);
    attempt->queued_ms = request->queued_ms;
}

void attempt_note_greeting(const struct service *service, const struct client *client) {
    struct attempt *attempt = find_attempt_of_transport(service, client);
    if (attempt != NULL) {
        attempt->is_greeted = true;
    }
}

void attempt_note_refusal(const struct service *service, const struct client *client) {
    struct attempt *attempt = find_attempt_of_transport(service, client);
    if (attempt != NULL) {
        attempt->undeferred = 0;
    }
}

void attempt_note_failure(const struct service *service, const struct client *client,
                          const char *event) {
    const char *reply = client->request.reply;
    const bool is_final = strcmp(event, "msg:fail:delivery") == 0;
    struct attempt *attempt = find_attempt_of_failure(service, client, is_final);
    if (attempt == NULL || (is_final && reply == NULL)) {
        return;
    }

    if (reply != NULL) {
        attempt->failure = outcome_of_refusal(reply);
        COPY(attempt->reply, reply);
    } else if (attempt->is_greeted) {
        attempt->failure = MAIL_DEFERRED;
    } else if (attempt->failure == MAIL_OUTCOMES) {
        attempt->failure = MAIL_UNREACHABLE;
    }

    /* msg:host:defer and msg:defer fail the whole batch. The others fail one recipient, but
     * msg:rcpt:defer only repeats an earlier event. After 452, Exim can offer the recipient again
     * in the same connection (smtp.c:1359). */
    if (strcmp(event, "msg:host:defer") == 0 || strcmp(event, "msg:defer") == 0) {
        attempt->undeferred = 0;
    } else if (strcmp(event, "msg:rcpt:defer") != 0 &&
               strncmp(empty_if_null(reply), "452", 3) != 0) {
        attempt->undeferred--;
    }
}

bool attempt_has_other_recipients(const struct service *service, const struct client *client,
                                  bool is_final) {
    const struct attempt *attempt = find_attempt_of_failure(service, client, is_final);
    if (attempt == NULL) {
        return is_final && part_of(&client->request)->account.delivered > 0;
    }
    return attempt->undeferred > 1 || attempt->may_be_accepted;
}

void attempt_note_delivery(struct service *service, const struct request *request) {
    struct parent *parent = find_parent_delivery_process(service, request);
    struct attempt *attempt = find_ended_attempt(service, request);
    if (parent == NULL || attempt == NULL) {
        return;
    }

    record_outcome(service, request, MAIL_ACCEPTED);
    LL_DELETE(parent->attempts, attempt);
    free(attempt);
}

void attempts_finish(struct service *service, struct parent *parent) {
    while (parent->attempts != NULL) {
        struct attempt *attempt = parent->attempts;
        const struct request request = {.verb = "exim",
                                        .to = {attempt->binding, attempt->domain, attempt->host},
                                        .alias = attempt->alias[0] != '\0' ? attempt->alias : NULL,
                                        .message = attempt->message,
                                        .reply = attempt->reply,
                                        .queued_ms = attempt->queued_ms};
        if (attempt->failure != MAIL_OUTCOMES) {
            record_outcome(service, &request, attempt->failure);
        }
        parent->attempts = attempt->next;
        free(attempt);
    }
}
