/* SPDX-License-Identifier: MIT */
#pragma once
/** Load the configuration file while the bridge runs. */
#include "bridge/daemon/config/propose.h"
#include "bridge/daemon/internal.h"

/** Refuse what cannot change while the cluster runs, and a file that loses all limits, unless
 * `no_limits` is true. */
void daemon_validate_config_change(const struct daemon *daemon, const struct config_version *file,
                                   bool no_limits, struct conf_errors *errors);
/** Log the settings of a file that are valid, but probably a mistake. */
void daemon_log_config_warnings(const struct daemon *daemon, const struct conf *conf);
/** How to load the file. */
struct reload_request {
    json_t *warnings; /**< an array that gets those of the file; NULL: not wanted */
    /** An operator has asked for the reload. Then this node's own file is loaded, even if another
     * member has sent one to use instead. */
    bool asked;
    bool no_limits; /**< load it even if it loses all limits */
    bool own;       /**< the file will be sent to all members, so refuse one that is too large */
};

/** Load the configuration file and its certificates. */
void daemon_reload(struct daemon *daemon, struct reload_request request,
                   struct reload_outcome *outcome);

/** Check the file, and say what it changes. Nothing is proposed, so outcome->result means nothing
 * (it stays RELOAD_REFUSED). The file is valid if outcome->errors is empty. */
void daemon_reload_dry_run(struct daemon *daemon, struct reload_request request,
                           struct reload_outcome *outcome);
/** Load the file, and only log the result. sender: of SIGHUP; NULL: no operator has asked */
void daemon_reload_file(struct daemon *daemon, const struct conf_note *sender);
/** Load the file that a member has sent. After a commit, connect to its members, and load the file
 * that has waited for it. */
void daemon_configs_reconcile(struct daemon *daemon);
