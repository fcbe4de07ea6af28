/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Keep a paused sender's mail from growing old. Postfix would return it at the end of its lifetime,
 * with its text, to an envelope sender that is probably forged.
 *
 * The queue manager counts the lifetime and the back-off from the attribute CREATE_TIME of the
 * queue file. Moving that forward has the effect of `postsuper -r`, but the file stays where it is.
 * The queue manager reads the attribute before each attempt, so a change applies from the next one
 * on. `slotshare postfix check` tests that the attribute can be changed.
 */
#include <stdint.h>

/** Give the message this age, if it is older, and postpone its warning of delay by as much. Only
 * digits are replaced, by equally many. A file of another form is left alone.
 * @param queue_file  must be open for writing */
void lifetime_renew(int queue_file, int32_t age_s);
