/* SPDX-License-Identifier: MIT */
#pragma once
/** List and print the runtime changes: overrides, throttles, paces and drained nodes. */
#include <jansson.h>
#include <stdbool.h>
#include <stdio.h>

#include <slotshare/slotshare.h>

#include "conf/conf.h"

/** Print overrides and drained nodes, each on a line that begins with `before`.
 * @param changes  as from changes_list(), or those in the answer to "status"
 * @return false: there are none */
bool print_changes(const char *before, const json_t *changes);

/** Print one of those overrides. */
void print_override(FILE *out, const char *before, const json_t *override);

/** Write a clause about whose mail is delayed by one of the "paces" of changes_list(). */
void write_mail_delayed_by_pace(FILE *out, const json_t *pace);

/** Read the overrides and drained nodes of a segment, without the entries of pauses. Free them with
 * conf_changes_free(), also after an error. @return as slotshare_changes() */
int changes_read(slotshare *handle, struct conf_changes *out);

/** List the overrides and drained nodes, as 'slotshare override list --json' does. Those that the
 * cluster has not committed yet are last, and have "waits_for".
 * @param status  as from ask_bridge_status_quietly(); NULL: only those in force
 * @param out     json_decref() it; not set after an error
 * @return as slotshare_changes() */
int changes_list(slotshare *handle, const json_t *status, json_t **out);

struct override_key {
    char text[CONF_SECTION_TEXT + 64]; /**< a section's header, and the name of an option */
};

/** Return the field "of" that an override of this limit's section has in that list. */
struct override_key override_key_of_limit(const struct slotshare_limit *limit);
