/* SPDX-License-Identifier: MIT */
#pragma once
/** Put into words why one limit admits or refuses a connection. */
#include <stdbool.h>
#include <stdint.h>

#include "conf/ruleset/describe.h"
#include "shm/segment/segment.h"

/** What the reason needs to know about a limit, beyond its struct slotshare_limit. */
struct decision_facts {
    bool has_room;           /* its cap leaves a free slot, whether it is enforced or not */
    bool of_node;            /* the limit applies to this node alone */
    const char *full_table;  /* the option of [node] whose table is full; NULL: none */
    uint32_t events;         /* what the message needs of a rate limit */
    bool too_small;          /* the limit never admits so many */
    char closed[HOURS_TEXT]; /* until when its hours close it; "": they do not */
};

/** Write out->reason for this limit. out->clustered and out->session must be set. */
void explain_format_reason(const struct segment *segment, const struct slotshare_limit *limit,
                           const struct decision_facts *facts, struct slotshare_explanation *out);
