/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Resume a delivery that a limit has stopped on its way to the next MX host.
 *
 * If a host does not take the mail, Postfix goes on to the next address, and that attempt needs the
 * limits again. Each retry begins at the first address, so it could use them up there for ever.
 * Waiting in smtp(8) would keep a process from other mail for a whole window. So the delivery is
 * deferred like any other, and the watcher's retry passes over the addresses that it has had.
 *
 * Postfix's own retries and an operator's flush begin at the first address, as does the watcher's
 * retry if it has lost this record. That costs only an attempt.
 */
#include <stdbool.h>
#include <stdint.h>

#include "tools/adapters/postfix/watcher/base/connection.h"

enum { VISITS_MAX = 8 }; /* Postfix's default for smtp_mx_address_limit is 5 */
enum { VISIT_REPLY_BYTES = 120 };

/** The addresses that a delivery has tried, and that have taken none of its mail. */
struct visits {
    uint64_t path[VISITS_MAX]; /**< hashes of struct path */
    unsigned count;
    unsigned inherited; /**< how many of them are from before a deferral; these come first */
    unsigned sessions;  /**< those with a transaction, which smtp_mx_session_limit counts */
    /** The 4xx with which a complete session has deferred the mail; "": there was none. */
    char reply[VISIT_REPLY_BYTES];
};

struct job;

/** Continue where a limit has stopped the job's message, if it has. */
void resume_begin(struct job *job);

/** Does the job continue a delivery? Then an equal MX host can be one that it passes over. */
bool resume_is_active(const struct job *job);

/** Note that the job has left this connection, or has failed to open it. */
void resume_note_visit(struct job *job, const struct connection *connection);

/** Would Postfix have gone on to another address after the job's sessions? */
bool resume_has_session_left(const struct job *job);

/** Would Postfix have left out this address, if no limit had stopped the delivery?
 * @param domain  the next hop that has it, which can be a fallback relay */
bool resume_passes_over(const struct job *job, const char *domain, const struct path *path);

/** Return the reason for an address that the job passes over, as protocol.h describes it. */
const char *resume_reason(const struct job *job);

/** Keep the job's visits for the watcher's retry.
 * @param stopped_at  the address at which a limit has stopped it; NULL: it has left the last one */
void resume_save(const struct job *job, const struct path *stopped_at);

/** The delivery is complete, so the next one begins at the first address. */
void resume_forget(const struct job *job);
