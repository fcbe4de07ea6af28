/* SPDX-License-Identifier: MIT */
#pragma once
/** For `status` and `explain`: ask the adapters what is wrong with their mail servers. As root,
 * they can name causes and remedies where shm/monitor/health/host.h only sees that a part is
 * missing. */
#include "shm/monitor/health/list.h"

/** Add the problems of each mail server that uses the list's directory of segments.
 * @param lacks_segment  there is no segment, which makes each problem critical */
void adapter_problems_add(bool lacks_segment, struct problem_list *out);
