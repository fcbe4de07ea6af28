/* SPDX-License-Identifier: MIT */
#pragma once
/** slotshare explain: suggest the command that lets waiting mail leave. */
#include "tools/slotshare/explain/explain.h"

void explain_write_segment_options(FILE *line, const struct findings *facts);

void explain_write_suggested_command(FILE *line, const struct findings *facts,
                                     const struct slotshare_limit *limit, const json_t *override);
