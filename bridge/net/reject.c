/* SPDX-License-Identifier: MIT */
/*
 * Count refused connections by their reason, and limit how often each reason is logged for one
 * address.
 */
#include "bridge/net/reject.h"

#include <stdio.h>
#include <string.h>

/* For each refusal, the word for programs and the explanation for the operator. */
static const struct {
    const char *code, *reason;
} text[REFUSALS] = {
    [REFUSAL_PLAIN] = {"plain",
                       "it uses plain TCP, but this port needs TLS: it is not a bridge, or has "
                       "tcp:// where tls+tcp:// belongs"},
    [REFUSAL_NO_CERTIFICATE] = {"no-certificate", "it sent no certificate"},
    [REFUSAL_WRONG_CA] = {"wrong-ca", "its certificate was not signed by our ca"},
    [REFUSAL_EXPIRED] = {"expired", "its certificate is no longer valid: it needs a new one, or "
                                    "the clock of one of the two is wrong"},
    [REFUSAL_NOT_YET_VALID] = {"not-yet-valid",
                               "its certificate is not valid yet: the clock of one of the two is "
                               "wrong, or the certificate is for later"},
    [REFUSAL_WRONG_NAME] = {"wrong-name",
                            "its certificate is signed by our ca, but does not name a "
                            "configured member"},
    [REFUSAL_BAD_CERTIFICATE] = {"bad-certificate",
                                 "its certificate is not meant for this use, or too weak"},
    [REFUSAL_REFUSES_US] = {"refuses-us",
                            "it has refused our certificate or our TLS; its log says more"},
    [REFUSAL_TLS] = {"tls", "no TLS 1.2 or later could be agreed on"},
    [REFUSAL_NOT_A_BRIDGE] = {"not-a-bridge", "what it sent is not from a bridge"},
    [REFUSAL_LEFT] = {"left", "it closed the connection before its greeting was complete"},
    [REFUSAL_SILENT] = {"silent", "it did not greet in time"},
    [REFUSAL_TOO_MANY] = {"too-many", "more connections than members need"},
    [REFUSAL_REVOKED] = {"revoked",
                         "its certificate is revoked, as that of a host that was removed "
                         "or replaced: stop its mail server and its bridge"},
};

const char *refusal_code(enum refusal why) {
    return text[why].code;
}

const char *refusal_reason(enum refusal why) {
    return text[why].reason;
}

/* Find the entry for this reason and address. If there is none, use that of the oldest line. */
static struct refusal_log_entry *find_rate_limit_entry(struct refusal_stats *stats,
                                                       enum refusal why, const char *address) {
    struct refusal_log_entry *const end = stats->place + REFUSAL_LOG_ENTRIES;
    struct refusal_log_entry *oldest = stats->place;

    for (struct refusal_log_entry *entry = stats->place; entry < end; entry++) {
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
    struct log_rate *rate = &find_rate_limit_entry(stats, why, address)->rate;

    stats->count[why]++;
    if (!log_rate_limit_allows_event(rate, now_ms, REFUSAL_EVERY_MS)) {
        return;
    }

    /* log_event() omits a pair whose value is NULL. */
    const char *certificate = *name != '\0' ? name : NULL;
    log_event(stats->log, LOG_LEVEL_WARNING, "connection_refused", "from", address, "code",
              text[why].code, "certificate", certificate, "reason", text[why].reason, "suppressed",
              rate->before > 0 ? log_format_uint(rate->before).text : NULL, NULL);
}
