/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * A quota that an edit has renamed goes on counting in the same counters.
 *
 * The segment, the checkpoint and the accounts of a cluster all know a counter by its name, so its
 * usage cannot be moved. Its counter has two names instead:
 *
 *     as written    limit:ses,sender:bob,messages      from the file; all that an operator sees
 *     as stored     limit:relay,sender:bob,messages    what slots, shares and the disk use
 *
 * A *stem* is the part of these names that all counters of one limit share, such as
 * limit:relay,messages. conf_changes.renamed lists each limit whose stored stem is not its own, in
 * a line "SECTION STEM", in the order of the limits. Edits write that list (edit.h). It is part of
 * the digest, so all members count under the same names.
 *
 * Invariant: no other limit has a counter whose stored name can come from a stem in the list.
 */
#include "conf/conf.h"

enum {
    RENAMED_FORMAT = 1,
    /** Bytes of the list. It must fit into a message, beside the file or the overrides. */
    RENAMED_TEXT_MAX = 1536 * 1024,
};

/** A line of the list. */
struct renamed_limit {
    const struct conf_limit *limit;
    char stem[SLOTSHARE_COUNTER_MAX + 1];
};

/** Read the next line that names a rate limit of `conf`.
 * @param cursor  at first the list, which can be NULL
 * @return false: there is none */
bool renamed_next(const struct conf *conf, const char **cursor, struct renamed_limit *out);

/** Append a line to a list. @return false: no memory, or no room */
bool renamed_add(struct conf_changes *changes, const char *section, const char *stem);

/** Replace the list of `changes` by a copy of `list`, which can be NULL. @return false: no memory
 */
bool renamed_set(struct conf_changes *changes, const char *list);

/** Replace the lines about limits of the cluster by those of another member. Limits of each node
 * can differ between members, so their lines stay. @return false: no memory, or no room */
bool renamed_adopt_shared(struct conf_changes *changes, const char *theirs);

/** Write the SECTION of a line. */
void renamed_name_section(const struct conf_limit *limit, char out[SLOTSHARE_COUNTER_MAX + 1]);

/** Write the stem of a limit as it is written. */
void renamed_name_stem(const struct conf_limit *limit, char out[SLOTSHARE_COUNTER_MAX + 1]);

/** Write the name that a counter of one limit has under another. @return false: it can have none */
bool renamed_move_counter(const char *counter, const struct conf_limit *from,
                          const struct conf_limit *to, char out[SLOTSHARE_COUNTER_MAX + 1]);

/** Return the parts for which a limit has separate counters. A name in its header is none. */
unsigned renamed_dividing_parts(const struct conf_limit *limit);

/** Return whether the file has this rate limit, and it counts. */
static inline bool conf_is_rate_of_file(const struct conf_limit *limit) {
    const int32_t in_file = limit->overridden ? limit->base : limit->limit;
    return conf_is_rate_limit(limit->option) && limit->line != 0 && in_file >= 0;
}
