/* SPDX-License-Identifier: MIT */
#pragma once
/** slotshare explain: suggest the command that lets waiting mail leave. */
#include "tools/slotshare/explain/explain.h"

void append_segment_options(FILE *line, const struct found *found);

void write_suggested_command(FILE *line, const struct found *found,
                             const struct slotshare_limit *limit, const json_t *override);
