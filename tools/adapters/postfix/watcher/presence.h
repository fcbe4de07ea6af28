/* SPDX-License-Identifier: MIT */
#pragma once
/** Warn if Postfix does not load the shim, slotshare's library in its daemons. */

/** Note that the running Postfix has the shim. */
void presence_note_shim_is_loaded(void);

/** Set or clear the warning that Postfix lacks the shim, or will after a restart. */
void presence_warn_if_shim_is_missing(void);

/** Return the warning for a main.cf without the shim. The next call overwrites the text. */
const char *presence_missing_shim_warning(void);
