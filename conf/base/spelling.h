/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The spellings of a sender. Each has its own name (sender.h), and so its own counters. A limit or
 * a pause of an international domain lists them all, and a pause holds an address by its
 * SPELLING_ASCII.
 *
 * A name has a '_' for each byte that is not ASCII, so *@bücher.example is listed as the same
 * pattern as its *look-alike* *@bächer.example. Only the hash in a sender's name tells them apart.
 */
#include <stdbool.h>
#include <stdint.h>

#include <slotshare/slotshare.h>

enum spelling {
    SPELLING_AS_GIVEN,
    SPELLING_WITHOUT_DOT, /**< at the end of its domain. The next two have none, either */
    SPELLING_ASCII,       /**< xn--bcher-kva.example, unless that is too long for a pattern */
    SPELLING_UNICODE,     /**< what that stands for, in UTF-8 */
    /** As given, but with octal escapes for other bytes than ASCII, as Exim has a login:
     * j\303\274rgen */
    SPELLING_ESCAPED,
    SPELLING_UNICODE_ESCAPED,
    SPELLINGS
};

enum { SPELLING_BYTES = 1024 }; /**< no mail server passes a longer sender */

#define A_LABEL_PREFIX "xn--"

/** Respell a sender or a pattern, before it is normalized.
 * @return `buffer`; or `sender`, if that needs no change */
const char *spelling_of_sender(const char *sender, enum spelling spelling,
                               char buffer[SPELLING_BYTES]);

/** Return whether a sender or a pattern, in any spelling, has an international domain. */
bool spelling_is_international(const char *sender);

/** Of several patterns, the highest result counts. */
enum domain_fit {
    DOMAIN_UNRELATED,  /**< the pattern is not international, or does not match as it is listed */
    DOMAIN_LOOK_ALIKE, /**< it matches, but the sender is at another domain */
    DOMAIN_MEANT,      /**< or the name has lost more than the pattern, so the hash cannot tell */
};

/** @param sender   normalized
 * @param pattern  in any spelling; of those that are listed, only SPELLING_ASCII has the letters */
enum domain_fit spelling_compare_domain(const char *sender, const char *pattern);

/** The names that one [limit] lists, in a configuration or in a rule set. */
struct listed_names {
    const void *owner;
    uint32_t first, count;
    uint32_t part; /**< the list that is meant: the senders, or their exceptions */
    /** Copy a name. @return false: it is in another list */
    bool (*read)(const struct listed_names *names, uint32_t index,
                 char out[SLOTSHARE_SENDER_MAX + 1]);
};

/** Return whether a sender is only a look-alike of the domains in a list. This is cheap unless the
 * listed name has a '_'.
 * @param listed  the one of `names` that has matched the sender */
bool spelling_is_look_alike(const char *sender, const char *listed,
                            const struct listed_names *names);
