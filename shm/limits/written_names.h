/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The counters of a renamed quota keep their *stored* names in the segment and in the bridge's
 * tables (conf/base/renamed.h). Callers of the library and operators know only the *written* ones.
 * So translate a name once, where it comes in or goes out. Any other name stays as it is.
 */
#include "conf/ruleset/ruleset.h"
#include "shm/segment/segment.h"

/** By the active rule set, or else by the pending one. A longer name than a counter's becomes "".
 * @param segment  NULL: there is none yet */
struct counter_text counter_as_written(const struct segment *segment, const char *stored);
struct counter_text counter_as_stored(const struct segment *segment, const char *written);

/** Give a throttle the written name of its counter, and the section of that. */
void throttle_as_written(const struct segment *segment, struct conf_override *throttle);
