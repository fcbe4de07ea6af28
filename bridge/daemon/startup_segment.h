/* SPDX-License-Identifier: MIT */
#pragma once
/** The steps of the start that open the segment and create the protocol core. The main loop repeats
 * some of them, or finishes them later. */
#include "bridge/daemon/internal.h"

/** @return 0; NET_LATER: processes still use a removed segment; -1. Unless 0, error says why. */
int daemon_open_segment(struct daemon *daemon, char *error, size_t error_size);
/** Start to serve the open segment. */
int daemon_start_serving_segment(struct daemon *daemon, char *error, size_t error_size);
/** Start a new node, which has no segment until the others have committed a configuration. A single
 * host continues with its own segment and limits until then. */
int daemon_start_as_new_member(struct daemon *daemon, char *error, size_t error_size);
/** Start the thread that waits for the doorbell. @return 0; -1: error says why. */
int daemon_start_doorbell_thread(struct daemon *daemon, char *error, size_t error_size);

/** Open the segment and create the core, replacing an existing one.
 * @return 0; -1: error says why. */
int daemon_open_segment_and_core(struct daemon *daemon, char *error, size_t error_size);
