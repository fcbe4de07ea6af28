/* SPDX-License-Identifier: MIT */
/*
 * Find a receiver's reply in Exim's text about a failure, and report it to the limits.
 *
 * Exim can raise several events about one reply. So once a reply has said that too many connections
 * are open or come too fast, no other is reported for that host until the next request for a slot.
 */
#include <ctype.h>
#include <stdio.h>
#include <string.h>

#include "tools/adapters/exim/frozen/exim.h"

static char reported_host[HOST_BYTES]; /* whose reply was reported already; empty: none */

void slot_forget_reported_reply(void) {
    reported_host[0] = '\0';
}

/* Is this ": " followed by three digits, of which the first is one of `digits`? */
static bool precedes_reply_code(const char *colon, const char *digits) {
    if (colon[2] == '\0' || strchr(digits, colon[2]) == NULL) {
        return false;
    }
    return isdigit((unsigned char)colon[3]) && isdigit((unsigned char)colon[4]);
}

void slot_report_smtp_reply(const struct settings *settings,
                            const struct slotshare_connection *connection, const char *text,
                            const char *digits) {
    struct call call = {.connection = *connection};
    const char *host = connection->host != NULL ? connection->host : "";
    if (host[0] != '\0' && strcmp(host, reported_host) == 0) {
        return;
    }

    /* "SMTP error from remote mail server after initial connection: 421 ..." */
    for (const char *colon = strstr(text, ": "); colon != NULL; colon = strstr(colon + 2, ": ")) {
        if (!precedes_reply_code(colon, digits)) {
            continue;
        }

        call.reply = colon + 2;
        const int meaning = call_segment_and_log_errors(settings, &call, call_report_closed);
        if (meaning > SLOTSHARE_REPLY_OTHER) {
            (void)snprintf(reported_host, sizeof reported_host, "%s", host);
        }
        return;
    }
}
