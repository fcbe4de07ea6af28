/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Keep a paused sender's mail from growing old. Postfix would return it at the end of its lifetime,
 * with its text, to an envelope sender that is probably forged.
 *
 * The queue manager counts the lifetime and the back-off from the attribute CREATE_TIME of the
 * queue file. Moving that forward has the effect of `postsuper -r`, but the file stays where it is.
 * The queue manager reads the attribute before each attempt, so a change applies from the next one
 * on. `slotshare postfix check` tests that the attribute exists.
 */
#include <stdint.h>

/** Let the message's lifetime begin at this time, if that is later, and postpone its warning of
 * delay by as much. Only digits are replaced, by equally many. A file of another form is left
 * alone.
 * @param began_at  in seconds since 1970 */
void lifetime_renew(int queue_file, int64_t began_at);
