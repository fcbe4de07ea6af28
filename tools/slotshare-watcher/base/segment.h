/* SPDX-License-Identifier: MIT */
#pragma once
/** The watcher's one segment. */
#include <stdbool.h>

#include "shm/monitor/mail/limits.h"
#include "tools/lib/service/supervisor.h"

/** It is never closed. When it retires, this watcher finishes its connections and exits. */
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

/** Note the result of a call of the library. @return result */
int segment_note_result(int result);

/** As segment_note_result(), for a call that counts a message with so many recipients. */
int segment_note_message_result(int result, unsigned recipients);

/** May a snapshot refuse this message only because the library has claimed capacity for a large one
 * of this watcher (rate_claim.h)? The watcher's own calls pass that claim, and would count it. */
bool segment_may_refuse_for_our_claim(const struct bound *bound, unsigned recipients);
