/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Decide whether a limit lets new mail flow from this host, and why not. `explain`, `status`,
 * `sender` and the status page all ask here, so that they cannot disagree.
 *
 * The library says only whether a slot is free at this instant, by this host's share. But an idle
 * host often has no share, and gets one as soon as it asks. Whether it does depends on facts that
 * only the bridge has, and the caller passes as much of this *evidence* as it could get. Missing
 * evidence never leads to LIMIT_HAS_ROOM.
 */
#include <jansson.h>
#include <stdbool.h>

#include <slotshare/slotshare.h>

/** What a limit does to new mail, the tightest last. The status page gets these numbers. */
enum limit_state {
    LIMIT_HAS_ROOM,  /**< it admits now, or as soon as this host has asked the bridge */
    LIMIT_UNKNOWN,   /**< it refuses now, and the evidence does not show whether that lasts */
    LIMIT_HELD_HERE, /**< a part is unused, but this host cannot have it */
    LIMIT_FULL,      /**< the cluster uses all of it */
    LIMIT_CLOSED,    /**< by its hours */
    LIMIT_STOPPED    /**< it is 0 */
};

/** Whether the usage of a rate limit has all that the cluster has sent. */
enum usage_coverage {
    USAGE_PARTIAL, /**< more can have been sent */
    USAGE_BOUNDED, /**< a silent member can have sent more, but at most what is set aside for it */
    USAGE_COMPLETE
};

/** The values of the field "coverage" of a breakdown. */
static inline const char *usage_coverage_name(enum usage_coverage coverage) {
    static const char *const names[] = {
        [USAGE_PARTIAL] = "partial", [USAGE_BOUNDED] = "bounded", [USAGE_COMPLETE] = "complete"};
    return names[coverage];
}

struct limit_evidence {
    unsigned recipients;     /**< as passed to slotshare_explain_for(); otherwise 1 */
    bool bridge_answers;     /**< it runs, and no request to it has timed out */
    const json_t *status;    /**< has "cluster" and "trouble", as the status file; can be NULL */
    const json_t *breakdown; /**< of this limit (bridge/daemon/admin/quota_view.h); can be NULL */
    bool mail_waits;         /**< mail is known to wait for this limit, on any host */
};

struct limit_verdict {
    enum limit_state state;
    enum slotshare_refusal refusal; /**< why it has no slot at this instant */
    enum usage_coverage coverage;   /**< of its `cluster_in_use`, if it is a rate limit */
};

/** Judge why->counter[index], and replace its `cluster_in_use` by the sum of a breakdown. */
struct limit_verdict limit_judge(slotshare *handle, struct slotshare_explanation *why,
                                 uint32_t index, const struct limit_evidence *evidence);

/** Return whether mail certainly waits for a limit in this state. */
static inline bool limit_state_holds_mail(enum limit_state state) {
    return state >= LIMIT_HELD_HERE;
}
