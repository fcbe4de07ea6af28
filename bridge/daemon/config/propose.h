/* SPDX-License-Identifier: MIT */
#pragma once
/** Load the configuration file while the bridge runs, and propose it to the members. */
#include "bridge/daemon/internal.h"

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
/** Refuse what cannot change while the cluster runs, and a file that loses all limits, unless
 * `no_limits` is true. */
void daemon_validate_config_change(const struct daemon *daemon, const struct config_version *file,
                                   bool no_limits, struct conf_errors *errors);
/** Log the settings of a file that are valid, but probably a mistake. */
void daemon_log_config_warnings(const struct daemon *daemon, const struct conf *conf);
/** How to load the file. */
struct reload_request {
    /** An operator has asked for the reload. Then this node's own file is loaded, even if another
     * member has sent one to use instead. */
    bool asked;
    bool no_limits; /**< load it even if it loses all limits */
    bool own;       /**< the file will be sent to all members, so refuse one that is too large */
};

/** Load the configuration file and its certificates. */
void daemon_reload(struct daemon *daemon, struct reload_request request,
                   struct reload_outcome *outcome);

/** Check the file, and say what it changes. The result is always RELOAD_REFUSED. */
void daemon_reload_dry_run(struct daemon *daemon, bool no_limits, struct reload_outcome *outcome);
/** Load the file, and only log the result. sender: of SIGHUP; NULL: no operator has asked */
void daemon_reload_file(struct daemon *daemon, const struct conf_note *sender);
/** @return a word for the result, e.g. "proposed". */
const char *daemon_reload_result_name(enum reload_result result);
/** Propose this config version. Takes ownership, except with RELOAD_LATER and RELOAD_REFUSED. */
enum reload_result daemon_propose_config(struct daemon *daemon, struct config_version *file,
                                         struct conf_errors *errors);
/** Load the file that a member has sent. After a commit, connect to its members, and load the file
 * that has waited for it. */
void daemon_configs_reconcile(struct daemon *daemon);
/** Check whether the pending configuration fits, and say what it waits for. */
void daemon_configs_tick(struct daemon *daemon);
/** List the members that a new node or a pending configuration waits for, each with the reason; ""
 * if none. */
void daemon_describe_awaited_members(struct daemon *daemon, char *out, size_t size);
