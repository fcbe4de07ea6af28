/* SPDX-License-Identifier: MIT */
#pragma once
/** Count the records of a checkpoint in the segment. Only checkpoint_load.c uses this. */
#include "bridge/daemon/internal.h"

/** A correct clock differs by less than this from that of the last boot. */
enum { CLOCK_SLACK_S = 60 };

bool checkpoint_is_this_segment(const struct daemon *daemon, uint64_t segment_id);
/** Return how many seconds ago a single host wrote a record, if checkpoint_age_is_usable(). */
uint64_t checkpoint_record_age_s(const struct daemon *daemon, const struct state_record *record);
/** @return false: this segment has written the record, or the clock is wrong */
bool checkpoint_age_is_usable(uint64_t age);
/** Restore the usage and the assumptions of all records. Overwrites the newlines of their text. */
void checkpoint_restore_records(struct daemon *daemon, const struct state_records *file,
                                bool nothing_was_sent);
