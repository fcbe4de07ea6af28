/* SPDX-License-Identifier: MIT */
#pragma once
/** Private to the two conversions of a segment, between a single host and a member. */
#include "shm/api/handle.h"

/** On a single host any process may change the limits, so exclude them as reload.c does.
 * @return SLOTSHARE_OK; otherwise the time is over, and error says so */
int convert_lock_limits(slotshare *handle, const struct error_text *error);
