/* SPDX-License-Identifier: MIT */
#pragma once
/** Look up limits in the same way whether they come from a configuration file or from a segment. */
#include <slotshare/slotshare.h>

#include "conf/ruleset/ruleset.h"
#include "shm/monitor/snapshot.h"
#include "tools/slotshare/host/bridge_client.h"

/** Load the limits of a configuration file. Call limits_unload_rules() in any case. */
int limits_load_rules(const char *program, const char *file, struct ruleset *out);
void limits_unload_rules(struct ruleset *rules);

/** Source of limits: the rules of a file, or a segment. */
struct limits {
    unsigned recipients; /**< the recipients of the message to explain; limits_open() sets 1 */
    struct ruleset rules;
    struct segment_reader source; /**< the segment; without a handle, the limits are from a file */
};

/** Open the limits of a file, or if config is NULL, of a segment. Call limits_free() in any case.
 */
int limits_open(const struct command *self, const char *config, const struct bridge_client *client,
                struct limits *out);
void limits_free(struct limits *limits);

/** Explain a connection under these limits, as slotshare_explain() does, or a counter, as
 * slotshare_explain_counter() does. A file has no usage, so then only out->count is set, and of
 * each entry: counter, section, option, scope, limit, seconds, observed and source.
 * @param counter  the name of the counter; "": explain the connection */
int limits_explain(const struct limits *limits, const struct slotshare_connection *connection,
                   const char *counter, struct slotshare_explanation *out);

/** Get the facts about the limit of a counter; all 0 if there is none.
 * @param binding  the caller's binding, as for slotshare_explain_detail() */
void limits_get_details(const struct limits *limits, const char *counter, const char *binding,
                        struct slotshare_detail *out);
