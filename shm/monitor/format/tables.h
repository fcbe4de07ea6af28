/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Write a snapshot of the segment as tables in plain text, for output that is not a live display.
 * Thread-safe.
 */
#include <stdbool.h>
#include <stdio.h>

#include "shm/monitor/health/list.h"
#include "shm/monitor/snapshot.h"

/**
 * Print the problems, the facts about the segment, then tables.
 * @param views         the tables, as bits 1U << VIEW_COUNTERS and so on; members and nodes only if
 *                      there are any
 * @param bridge_error  why the bridge has not answered; "": it has, or was not asked
 * @return false: out of memory
 */
bool tables_show(FILE *out, const struct snapshot *snapshot, unsigned views,
                 const char *bridge_error);

/** Print the table of nodes, with the columns that fit a terminal. @return false: out of memory */
bool tables_show_nodes(FILE *out, const struct snapshot *snapshot);

/** Print each problem on a line, which is wrapped on a terminal. */
void tables_print_problem_list(FILE *out, const struct problem_list *problems);
