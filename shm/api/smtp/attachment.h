/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The one handle that all SMTP clients of a process with the same configuration share, and that is
 * opened again when its segment is removed or replaced. Thread-safe.
 *
 * A new segment can be created only when the old one has no owners, or it would double the limits.
 * So no process may stay an owner of an obsolete segment for longer than its connections last:
 *
 *  1. A process becomes an owner with its first connection. A parent that only forks never does.
 *  2. A client *pins* the handle from its request for a slot until its connection has closed.
 *  3. An obsolete handle is *retired*: it gets no new pins, and is closed with the last one.
 *  4. A thread checks the segment each second, because an idle process makes no calls.
 */
#include "shm/api/handle.h"

enum {
    ATTACHMENT_REASON_BYTES = 1024,
    ATTACHMENT_REOPEN_MS = 250, /**< between tries to open a segment */
};

struct attachment;

/** Find or create one. It lasts as long as the process.
 * @param config  "": this host's
 * @return NULL: no memory */
struct attachment *attachment_get(const char *config);

/** Return a number that changes in the child of a fork(), which inherits no pins. */
unsigned attachment_fork_count(void);

/** Get the handle, and keep it open. Lock-free while its segment is current.
 * @param out  NULL, and no pin, after an error or if this host has no limits
 * @return SLOTSHARE_OK; or why mail must wait, which `reason` then describes */
int attachment_pin(struct attachment *self, slotshare **out, char reason[ATTACHMENT_REASON_BYTES]);
void attachment_unpin(struct attachment *self);

/** Return whether what attachment_pin() has given, a handle or none, is still right. */
bool attachment_is_current(struct attachment *self, const slotshare *pinned);

/** Retire the pinned handle, because a call has found its segment unusable. */
void attachment_retire(struct attachment *self);

/** Return the queue of the pinned handle. NULL: see errno */
slotshare_queue *attachment_queue(struct attachment *self);
