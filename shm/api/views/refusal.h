/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Decide why a limit refuses. This is the only place that does: the library's sentence, the
 * commands, the status page and the adapters all show or act on this enum slotshare_refusal.
 */
#include <stdbool.h>
#include <stdint.h>

#include "conf/ruleset/describe.h"
#include "shm/limits/caps.h"
#include "shm/segment/segment.h"

/** What the cause depends on, beyond the limit's struct slotshare_limit. */
struct decision_facts {
    bool has_room;           /**< its cap leaves a free slot, whether it is enforced or not */
    bool is_shared;          /**< the hosts of a cluster share the limit */
    const char *full_table;  /**< the option of [node] whose table is full; NULL: none */
    uint32_t events;         /**< what the message needs of a rate limit */
    bool too_small;          /**< the limit never admits so many */
    char closed[HOURS_TEXT]; /**< until when its hours close it; "": they do not */
};

/** Fill in the facts that the rules give, which are all but `has_room` and `full_table`. */
void refusal_find_facts(const struct segment *segment, const struct ruleset_match *match,
                        const struct counter_setup *setup, uint32_t recipients,
                        struct decision_facts *out);

/** Return whether this host's share has room for so many events now. */
bool refusal_limit_has_room(const struct slotshare_limit *limit, uint32_t events);

/** Return why a limit refuses, or for one that is only observed, why it would.
 * @param why  only its `session` is read */
enum slotshare_refusal refusal_decide(const struct segment *segment,
                                      const struct slotshare_explanation *why,
                                      const struct slotshare_limit *limit,
                                      const struct decision_facts *facts);

/** The same for a limit of a finished explanation, whose facts are looked up again. */
enum slotshare_refusal refusal_of_explained_limit(const struct segment *segment,
                                                  const struct slotshare_explanation *why,
                                                  const struct slotshare_limit *limit,
                                                  uint32_t recipients);
