/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Gmail's deferral for the rate of one domain, such as "421 4.7.28 ... an unusual rate of mail
 * originating from your DKIM domain [shop.example 35]".
 *
 * The built-in rules ignore it, because it is no reason to slow other customers. It only paces the
 * senders at the domain that it names (shm/api/pacing.h). A sender without a domain, such as uid:33
 * or the gate, can have the mail of many, and so is never paced for it.
 */
#include <stdbool.h>
#include <string.h>

#include "conf/backoff/classify_reply.h"

/** The pace of a sender's domain is named after its receiver, this part, and that domain. */
#define PACE_OF_DOMAIN ",sender_domain:"

/** Return the end of a pace's name, from that domain on; NULL: it is the pace of a receiver. */
static inline const char *pace_name_find_domain(const char *name) {
    const char *part = strstr(name, PACE_OF_DOMAIN);
    return part != NULL ? part + strlen(PACE_OF_DOMAIN) : NULL;
}

/** The line for [defaults] with which such a reply paces all mail that gets it. */
#define DOMAIN_RATE_RULE "too_fast = 4xx 4.7.28 {dkim domain|spf domain|url domain}"

/** Is this such a reply, for which the operator has no rule?
 * @param rules  NULL: only the built-in rules */
bool reply_is_rate_of_domain(const struct ruleset *rules, const char *reply);

/** Does the reply have this domain as a word, in any case? */
bool reply_names_domain(const char *reply, const char *domain);
