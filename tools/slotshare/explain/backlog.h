/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Count the messages in the queue of this host's mail server. slotshare itself sees only the few
 * delivery processes that wait for a slot, and not the thousands of messages behind them.
 */
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

struct backlog {
    const char *server; /**< "Postfix" or "Exim"; NULL: no queue could be listed */
    const char *domain; /**< only mail for this one is counted; "": all messages */
    size_t messages;
    int64_t oldest_s;
    bool partial; /**< the list took too long, so there are more */
};

/** Ask `postqueue -j`, or else `exim -bp`, for at most a few seconds. domain: "": all messages */
void backlog_read(const char *domain, struct backlog *out);

/** Add the messages in the output of these commands. */
void backlog_parse_postfix(FILE *list, const char *domain, struct backlog *out);
void backlog_parse_exim(FILE *list, const char *domain, struct backlog *out);
