/* SPDX-License-Identifier: MIT */
#pragma once
/** Print what `slotshare override set` or `clear` has done, or hints after a refusal. */
#include "tools/slotshare/override/override_settings.h"

/** Print the effects of 'set', or hints after a refusal. `status` is the exit status of the change.
 */
void override_print_effects_of_set(const struct settings *settings,
                                   const struct conf_override *override, enum target_kind target,
                                   const int64_t *limit, int status);

/** Print what is left after 'clear'. `status` is the exit status of the change. */
void override_print_effects_of_clear(const struct settings *settings,
                                     const struct conf_override *override, int status);

/** The same after 'clear --sender': what still sets the limits of that sender. */
void override_print_rest_of_sender(const struct settings *settings, const struct typed_name *typed,
                                   int status);

/** Refuse an override of open connections, with a message, if its section has only rates, and the
 * operator may mean one of those. @return true: it is refused */
bool override_refuse_if_only_rate(const struct settings *settings,
                                  const struct conf_override *override);
