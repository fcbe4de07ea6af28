/* SPDX-License-Identifier: MIT */
#pragma once
/** Overrides as JSON, for the bridge and the tools. A program that calls this links conf/.
 * Thread-safe.
 */
#include <jansson.h>

#include "conf/conf.h"

/**
 * Convert an override to JSON: of (the section), scope, limit and until; user and reason, if they
 * are known. If a receiver's reply has set it, `lowered` has the node that got the reply, when
 * (at), its text, the limit before (from), and whether it recovers to that.
 * @return NULL: out of memory
 */
json_t *override_json(const struct conf_override *override);

/** Convert the note of a change to JSON: user and reason, if they are known. */
json_t *override_user_and_reason_json(const struct conf_note *note);
