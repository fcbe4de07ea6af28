/* SPDX-License-Identifier: MIT */
#pragma once
/** Find the segment that a command works on, and send requests to its bridge. Functions print their
 * errors, and those that return an int return the exit status. */
#include <jansson.h>
#include <stdbool.h>
#include <stdint.h>

#include <slotshare/slotshare.h>
#include <slotshare/stat.h>

#include "shm/monitor/admin_client.h"
#include "shm/util/cmdline.h"

/** The segment that a command works on, and its bridge. Options set the first four fields. */
struct bridge_client {
    const char *name, *directory; /**< where the segment is; NULL: the defaults */
    const char *reason;           /**< the reason for a change; NULL: none */
    int64_t wait_ms;              /**< how long to wait for the commit of a change */

    const char *user; /**< who changes a pause; NULL: user_name() */
    const char *program;
    char path[BRIDGE_PATH_MAX]; /**< the path of the bridge's socket */
    bool is_single_host;        /**< the segment is of a single host */
};

/** Complete a struct bridge_client after the options were parsed. */
void bridge_client_init(struct bridge_client *client, const struct command *command);

/** Read the statistics of a segment. @return false: there is none, or it cannot be read */
bool read_segment_stat(const char *name, const char *directory, struct slotshare_segment_stat *out);

/** Open the segment, which must exist. */
int open_segment(const struct bridge_client *client, bool read_only, slotshare **out);

/** Return whether this user may use the bridge's socket. Only then is a missing answer the fault of
 * the bridge. */
bool bridge_client_may_ask(const struct bridge_client *client);

/** Return whether the bridge of a cluster has run since the boot. That of a single host does not
 * count. */
bool cluster_bridge_has_run(const struct bridge_client *client);

/**
 * Send a request, and wait some seconds for the answer.
 *
 * @param request  "command" and its arguments; takes ownership
 * @param answer   json_decref() it; NULL after an error
 * @return EX_OK; EX_UNAVAILABLE: no bridge answered; EX_CONFIG: the bridge refused
 */
int ask_bridge(const struct bridge_client *client, json_t *request, json_t **answer);

/** As ask_bridge(), but wait this long for the answer. */
int ask_bridge_with_timeout(const struct bridge_client *client, int timeout_ms, json_t *request,
                            json_t **answer);

/** Return the bridge's answer to "status", without printing errors. json_decref() it. NULL: this
 * host is not in a cluster (even if its bridge runs), no bridge answers, or this user may not ask.
 */
json_t *ask_bridge_status_quietly(const struct bridge_client *client);

/** Request "status", and print errors. @return as ask_bridge() */
int ask_bridge_status(const struct bridge_client *client, json_t **answer);

/** If this is a single host on which no bridge runs, print how to start one, and return true. */
bool print_if_single_host_lacks_bridge(const struct bridge_client *client);
