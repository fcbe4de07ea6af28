/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The status file, NAME.bulletin next to the segment, in which the bridge publishes the state of
 * the whole cluster for monitoring. It is a JSON object with "trouble", as from problems_json(),
 * and "cluster" and "mail", as snapshot_json_help() describes them. The bridge holds a lock on the
 * file, so readers can ignore the stale file of a dead bridge. Thread-safe.
 */
#include <jansson.h>
#include <stdbool.h>
#include <stdint.h>

/**
 * Replace the file.
 * @param segment   path of the segment
 * @param status_file  NULL: remove the file
 * @param fd        holds the lock; -1: none. It is closed and replaced
 * @return 0; -1: the file cannot be written
 */
int status_file_publish(const char *segment, const json_t *status_file, int *fd);

/**
 * Read the status file of a running bridge. Its contents are not checked.
 * @param segment  path of the segment, or of its admin socket
 * @return a new object; NULL: no bridge runs
 */
json_t *status_file_read(const char *segment);

/** As status_file_read(), but keep *status_file if the text still has this hash. */
void status_file_refresh(const char *segment, json_t **status_file, uint64_t *hash);

/** Return the row of a node in "cluster"; NULL: there is none. */
const json_t *status_file_find_node(const json_t *status_file, const char *name);

bool status_file_has_witness(const json_t *status_file, const char *name);

/** Return the first entry of a kind in "trouble"; NULL: there is none. about: NULL: any */
const json_t *status_file_find_problem(const json_t *status_file, const char *kind,
                                       const char *about);
