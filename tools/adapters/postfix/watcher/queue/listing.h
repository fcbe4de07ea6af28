/* SPDX-License-Identifier: MIT */
#pragma once
/** Decide when Postfix's queue is listed, and pass each listing to those who need it. Listings slow
 * Postfix down, so a larger queue gets fewer, and one that stays empty gets almost none. */
#include "tools/adapters/postfix/watcher/queue/queue.h"

void listing_start_if_due(void);

/** Return the pressure that the last listing has shown. */
enum pressure listing_pressure(void);
