/* SPDX-License-Identifier: MIT */
#pragma once
/** slotshare override: set or end the raise of one sender's counter (conf/overrides/raise.c). */
#include "tools/slotshare/override/override_settings.h"

/** Return whether this override of --sender is above the limit that other senders have. */
bool raise_is_asked_for(const struct settings *settings, const struct conf_override *override);

/** Return whether the counter of --sender has a raise, committed or not. */
bool raise_exists(const struct settings *settings);

/** Set the raise of the counter of --sender, or end it if `override` is to be cleared.
 * @return the exit status, after a message */
int raise_change(const struct settings *settings, const struct conf_override *override);

/** Say what a raise that is in force allows. */
void raise_print_effect(const struct settings *settings, const struct conf_override *override);
