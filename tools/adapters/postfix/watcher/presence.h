/* SPDX-License-Identifier: MIT */
#pragma once
/** Whether Postfix loads the shim. */
/** Note that the running Postfix has the shim. */
void presence_note_shim_is_loaded(void);

/** Set or clear the warning that it lacks the shim, or will after a restart. */
void presence_warn_if_shim_is_missing(void);

/** Return the warning for a main.cf without the shim. */
const char *presence_missing_shim_warning(void);
