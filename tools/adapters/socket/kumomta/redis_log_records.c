/* SPDX-License-Identifier: MIT */
/*
 * Our Lua module passes on fields of KumoMTA's log records. With REPORT, the replies of receivers
 * reach the library, which can lower limits. With OUTCOME, the result of an attempt is recorded for
 * the reports. log_record.c parses the fields, and redis_protocol.c has checked their number.
 */
#include "tools/adapters/socket/kumomta/redis_log_records.h"

#include "tools/adapters/lib/key_value.h"
#include "tools/adapters/socket/base/outcome.h"
#include "tools/adapters/socket/kumomta/lease_name.h"
#include "tools/adapters/socket/kumomta/redis_reply.h"
#include "tools/adapters/socket/kumomta/redis_slow_start.h"
#include "tools/lib/safe_call.h"

/* Have replies lowered a limit of this connection? They do not with `back_off = no`, or if the
 * limit is only observed. */
static bool is_throttled_by_reply(struct service *service, const struct slotshare_connection *to) {
    struct slotshare_explanation why;
    if (slotshare_explain(service->segment.handle, to, &why) != SLOTSHARE_OK) {
        return false;
    }

    for (uint32_t i = 0; i < why.count; i++) {
        if (limits_read_details(service->segment.handle, &why.counter[i], NULL).cause ==
            SLOTSHARE_CAUSE_REPLY) {
            return true;
        }
    }
    return false;
}

/* "Too fast" can also be the reply to a message, but then the record names a peer. */
static bool refuses_connection(int meaning, bool has_peer) {
    return meaning == SLOTSHARE_REPLY_TOO_MANY ||
           (meaning == SLOTSHARE_REPLY_TOO_FAST && !has_peer);
}

/* Set to->host to one host: from the peer, unless that is empty, and else from the site.
 * @param host  storage for the name */
static void choose_host_of_record(struct service *service, struct slotshare_connection *to,
                                  const char *peer, char host[HOST_BYTES]) {
    if (peer[0] != '\0') {
        to->host = peer;
    }
    site_choose_host(service->segment.handle, to, host);
    to->host = host;
}

static void omit_invalid_names(struct service *service, struct slotshare_connection *to) {
    bool has_omitted_one;
    do {
        has_omitted_one = limits_omit_invalid_name(service->segment.handle, to);
    } while (has_omitted_one);
}

/* Answer REPORT SITE QUEUE PEER RESPONSE, which are fields of a log record, with the number of
 * receivers' replies in it. The record names no peer if all hosts have refused the connection. */
void answer_log_record(struct service *service, struct client *client, char **word) {
    enum { SITE = 1, QUEUE = 2, PEER = 3, RESPONSE = 4 };
    struct slotshare_connection to;
    char host[HOST_BYTES], reply[REASON_BYTES];
    const char *rest = word[RESPONSE];
    int reply_count = 0;

    if (service->segment.handle != NULL && kumomta_parse_log_record(&to, word[SITE], word[QUEUE])) {
        const struct slotshare_connection queue = to;
        const bool has_peer = word[PEER][0] != '\0';

        choose_host_of_record(service, &to, word[PEER], host);
        omit_invalid_names(service, &to);

        bool was_refused = false;
        while (kumomta_next_smtp_reply_in_log(&rest, reply, sizeof reply)) {
            const int meaning = slotshare_report_closed(service->segment.handle, &to, reply);
            if (meaning >= 0) {
                reply_count++;
            }
            if (refuses_connection(meaning, has_peer)) {
                was_refused = true;
            }
        }

        if (was_refused && is_throttled_by_reply(service, &to)) {
            slow_start_note_refusal(service, queue.binding, queue.host);
        }
    }
    redis_append_number(client, reply_count);
}

/* Answer OUTCOME SITE QUEUE PEER RESPONSE ID AGE, which are from the log record of an attempt, with
 * whether it was recorded. A response without a receiver's reply means that no host was reached. */
void answer_outcome_of_attempt(struct service *service, struct client *client, char **word) {
    enum { SITE = 1, QUEUE = 2, PEER = 3, RESPONSE = 4, ID = 5, AGE = 6 };
    struct request request = {.message = word[ID]};
    double age_s = 0;
    if (service->segment.handle == NULL ||
        !key_value_parse_number(word[AGE], 0, INT32_MAX, &age_s) ||
        !kumomta_parse_log_record(&request.to, word[SITE], word[QUEUE])) {
        redis_append_number(client, 0);
        return;
    }

    char host[HOST_BYTES], reply[REASON_BYTES];
    choose_host_of_record(service, &request.to, word[PEER], host);
    request.queued_ms = 1000 * (int64_t)age_s;

    const char *rest = word[RESPONSE];
    enum mail_outcome outcome = MAIL_UNREACHABLE;
    if (kumomta_next_smtp_reply_in_log(&rest, reply, sizeof reply)) {
        outcome = reply[0] == '2' ? MAIL_ACCEPTED : outcome_of_refusal(reply);
        request.reply = reply;
    }
    record_outcome(service, &request, outcome);
    if (service->server == NULL) {
        service->server = "KumoMTA";
    }
    redis_append_number(client, 1);
}
