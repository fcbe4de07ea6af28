/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Write a snapshot of the segment as one JSON object, for `shmstat --json` and the status page. The
 * fields are the columns of view.h. Thread-safe.
 */
#include <jansson.h>
#include <stdbool.h>
#include <stdio.h>

#include "shm/monitor/format/view.h"
#include "shm/monitor/snapshot.h"

enum { JSON_FORMAT = 1 /**< increased when the meaning of a field changes */ };

/** Convert a snapshot to JSON. @return a new object, which the caller owns; NULL: out of memory */
json_t *snapshot_json(const struct snapshot *snapshot);

/** The rows of one view. @return a new array, for the caller; NULL: out of memory */
json_t *snapshot_rows_json(const struct snapshot *snapshot, enum view_name name);

/** Print a snapshot as one line of JSON. @return false: out of memory, or not written */
bool snapshot_print_json(FILE *out, const struct snapshot *snapshot);

/** Print the meaning of each field, for --help. */
void snapshot_json_help(FILE *out);
