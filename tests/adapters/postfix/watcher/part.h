/* SPDX-License-Identifier: MIT */
#pragma once
/** Days on which a provider replies "too fast" to a part of the mail. No pace may delay a stream
 * that was never refused. */
#include "tests/adapters/postfix/watcher/day.h"

enum { PART_FIRST_SEED = 1000001 };

/** Replace the limits and the mail of the plan. */
void part_choose(unsigned seed);

/** Let the receiver decide on an attempt. */
bool part_refuses(const struct message *message);

/** Are its refusals permanent? */
bool part_bounces(void);

void part_check_bystanders(void);
