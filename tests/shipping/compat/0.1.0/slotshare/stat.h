/* SPDX-License-Identifier: MIT */
#ifndef SLOTSHARE_STAT_H
#define SLOTSHARE_STAT_H
/**
 * Read the state of a segment, for monitors. These functions never write to the segment, so a
 * read-only handle is enough. Workers continue meanwhile, so two values can be from different
 * moments, but each one is consistent. You can call all functions from any thread. None is
 * async-signal-safe. Later versions can add fields at the end of a structure.
 */
#include "slotshare.h"

#ifdef __cplusplus
extern "C" {
#endif

/** The segment as a whole. */
struct slotshare_segment_stat {
    char name[SLOTSHARE_NAME_MAX + 1];
    char path[512];       /**< of its file */
    uint32_t layout;      /**< layout version */
    uint64_t incarnation; /**< random; another one for each new segment */
    uint64_t rules;       /**< how often limits were loaded, from 1 */
    uint64_t age_ms;      /**< time since it was created */
    uint32_t counters_used;
    uint32_t counters_room; /**< size of the table now */
    uint32_t counters_max;  /**< its largest size; the table grows when necessary */
    uint32_t owners_used, owners_max;
    uint32_t slots_used;                  /**< connections that hold slots */
    uint32_t slots_max;                   /**< a connection has one slot for each of its limits */
    uint64_t reaps;                       /**< dead owners whose slots were reclaimed */
    uint64_t slots_reaped;                /**< slots reclaimed from them */
    int clustered;                        /**< nonzero: there is a [cluster] section */
    char node[SLOTSHARE_BINDING_MAX + 1]; /**< this host's member name */
    int bridge_alive;                     /**< nonzero: a bridge serves this segment */
    int session;                          /**< nonzero: a session is valid */
    int64_t session_left_ms;              /**< until the session ends; negative: since then */
    char coordinator[SLOTSHARE_BINDING_MAX + 1]; /**< empty: unknown */
    int drained; /**< nonzero: an operator drained this host, so it gets no new slots */
};

/** One counter. */
struct slotshare_counter_stat {
    char name[SLOTSHARE_COUNTER_MAX + 1];
    char source[256]; /**< file:line of its limit; of an override, its end; empty: no limit */
    enum slotshare_scope scope;
    int limit;   /**< of the cluster; SLOTSHARE_UNLIMITED: none */
    int share;   /**< slots that this host can hold now */
    int reserve; /**< slots that it can hold when it is cut off */
    int in_use;  /**< connections on this host that it counts */
    int earlier; /**< of these, connections that were open before this limit existed, and that have
                    slots of other counters */
    int peak;    /**< most slots held at once on this host */
    int waiting; /**< owners that wait for a slot */
    int cluster_in_use;      /**< slots held on all hosts, by the latest reports */
    int contended;           /**< nonzero: the coordinator moves its shares now */
    uint64_t takes;          /**< slots acquired; can miss a few */
    uint64_t refusals;       /**< connections refused; can miss a few */
    uint32_t index;          /**< in the table; see struct slotshare_slot_stat */
    int excess;              /**< slots in use above the share: see slotshare_excess() */
    int64_t excess_left_ms;  /**< until the first of them must be released; negative: since then; 0:
                                none is in excess, or no other host waits for it */
    int64_t longest_wait_ms; /**< how long the first of `waiting` has waited; -1: none waits */
    int observed;            /**< nonzero: the limit is only observed, and refuses nothing */
    int lowered;           /**< nonzero: receivers refused connections, so the limit is lower for a
                              time; `source` has the reply */
    uint64_t would_refuse; /**< slots acquired that an enforced limit would have refused; can miss a
                              few */
    unsigned seconds; /**< nonzero: a rate, and in_use is how many have begun within this time */
};

/** One owner: a process, or an additional thread of a process. */
struct slotshare_owner_stat {
    uint32_t index;  /**< of its record */
    uint32_t leader; /**< index of the first record of its process */
    int32_t pid;     /**< in the pid namespace where it attached, for displays */
    int alive;       /**< nonzero: the process is alive */
    int bridge;      /**< nonzero: the bridge */
    uint32_t held;   /**< connections of the whole process that have slots (leaders only) */
    uint64_t age_ms; /**< time since it attached */
    int waiting;     /**< nonzero: it waits for a slot of counter waiting_on */
    uint32_t waiting_on;
    char command[16];   /**< name of the process */
    int64_t waiting_ms; /**< how long it has waited; -1: it does not wait */
};

/** One slot in use. */
struct slotshare_slot_stat {
    uint32_t counter; /**< index of its counter */
    uint32_t owner;   /**< index of its owner, a leader */
    int32_t pid;
    uint64_t age_ms; /**< time since it was acquired, to about 0.1 s */
};

/** One member of the cluster. */
struct slotshare_member_stat {
    char name[SLOTSHARE_BINDING_MAX + 1];
    char url[256];
    int self;          /**< nonzero: this host */
    int coordinator;   /**< nonzero: it moves the shares */
    int connected;     /**< nonzero: this host, or its last message came within two seconds */
    int64_t silent_ms; /**< time since its last message; -1: none yet */
    int drained;       /**< nonzero: an operator drained it, so it gets no new slots */
};

/** Return nonzero to stop. */
typedef int (*slotshare_counter_visitor)(const struct slotshare_counter_stat *counter, void *arg);
typedef int (*slotshare_owner_visitor)(const struct slotshare_owner_stat *owner, void *arg);
typedef int (*slotshare_slot_visitor)(const struct slotshare_slot_stat *slot, void *arg);
typedef int (*slotshare_member_visitor)(const struct slotshare_member_stat *member, void *arg);

/**
 * Get the statistics of the whole segment.
 * @return SLOTSHARE_OK; SLOTSHARE_EINVAL; SLOTSHARE_EGONE: the file was removed or replaced, but
 *         *out is set; SLOTSHARE_EDAMAGED.
 */
SLOTSHARE_API int slotshare_stat_segment(slotshare *handle, struct slotshare_segment_stat *out);

/**
 * Visit every counter, owner, slot in use, or member. The visitor's argument is valid only during
 * the call.
 * @return SLOTSHARE_OK, also if the visitor stopped; SLOTSHARE_EINVAL; SLOTSHARE_EDAMAGED: invalid
 *         entries were omitted.
 */
SLOTSHARE_API int slotshare_stat_counters(slotshare *handle, slotshare_counter_visitor visit,
                                          void *arg);
SLOTSHARE_API int slotshare_stat_owners(slotshare *handle, slotshare_owner_visitor visit,
                                        void *arg);
SLOTSHARE_API int slotshare_stat_slots(slotshare *handle, slotshare_slot_visitor visit, void *arg);
SLOTSHARE_API int slotshare_stat_members(slotshare *handle, slotshare_member_visitor visit,
                                         void *arg);

#ifdef __cplusplus
}
#endif
#endif
