/* SPDX-License-Identifier: MIT */
#pragma once
/** slotshare explain: suggest the command that lets waiting mail leave. */
#include "shm/monitor/limit_command.h"
#include "tools/slotshare/explain/explain.h"

/** For how long a suggested override lasts. */
#define EXPLAIN_OVERRIDE_TIME "1h"

/** Return a limit of facts->why as the subject of a command. */
struct limit_subject explain_subject_of(const struct findings *facts,
                                        const struct slotshare_limit *limit);

/** Append the options with which a suggested command finds the same segment. */
void explain_write_segment_options(FILE *line, const struct findings *facts);

/** Write the clauses with the commands that help against the decisive limit, if there are any. */
void explain_write_remedy(FILE *line, const struct findings *facts);
