/* SPDX-License-Identifier: MIT */
#pragma once
/** Propose a configuration to the members. */
#include "bridge/daemon/internal.h"

/** How far the pending configuration has come. */
enum stage {
    STAGE_SETTLED,   /**< nothing is pending */
    STAGE_PROPOSED,  /**< the pending configuration can be replaced or withdrawn */
    STAGE_PROMISED,  /**< it is stored as a promise, and only its commit can follow */
    STAGE_OVERTAKEN, /**< others have committed it, beyond a promise that stays stored until then */
};
enum stage daemon_pending_config_stage(const struct daemon *daemon);

/** Result of loading a file. */
enum reload_result {
    RELOAD_REFUSED,   /**< it has errors, or changes what cannot change; see `errors` */
    RELOAD_PROPOSED,  /**< it is pending now */
    RELOAD_PENDING,   /**< it was pending already */
    RELOAD_WITHDRAWN, /**< the file is the committed one again, and the pending one is withdrawn */
    RELOAD_IN_FORCE,  /**< it is the committed one */
    RELOAD_LATER, /**< another one is promised, here or by a member; this one is read again after
                     its commit */
};
struct reload_outcome {
    enum reload_result result;
    struct conf_errors errors; /**< free with conf_errors_free() */
    uint64_t digest;
    bool pushed;           /**< what a member has sent replaces this node's file */
    char difference[1000]; /**< how the file differs from the committed one */
    unsigned differences;  /**< the number of differences from the committed file */
    enum net_renewal certificates;
    char certificates_error[1000];
    struct conf_note note; /**< of changes: the user that has made all of this difference */
};
/** @return a word for the result, e.g. "proposed". */
const char *daemon_reload_result_name(enum reload_result result);
/** Propose this config version. Takes ownership, except with RELOAD_LATER and RELOAD_REFUSED. */
enum reload_result daemon_propose_config(struct daemon *daemon, struct config_version *file,
                                         struct conf_errors *errors);
/** Connect to the members of the committed and the pending configuration, and log a failure. */
void daemon_connect_to_members(struct daemon *daemon);
