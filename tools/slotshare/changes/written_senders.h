/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Show a sender at an international domain as people write it. Its stored name has lost letters
 * (conf/base/sender.h), so it can only be recognised: from a name that an operator has typed, or
 * from its spelling with xn--, which most overrides have beside it.
 *
 * A *dictionary* is a JSON object of such stored names and their written forms.
 */
#include <jansson.h>

#include "conf/base/spelling.h"

/** Add the spellings of a sender, if its domain is international. */
void written_senders_add(json_t *dictionary, const char *sender);

/** Return a new dictionary for an array of objects that can have a "counter". */
json_t *written_senders_of_rows(const json_t *rows);

struct written_text {
    char text[2 * SPELLING_BYTES];
};

/** Return a text in which the sender of `counter` has its written form, if that is known.
 * @param dictionary  can be NULL */
struct written_text written_senders_apply(const json_t *dictionary, const char *counter,
                                          const char *text);
