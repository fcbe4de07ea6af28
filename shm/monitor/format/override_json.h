/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Convert overrides and throttles to JSON, so that the bridge and the commands print the same
 * fields. A program that calls these functions must link conf/. Thread-safe.
 */
#include <jansson.h>

#include "conf/conf.h"

/**
 * Convert an override to JSON: of (the section), scope, limit and until; user, reason and counter,
 * if they are known. If a receiver's reply has set it, `lowered` has the node that got the reply,
 * when (at), its text (reply), the configured limit to which it recovers (from), and whether it is
 * now rising by the clock (climbs).
 * @return NULL: out of memory
 */
json_t *override_json(const struct conf_override *override);

/** Convert the note of a change to JSON: user and reason, if they are known. */
json_t *override_user_and_reason_json(const struct conf_note *note);
