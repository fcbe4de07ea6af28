/* SPDX-License-Identifier: MIT */
#pragma once
/** Let callers that know nothing of each other share a queue: each is notified of its result. */
#include <stdbool.h>

#include <slotshare/slotshare.h>

/** Announce a result. The queue's thread calls it, and holds the queue's mutex meanwhile. */
typedef void queue_notify(void *cookie);

/** As slotshare_queue_add_for().
 * @param recipients  0: as slotshare_queue_add()
 * @param notify      NULL: make slotshare_queue_fd() readable instead */
int queue_add_request(slotshare_queue *queue, const struct slotshare_connection *connection,
                      uint32_t recipients, void *cookie, int timeout_ms, queue_notify *notify);

/** Fetch the result of the one request with this cookie, which queue_add_request() has added.
 * @return false: it still waits */
bool queue_take_result(slotshare_queue *queue, void *cookie, struct slotshare_ready *out);
