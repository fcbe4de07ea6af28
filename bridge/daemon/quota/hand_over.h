/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The hand-over of quotas, rule 54 of protocol.md. A member that is drained or removed knows
 * exactly what it has sent, so nobody has to set its part aside for a window. When it has promised
 * the configuration without it, it closes its counters and sends their usage to its heir, in
 * pieces, each after the answer to the one before. The heir adds the usage to its own counters, and
 * stores it. Only then does the member report that it is ready, so the commit comes after the
 * hand-over. After the commit, it forgets that usage.
 *
 * What it assumes for every counter, because it has crashed, goes to the heir as well.
 *
 * A dead member hands nothing over, so the coordinator inherits what that member has borrowed,
 * according to its accounts (rule 62).
 *
 * Every failure is safe: usage counts twice, or the part stays quarantined for a window.
 */
#include <stdbool.h>
#include <stdint.h>

#include "conf/conf.h"

struct hand_over {
    /** The hand-over that this node sends. */
    struct {
        uint64_t epoch;  /**< the epoch that this node has promised; 0: no hand-over is under way */
        uint64_t heir;   /**< the hash of the heir's name */
        uint64_t id;     /**< distinguishes this attempt from others in the same epoch */
        uint64_t offset; /**< the bytes of all pieces before `piece` */
        char *piece;     /**< the piece that the heir has not answered; NULL: none */
        /** The first counter of the next piece; NO_MORE_QUOTAS: `piece` is the last one. */
        uint32_t cursor;
        uint64_t send_next;  /**< when to send `piece` again */
        uint64_t give_up_at; /**< when to stop waiting for an answer */
        bool done, failed;
    } out;
    struct inheritance {
        uint64_t from;   /**< the hash of the sender's name */
        uint64_t id;     /**< as the sender's `out.id` */
        uint64_t offset; /**< the bytes of all pieces that were counted */
        bool refused;    /**< some usage could not be counted, so this attempt cannot succeed */
        /** The crashes that the heir assumes for counters without a line. */
        struct control_assumed crashes;
        /** The next counter of this node to which the usage assumed for `crashes` is added. */
        uint32_t crash_cursor;
    } in[CONF_MEMBERS_MAX]; /**< hand-overs that this node receives, by member.place */
    bool forgets;           /**< counters are left to forget: call hand_over_tick() */
    uint32_t forget_cursor; /**< the next counter to forget */
    /** CORE_INHERIT_FROM_DEAD makes it due, and hand_over_tick() does the rest. */
    enum { FROM_DEAD_NOTHING, FROM_DEAD_DUE, FROM_DEAD_STORING } from_dead;
    uint64_t from_dead_age_ms; /**< the age with which the usage of dead members is added */
    uint64_t notes_next;       /**< when to store the notes again (driver/notes.h) */
};

struct daemon;
struct member;
struct wire_hand_over;

/** Report to a new core whose usage this node has inherited for the next commit. */
void hand_over_restore_into_core(struct daemon *daemon);
/** Do the periodic work of a hand-over: send, inherit or forget usage. Call it before checking
 * whether the pending configuration fits. */
void hand_over_tick(struct daemon *daemon);
/** The bridge ends: forget the rest of what was handed over, and store the notes. */
void hand_over_finish_at_exit(struct daemon *daemon);
/** Handle a piece from a member that leaves, or an answer from the heir. */
void hand_over_receive(struct daemon *daemon, const struct member *from,
                       const struct wire_hand_over *message);
