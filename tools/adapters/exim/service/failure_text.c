/* SPDX-License-Identifier: MIT */
/*
 * Find out from Exim's text about a failure whether the receiver can have kept the content. Only
 * mail that it has certainly not kept is refunded (refund.h).
 *
 * The text can quote a reply, name the step of the session that has failed, or be just the text of
 * an error number.
 */
#include "tools/adapters/exim/service/failure_text.h"

#include <errno.h>
#include <string.h>

#include "base/macros.h"

/* Is this exactly the text of an error number, up to EHOSTUNREACH? */
static bool is_text_of_errno(const char *text) {
    for (int error = 1; error <= EHOSTUNREACH; error++) {
        if (strcmp(text, strerror(error)) == 0) {
            return true;
        }
    }
    return false;
}

bool has_failed_for_certain(const struct facts *facts) {
    /* Words with which Exim names the steps of a session before the content. */
    static const char *const before_content[] = {"initial connection",
                                                 "EHLO ",
                                                 "HELO ",
                                                 "expand helo_data",
                                                 "STARTTLS",
                                                 "TLS session",
                                                 "first read from TLS",
                                                 "authenticat",
                                                 "AUTH ",
                                                 "utf8 support",
                                                 "expand utf8_downconvert",
                                                 "MAIL FROM:",
                                                 "RCPT TO:",
                                                 " DATA"};
    const char *text = empty_if_null(facts->data);
    const char *reply = facts->request.reply;

    /* The text is that of the first recipient. So a reply to RCPT hides what has happened later,
     * unless it ended the session. */
    if (reply != NULL) {
        if (strstr(text, "after RCPT TO") == NULL) {
            return true;
        }
        return strncmp(reply, "421", 3) == 0 && strcmp(facts->event, "msg:host:defer") == 0;
    }

    for (size_t i = 0; i < ARRAY_SIZE(before_content); i++) {
        if (strstr(text, before_content[i]) != NULL) {
            const bool is_success_reply = text[0] == '2';
            return !is_success_reply && strstr(text, "end of data") == NULL;
        }
    }

    /* Only a failure of connect() has no words besides those of its error number. */
    return is_text_of_errno(text);
}
