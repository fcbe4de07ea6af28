/* SPDX-License-Identifier: MIT */
#pragma once
/** The order in which deliveries may connect. */
#include <stdbool.h>

/** Answer all requests that can be answered. @return true: some remain */
bool scheduler_run(void);
