/* SPDX-License-Identifier: MIT */
#pragma once
/** Explain a pace as one more rate limit, so that callers wait for it as for any other. */
#include "shm/api/pacing.h"

/** Append a pace to an explanation, if it delays mail and there is room. It is decisive if all
 * limits admit and it does not, or if it is a pause and no limit is closed.
 * @param hold  without a stream: the pace with the longest pause of its streams
 * @return whether it was appended */
bool explain_add_pace(const struct segment *segment, struct pace_hold hold,
                      struct slotshare_explanation *out);

/** @return as slotshare_explain_detail() */
int explain_get_pace_details(const struct segment *segment, struct pace_row *row,
                             struct slotshare_detail *out);
