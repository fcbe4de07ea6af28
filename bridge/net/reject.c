/* SPDX-License-Identifier: MIT */
/*
 * Account for the connections between bridges that were refused (reject.h). Each refusal is counted
 * by its reason, for the metrics and the status. A peer that is refused usually tries again at
 * once, so each pair of reason and address is logged only once in REFUSAL_EVERY_MS, together with
 * the number of lines that were suppressed.
 */
#include "bridge/net/reject.h"

#include <stdio.h>
#include <string.h>

/* For each refusal, the word for programs and the explanation for the operator. */
static const struct {
    const char *code, *reason;
} refusal_texts[REFUSALS] = {
    [REFUSAL_PLAIN] = {.code = "plain",
                       .reason =
                           "it uses plain TCP, but this port needs TLS: it is not a bridge, or has "
                           "tcp:// where tls+tcp:// belongs"},
    [REFUSAL_NO_CERTIFICATE] = {.code = "no-certificate", .reason = "it sent no certificate"},
    [REFUSAL_WRONG_CA] = {.code = "wrong-ca", .reason = "its certificate was not signed by our ca"},
    [REFUSAL_EXPIRED] = {.code = "expired",
                         .reason = "its certificate is no longer valid: it needs a new one, or "
                                   "the clock of one of the two is wrong"},
    [REFUSAL_NOT_YET_VALID] =
        {.code = "not-yet-valid",
         .reason = "its certificate is not valid yet: the clock of one of the two is "
                   "wrong, or the certificate is for later"},
    [REFUSAL_WRONG_NAME] = {.code = "wrong-name",
                            .reason = "its certificate is signed by our ca, but does not name a "
                                      "configured member"},
    [REFUSAL_BAD_CERTIFICATE] = {.code = "bad-certificate",
                                 .reason =
                                     "its certificate is not meant for this use, or too weak"},
    [REFUSAL_REFUSES_US] = {.code = "refuses-us",
                            .reason =
                                "it has refused our certificate or our TLS; its log says more"},
    [REFUSAL_TLS] = {.code = "tls", .reason = "no TLS 1.2 or later could be agreed on"},
    [REFUSAL_NOT_A_BRIDGE] = {.code = "not-a-bridge",
                              .reason = "what it sent is not from a bridge"},
    [REFUSAL_LEFT] = {.code = "left",
                      .reason = "it closed the connection before its greeting was complete"},
    [REFUSAL_SILENT] = {.code = "silent", .reason = "it did not greet in time"},
    [REFUSAL_TOO_MANY] = {.code = "too-many", .reason = "more connections than members need"},
    [REFUSAL_REVOKED] = {.code = "revoked",
                         .reason = "its certificate is revoked, as that of a host that was removed "
                                   "or replaced: stop its mail server and its bridge"},
};

const char *refusal_code(enum refusal why) {
    return refusal_texts[why].code;
}

const char *refusal_reason(enum refusal why) {
    return refusal_texts[why].reason;
}

/* Find the entry for this reason and address. If there is none, replace the entry that was logged
 * longest ago. */
static struct refusal_log_entry *find_or_replace_log_entry(struct refusal_stats *stats,
                                                           enum refusal why, const char *address) {
    struct refusal_log_entry *const end = stats->log_entry + REFUSAL_LOG_ENTRIES;
    struct refusal_log_entry *oldest = stats->log_entry;

    for (struct refusal_log_entry *entry = stats->log_entry; entry < end; entry++) {
        if (entry->why == why && strcmp(entry->address, address) == 0) {
            return entry;
        }
        if (entry->rate.next < oldest->rate.next) {
            oldest = entry;
        }
    }

    *oldest = (struct refusal_log_entry){.why = why};
    (void)snprintf(oldest->address, sizeof oldest->address, "%s", address);
    return oldest;
}

void refusal_count_and_log(struct refusal_stats *stats, enum refusal why, const char *address,
                           const char *name, uint64_t now_ms) {
    struct log_rate *rate = &find_or_replace_log_entry(stats, why, address)->rate;

    stats->count[why]++;
    if (!log_rate_try_take_line(rate, now_ms, REFUSAL_EVERY_MS)) {
        return;
    }

    /* log_event() omits a pair whose value is NULL. */
    const char *certificate = *name != '\0' ? name : NULL;
    log_event(stats->log, LOG_LEVEL_WARNING, "connection_refused", "from", address, "code",
              refusal_texts[why].code, "certificate", certificate, "reason",
              refusal_texts[why].reason, "suppressed",
              rate->omitted_before > 0 ? log_format_uint(rate->omitted_before).text : NULL, NULL);
}
