/* SPDX-License-Identifier: MIT */
#pragma once
/** What write.c provides for file_edits.c. */
#include "bridge/daemon/audit/write.h"

/** Add the user and reason of a change to an entry. @param note  NULL: no user is known */
void daemon_audit_set_author(json_t *entry, const struct conf_note *note);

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
