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

/** Return whether a listed name is a pattern that can also match look-alikes. This is cheap. */
bool spelling_has_look_alikes(const char *listed);

/** Of several patterns, the highest result counts. */
enum domain_fit {
    DOMAIN_UNRELATED,  /**< the pattern is not international, or does not match as it is listed */
    DOMAIN_LOOK_ALIKE, /**< it matches, but the sender is at another domain */
    DOMAIN_MEANT,      /**< or the name has lost more than the pattern, so the hash cannot tell */
};

/** @param sender   normalized
 * @param pattern  in any spelling; of those that are listed, only SPELLING_ASCII has the letters */
enum domain_fit spelling_compare_domain(const char *sender, const char *pattern);
