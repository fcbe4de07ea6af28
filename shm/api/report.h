/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Lower a counter because receivers reply that too many connections are open, or that connections
 * or messages come too fast.
 *
 * slotshare_report() stores such replies in the segment. One reply proves nothing, so a counter is
 * lowered only after REFUSED of its connections got one within WITHIN_MS, or fewer if only FEW are
 * open. Connections that were opened under the former limit say nothing about the new one, so
 * replies are ignored for a pause. After QUICK times in a row, each pause is twice as long as the
 * one before. A limit that an operator has overridden is not changed.
 *
 * The process that stores the deciding reply lowers the counter (throttle.h). In a cluster, bridges
 * also send their reports to the coordinator, so the refused connections of all nodes add up there.
 */
#include "conf/backoff/policy.h"
#include "shm/table/throttle.h"

/** Store a throttle as throttle_store() does, apply it to takes, and wake the bridge. */
bool back_off_apply(const struct segment *segment, uint32_t index,
                    const struct conf_override *throttle, bool received);

/**
 * Correct the throttle of a reply. End it if the limits no longer let replies lower its counter.
 * Raise it if it is new, and the other nodes had more connections open than this one knew.
 * @return whether it has changed
 */
bool back_off_review(const struct segment *segment, const struct throttle_entry *found);

/** Visit the reports of workers after number *seen, and advance *seen. */
typedef void (*back_off_visitor)(const struct back_off_report *report, void *arg);
void back_off_each_report(const struct segment *segment, uint64_t *seen, back_off_visitor visit,
                          void *arg);

/** Add a report that a bridge has read or received, and lower its counter if there are enough.
 * @param index  of its counter
 * @param node   that got the reply */
void back_off_add_report(const struct segment *segment, uint32_t index, const char *node,
                         const struct back_off_report *report);
