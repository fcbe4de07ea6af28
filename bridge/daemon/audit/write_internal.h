/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * What the files of this folder share. Each calls only those that are listed before it: entries.c,
 * overridden_limit.c, store.c, file_edits.c, single_host.c, tick.c, write.c.
 */
#include "bridge/daemon/audit/write.h"

/* ---- entries.c ---- */

/** Make an entry that has no time yet.
 * @param unique  distinguishes it from others with the same kind, subject and node */
json_t *daemon_audit_make_entry(const char *kind, const char *of, const char *node,
                                uint64_t unique);

/** Write the name of the counter that an override is for. A throttle names its counter itself.
 * @param out  SLOTSHARE_COUNTER_MAX + 1 bytes */
void daemon_audit_format_counter_name(const struct conf_override *override, char *out);

/** Return the user and reason of an attribution if it is for this change; otherwise NULL. */
const struct conf_note *daemon_audit_note_for_change(const struct attribution *attribution,
                                                     const char *kind, const char *of);

/** Add the user and reason of a change to an entry. @param note  NULL: no user is known */
void daemon_audit_set_author(json_t *entry, const struct conf_note *note);

/* ---- store.c ---- */

/** Write the log. After a failure, try again later, unless the bridge is shutting down. */
void daemon_audit_store_log(struct daemon *daemon, struct auditor *auditor);

/** Give an entry the present time, add it to the log, and release the reference to it. While the
 * log is not loaded, the entry is dropped. */
void daemon_audit_append_entry(struct daemon *daemon, json_t *entry);

/** Write one of the two state files of the audit, and log a failure. Do not use
 * daemon_store_state(), because a failure here must not stop commits.
 * @param text  NULL: out of memory
 * @return true: it is on the disk */
bool daemon_audit_store_file(struct daemon *daemon, enum state_file file, const char *text,
                             size_t size);

/** Add an entry for a change that has no stamp, so that the time must make its id unique. The audit
 * log must be loaded.
 * @param fields  the other fields of the entry. This releases the reference to them */
void daemon_audit_append_unstamped_entry(struct daemon *daemon, const char *kind, const char *of,
                                         json_t *fields);

/* ---- single_host.c ---- */

/** Record what has changed in the segment since it was last polled. */
void daemon_audit_segment_changes(struct daemon *daemon, const struct attribution *attribution,
                                  const char *how);

/** Audit a rule set once it has not changed for one tick. By then, the command that made the change
 * has signed it. */
void daemon_audit_poll_segment(struct daemon *daemon);
