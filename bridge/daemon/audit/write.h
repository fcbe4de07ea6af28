/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The audit log records who changed what. The files of audit/ add the entries, and
 * admin/audit_query.c finds out whether each change is still in force.
 *
 * An entry has the fields that 'slotshare help changes' describes. If it records an edit of the
 * configuration file, it also has "epoch", the number of the first commit that can include the
 * edit. An entry without that field took effect without a commit.
 */
#include <sys/signalfd.h>

#include "bridge/daemon/audit/audit_log.h"
#include "bridge/daemon/internal.h"

/** In place of a limit, where -1 means "unlimited". */
enum { LIMIT_UNKNOWN = -2 };

struct auditor {
    struct audit_log audit_log;
    uint64_t send_next;         /**< when to gossip, or to poll the segment of a single host */
    uint64_t store_next;        /**< the earliest time of the next write */
    struct log_rate store_rate; /**< limits the warnings about failed writes */

    /* Commands change the segment of a single host without the bridge. */
    struct conf_changes seen; /**< its overrides and drain when last audited */
    uint64_t rules;           /**< the generation of its rule set at the last tick */
    uint64_t audited_rules;   /**< the generation that was audited last */
};

/** The operator to whom a change that was just made is attributed. */
struct attribution {
    const char *kind; /**< the kind of the audit entry */
    const char *of;   /**< the subject, as the audit entry names it; "": all */
    struct conf_note note;
};

/* ---- audit/ ---- */

/** Make an entry that is the same on all nodes. @return NULL: out of memory */
json_t *daemon_audit_override_entry(const struct daemon *daemon,
                                    const struct conf_override *override);
json_t *daemon_audit_node_entry(const struct daemon *daemon, const struct conf_node *node,
                                const char *kind);

/** Return the limit that the section of an override has now; -1: none; or LIMIT_UNKNOWN. */
int32_t daemon_section_limit_in_force(const struct daemon *daemon,
                                      const struct conf_override *override);

/** Record an operator's changes in a cluster.
 * @param before  the list without them
 * @param from    daemon_section_limit_in_force() of the first override, before the change */
void daemon_audit_changes(struct daemon *daemon, const struct conf_changes *changes,
                          const struct conf_changes *before, int32_t from);

/** Record a throttle that was made on this node. */
void daemon_audit_throttle(struct daemon *daemon, const struct conf_override *throttle);

/** Record that a pace has begun to delay mail. Its entry is a "reply" without a limit. */
void daemon_audit_pace(struct daemon *daemon, const struct slotshare_pace_stat *pace);

/** Record that an operator has stated how much of a quota is used. */
void daemon_audit_stated_usage(struct daemon *daemon, const struct ruleset_match *quota,
                               int32_t used, const struct conf_note *note);

/** Record how the file that was just loaded differs from the last one.
 * @param note  NULL: no user is known
 * @param how   why it was loaded, if not by a command; or "" */
void daemon_audit_config_file_changes(struct daemon *daemon, const struct conf_note *note,
                                      const char *how);

/** Note that a member's file is loaded. That member has recorded the changes, with their user. */
void daemon_audit_note_pushed_config(struct daemon *daemon);

/** Return the user that has sent a signal, as far as that is known. */
struct conf_note daemon_audit_user_who_sent_signal(const struct signalfd_siginfo *signal);

/** Record what an operator's command has just changed directly in the segment. */
void daemon_audit_record_change_author(struct daemon *daemon,
                                       const struct attribution *attribution);

/** Add the entries that a member has sent. */
void daemon_audit_receive(struct daemon *daemon, const char *text);

/** Do the periodic work: load, store and gossip the audit log, and poll the segment of a single
 * host for changes. */
void daemon_audit_tick(struct daemon *daemon);

/* ---- admin/audit_query.c ---- */

/** Return a new object with the changes since this time (seconds since 1970) that mention `find`.
 * Those that have not ended are listed at any age. It also serves as web_options.changes. */
json_t *daemon_audit_query(void *daemon, int64_t since, const char *find);
