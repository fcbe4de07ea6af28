/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Follow the client's side of an SMTP dialogue, as far as limits need it: how many recipients it
 * has named, how many of them the receiver has refused, and whether it is between two transactions.
 * Data can be cut anywhere. The content of a message is skipped from the reply 354 to the final
 * dot, because it can look like commands.
 */
#include <stdbool.h>
#include <stddef.h>

#include "tools/adapters/postfix/lib/protocol.h"

/** Initially zero. `has_mail`, `recipients` and `refused` describe only one transaction: neither
 * RSET nor a second MAIL resets them. */
struct dialogue {
    bool has_mail; /**< the client has sent MAIL FROM */
    bool has_quit; /**< the client has sent QUIT */
    bool in_data;  /**< the client is sending the content of a message */
    /** MAIL can follow: after EHLO, HELO or RSET, unless STARTTLS has come since. */
    bool may_begin_mail;
    bool awaits_acceptance;            /**< the next reply answers the content */
    unsigned recipients;               /**< the number of RCPT commands */
    unsigned refused;                  /**< how many of those have got a 4xx or 5xx reply */
    unsigned commands;                 /**< the number of complete commands */
    unsigned first_recipient;          /**< the number of commands before the first RCPT */
    unsigned unanswered;               /**< the number of commands that have no reply yet */
    char command[sizeof "MAIL FROM:"]; /**< beginning of the line that is being written */
    size_t command_length;
    char code[sizeof "250"]; /**< the first 4 bytes of the line that is being read */
    size_t code_length;
    char reply[REPLY_BYTES]; /**< all lines of a reply, as far as they fit */
    size_t reply_length;
};

/** Follow data that the client has written. */
void dialogue_on_write(struct dialogue *dialogue, const char *data, size_t size);

/** Follow data that the client has read. report: called for each complete 4xx or 5xx reply,
 * and with "250" when the receiver has accepted the message */
void dialogue_on_read(struct dialogue *dialogue, const char *data, size_t size,
                      void (*report)(const char *reply));

/** Return the recipients to count: MAIL FROM already counts for the first one. */
unsigned dialogue_recipients_to_count(const struct dialogue *dialogue);

/** Return the recipients that the receiver has not refused. */
unsigned dialogue_accepted_recipients(const struct dialogue *dialogue);

/** Does the receiver wait for a transaction? Postfix also caches a connection on which it has begun
 * none, for example because its message was too large. */
bool dialogue_is_idle(const struct dialogue *dialogue);
