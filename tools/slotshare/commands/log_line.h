/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Find a receiver's reply in a line of the log of Postfix or Exim, or of a delivery report. Logs
 * have no grammar, so this looks for a reply code at the start of the line, or after one of
 * ":;(". Strangers choose much of the text.
 */
#include <stdbool.h>

#include <slotshare/slotshare.h>

#include "conf/backoff/classify_reply.h"

struct log_line {
    const char *text;           /**< the line from the reply's code on; without one, all of it */
    char reply[REPLY_READ + 1]; /**< as the receiver sent it; "": the line has none of a receiver */
    char host[SLOTSHARE_DOMAIN_MAX + 1]; /**< the MX host that has replied; "": not known */
};

/** Parse a line without its line feed. out->text points into it. */
void log_line_parse(const char *line, struct log_line *out);
