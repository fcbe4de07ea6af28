/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The spellings of a sender's domain. Each has its own name (sender.h), and counts apart. Only a
 * pause meets them all: it has an entry for each, and holds an address by its SPELLING_ASCII.
 */
#include <stdbool.h>

/** All but the first have no final dot. */
enum spelling {
    SPELLING_AS_GIVEN,
    SPELLING_WITHOUT_DOT,
    SPELLING_ASCII,   /**< xn--bcher-kva.example, unless that is too long for a pattern */
    SPELLING_UNICODE, /**< what that stands for, in UTF-8 */
    SPELLINGS
};

enum { SPELLING_BYTES = 1024 }; /**< no mail server passes a longer sender */

/** Respell the domain of a sender or of a pattern, before it is normalized.
 * @return `buffer`; or `sender`, if that has no domain or needs no change */
const char *spelling_of_sender(const char *sender, enum spelling spelling,
                               char buffer[SPELLING_BYTES]);

/** A name has a '_' for each byte that is not ASCII, so *@bücher.example is listed as the same
 * pattern as *@bächer.example. Tell their senders apart by the hash in their names.
 * @param sender   normalized
 * @param pattern  before it is normalized
 * @return true: the sender is at such another domain; false: it is not, or its name has lost
 *         more than the pattern has, so that the hash cannot tell */
bool spelling_is_at_other_domain(const char *sender, const char *pattern);

/** The same for the value of a pause, which has an entry in SPELLING_UNICODE. */
bool spelling_is_spared_by_pause(const char *sender, const char *value);

/** Write each byte that is not ASCII as an octal escape, as Exim does in a login: j\303\274rgen.
 * @return `buffer`; or `sender`, if that has no such byte or is too long */
const char *spelling_with_escapes(const char *sender, char buffer[SPELLING_BYTES]);
