/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Back off when receivers reply that there are too many connections, or that mail comes too fast.
 * Unless back_off sets a penalty, "too fast" is left to pacing.h.
 *
 * slotshare_report() stores such replies in a ring in the segment. One reply proves nothing, so a
 * counter is throttled only after REFUSALS_NEEDED of its connections got one within
 * REFUSAL_LIFETIME_MS, or fewer if only few are open. From then on, a throttle that learns
 * (policy.h) takes each reply. After a penalty, connections that were opened under the previous
 * limit say nothing about the new one, so replies are ignored for a hold-down time. After
 * QUICK_PENALTIES in a row, that time doubles with each further one. A limit that an operator has
 * overridden is left alone.
 *
 * The process that stores the deciding reply throttles the counter (throttle.h). In a cluster,
 * bridges also forward their reports to the coordinator, where the refusals of all nodes add up.
 */
#include "conf/backoff/policy.h"
#include "shm/table/throttle.h"

/** Store a throttle as throttle_store() does, enforce it, and wake the bridge. */
bool back_off_apply(const struct segment *segment, uint32_t index,
                    const struct conf_override *throttle, bool received);

/**
 * Correct a throttle that a reply has caused. End it if the configuration no longer lets replies
 * throttle its counter. If it is adaptive, update its number of open connections. Raise a new
 * penalty if the other nodes had more connections open than this one knew.
 * @return whether it has changed
 */
bool back_off_correct_throttle(const struct segment *segment, const struct throttle_entry *found);

/** Return how many replies in the ring can still lead to a throttle. New replies replace the others
 * first. */
uint32_t back_off_count_unexpired_replies(const struct segment *segment);

/** Visit the reports of workers after number *seen, and advance *seen. */
typedef void (*back_off_visitor)(const struct back_off_report *report, void *arg);
void back_off_visit_new_replies(const struct segment *segment, uint64_t *seen,
                                back_off_visitor visit, void *arg);

/** Add a report that a bridge has read or received, and throttle its counter if there are enough.
 * @param index  of its counter
 * @param node   that got the reply */
void back_off_add_reported_reply(const struct segment *segment, uint32_t index, const char *node,
                                 const struct back_off_report *report);
