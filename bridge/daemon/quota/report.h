/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Report to the coordinator each quota of which this node counts more than its base share (rule
 * 55). That can happen without a grant, and so without its knowledge: when a commit lowers the
 * quota or the base share, and when this node inherits or assumes usage.
 */
#include "bridge/daemon/driver/quota_list.h"

struct quota_report {
    uint64_t epoch;         /**< the epoch under which the last pass began */
    uint64_t again;         /**< time of the next pass, if the last one omitted quotas; 0: none */
    bool reads;             /**< a pass has quotas left: call quota_report_tick() */
    uint32_t next;          /**< the first quota that is left */
    struct quota_list list; /**< what the present pass has listed so far */
    enum core_omits omits;  /**< what the last whole pass has left out */
};

/** Make a whole pass for a new core, before its first event. */
void quota_report_start(struct daemon *daemon);
/** Continue a pass, or begin one after a commit. */
void quota_report_tick(struct daemon *daemon);
