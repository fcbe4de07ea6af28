/* SPDX-License-Identifier: MIT */
#pragma once
/** slotshare explain: suggest the command that lets waiting mail leave. */
#include "tools/slotshare/explain/explain.h"

/** Append the options with which a suggested command finds the same segment. */
void explain_write_segment_options(FILE *line, const struct findings *facts);

/** Write a clause with the command that helps against a limit that refuses mail, if there is
 * one.
 * @param override  the limit's override, from explain_find_override_of_limit(); NULL: it has
 *     none */
void explain_write_suggested_command(FILE *line, const struct findings *facts,
                                     const struct slotshare_limit *limit, const json_t *override);
