/* SPDX-License-Identifier: MIT */
#pragma once
/** The *segment*: the shared memory with this host's counters. The watcher uses only one. */
#include <stdbool.h>

#include "tools/adapters/lib/service/supervisor.h"

/** Its handle is NULL until it could be opened. When it is removed or replaced, this watcher
 * finishes its connections and exits. */
extern struct supervisor segment;

const char *segment_directory(void);

/** Open the segment if it is not open, and look at its health. */
void segment_open_or_check_health(void);

/** Does this host have no limits, so that mail leaves without slots? */
bool segment_is_absent(void);

/** Does a limit, `first` or a pace depend on the sender? */
bool segment_limits_depend_on_sender(void);

/** The same without paces. */
bool segment_config_depends_on_sender(void);

/** Does a pause name this sender? One of a receiver or of all mail does not. */
bool segment_sender_is_paused(const char *sender);

/** Pass the result of each call of the library through this, which notices when the segment has
 * become obsolete. @return result */
int segment_note_result(int result);
