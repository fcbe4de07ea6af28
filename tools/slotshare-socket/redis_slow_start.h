/* SPDX-License-Identifier: MIT */
#pragma once
/** KumoMTA puts off the message of a refused connection, by default for 20 minutes, and connects
 * again at once. A lowered limit can still be too high for minutes. Meanwhile, the slots that the
 * receiver does not accept would use up the whole queue within seconds. So after each refusal, a
 * queue gets one connection less. It gets one more after 1 s, three after 2 s, and so on. */
#include "tools/slotshare-socket/redis_names.h"

/** @return NULL: it is not known, or cannot be added */
struct limited *find_queue(struct service *service, const char *binding, const char *site,
                           bool add);

void reduce_queue_connections(struct limited *queue);

/** Must a further lease of this name wait? */
bool queue_is_in_slow_start(struct service *service, const char *text,
                            const struct lease_name *name);
