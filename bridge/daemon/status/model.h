/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The status model: what the bridge knows about its members, its overrides and its problems, as
 * typed data. Each fact is worked out once, here, so that no two outputs can disagree about whether
 * a member is down. The outputs are views, which only format it:
 *
 *   segment -> sampler thread -+                 +-> admin socket, /nodes.json   admin/..._view.c
 *   protocol core -------------+-> struct status +-> status file                 publish.c
 *   peers' health reports -----+                 +-> history                     sampler.c
 *
 * The status page, its metrics and shmstat show the status file beside the counters of the segment.
 *
 * The model belongs to the main loop. `problems` is updated twice a second by status_publish(). The
 * other fields point into the daemon's tables, so they are valid only from status_refresh() until
 * the main loop handles its next event.
 */
#include "bridge/core/core.h"
#include "bridge/daemon/base/usage_table.h"
#include "conf/conf.h"
#include "shm/control/control.h"
#include "shm/monitor/health/list.h"

struct daemon;
struct member;

/** Whether this node itself receives messages from a member. */
enum member_contact { CONTACT_SELF, CONTACT_CONNECTED, CONTACT_SILENT, CONTACT_NEVER };

/** The state of a member according to the health reports of all nodes. */
enum member_condition {
    CONDITION_UNKNOWN, /**< it is only in the pending configuration, or this node is new */
    CONDITION_WORKS,
    CONDITION_NO_SESSION,
    CONDITION_DRAINED,
    CONDITION_DOWN, /**< no node that has reported receives from it */
};

/** For how long one node has received nothing from another one. */
struct silence {
    bool lasts; /**< false: it receives messages, and all other fields are 0 */
    bool never; /**< it has received nothing since its own start */
    int64_t ms;
    int64_t since;   /**< when the silence began, in seconds since 1970 */
    const char *url; /**< where it tries to reach the other node */
};

struct member_status {
    struct member *member;
    bool witness;
    const char *role; /**< "witness", "coordinator" or "" */

    /* what this node has received from it */
    struct core_member_state protocol;
    enum member_contact contact;
    bool session;
    bool usage_known;
    struct member_usage usage; /**< the sum of all its counters */

    /* what all nodes report, so that this is the same on each of them */
    enum member_condition condition;
    struct silence silence;     /**< the best known one, if it is down */
    int64_t connections, wants; /**< its open connections, and its demand; -1: it is down */
};

/** An override of a section, or a throttle of one counter, that has not ended. */
struct override_status {
    const struct conf_override *override;
    bool throttle;
    const char *author;         /**< the node that set it */
    const char *without_effect; /**< why it does not apply; NULL: it does */
};

struct status {
    struct member_status member[CORE_MEMBERS_MAX]; /**< the members of both configurations */
    size_t members;
    /** The members whose condition is known, sorted by name, so in the same order on all nodes. */
    const struct member_status *listed[CORE_MEMBERS_MAX];
    size_t listed_count;
    bool majority; /**< most of the listed members are not down */

    struct override_status override[CONF_OVERRIDES_CAPACITY + THROTTLES_MAX];
    size_t overrides;
    struct conf_override throttle[THROTTLES_MAX]; /**< copies from the segment, for `override` */

    bool raises;          /**< higher limits of the pending configuration apply already */
    char waits_for[1024]; /**< the members that delay its commit, with reasons; "": none */

    struct problem_list local;    /**< the problems of this node */
    struct problem_list problems; /**< the problems of the whole cluster */

    json_t *mail;          /**< the table of mail of the listed members; NULL: there are none */
    uint64_t mail_digest;  /**< of the members and reports from which `mail` was made */
    char *own_mail;        /**< this node's reports of mail, as they are sent; NULL: none */
    uint32_t sent_mail_id; /**< the "mail_id" of those that were sent last */
};

/** Bring daemon->status up to date, except for its problems. This changes nothing else. */
void status_refresh(struct daemon *daemon);

/** Update only the conditions of the members, after a health report has changed. */
void status_classify_members(struct daemon *daemon);

/** Return whether this node has received nothing from a member for a while, or never. */
static inline bool status_is_silent(const struct member_status *member) {
    return member->contact == CONTACT_SILENT || member->contact == CONTACT_NEVER;
}

/** Loop over the members of a struct status. Declares `each`. */
/* NOLINTBEGIN(bugprone-macro-parentheses): a declaration */
#define status_each_member(status, each)                                                           \
    for (const struct member_status *each = (status)->member;                                      \
         (each) < (status)->member + (status)->members; (each)++)
/* NOLINTEND(bugprone-macro-parentheses) */
