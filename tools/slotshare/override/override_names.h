/* SPDX-License-Identifier: MIT */
#pragma once
/** Resolve the names on the command line of `slotshare override` to its target. */
#include "tools/slotshare/override/override_settings.h"

/** Complete settings->section from NAME, --address and the --sender of 'set'.
 * @return the exit status */
int override_resolve_names(const struct command *self, struct settings *settings, bool set,
                           bool clear, char **operands, int operand_count);

/** Validate the names, set the section of the override from them, and return the exit status. */
int override_resolve_target(const struct command *self, const struct settings *settings,
                            struct conf_override *override);

/** Return the names by which 'clear' ends an override. They point into it, and into `parts`. */
struct slotshare_section override_names_to_clear(const struct conf_override *override,
                                                 struct name_parts *parts);
