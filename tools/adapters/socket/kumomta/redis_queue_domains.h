/* SPDX-License-Identifier: MIT */
#pragma once
/** The domains for which the connections of a ready queue take slots. */
#include "tools/adapters/socket/kumomta/redis_queue_state.h"

/** Unlink and free the counted domain that `link` points to. */
void stop_counting_domain(struct site_domain **link);

/** If limits have changed, let all domains be examined again. If those of the site's hosts have,
 * make the slots stale. */
void notice_new_limits(struct service *service, struct ready_queue *queue,
                       const struct lease_name *name);

/** Examine the domains that have had mail since the last call. */
void count_newly_limited_domains(struct service *service, struct ready_queue *queue,
                                 const struct lease_name *name);

/** Plan a flush if a closed domain blocks the mail of an open one. If the closed one is the queue's
 * own, the open one replaces it. */
void plan_flush_if_closed_domain_blocks(slotshare *handle, struct ready_queue *queue);

/** Drop the domains whose mail has left, and act on those that block others. The counted domains
 * must be up to date before the call, and are so after it. */
void review_domains(struct service *service, slotshare *handle, struct name_entry *site_entry,
                    struct ready_queue *queue, const struct lease_name *name);
