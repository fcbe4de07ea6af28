/* SPDX-License-Identifier: MIT */
#ifndef SLOTSHARE_STAT_H
#define SLOTSHARE_STAT_H
/**
 * Read the state of a segment, for monitors. These functions never write to the segment, so a
 * read-only handle is enough. Workers continue meanwhile, so two values can be from different
 * moments, but each one is consistent. You can call all functions from any thread. None is
 * async-signal-safe.
 *
 * Later versions can add fields at the end of a structure that a visitor receives. The caller
 * allocates struct slotshare_segment_stat, so that one never changes.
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
                              time, and `source` has the reply; or a pace delays some mail */
    uint64_t would_refuse; /**< slots acquired that an enforced limit would have refused; can miss a
                              few */
    unsigned seconds; /**< nonzero: the window of a rate limit, and in_use is the number of events
                         in it */
};

/** One owner: a process, or an additional thread of a process. */
struct slotshare_owner_stat {
    uint32_t index;  /**< of its record */
    uint32_t leader; /**< index of the first record of its process */
    int32_t pid;     /**< in the pid namespace where it attached, for monitoring */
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

/** A receiver that refuses all mail of a sender of this host, whatever the limits are. */
struct slotshare_blocked_stat {
    char receiver[256]; /**< its MX host, or the domain if that is unknown. "*.mx.example.net" are
                           all hosts of this name */
    char reply[128];    /**< beginning of its last such reply */
    uint64_t age_ms;    /**< time since the first such reply */
    uint64_t last_ms;   /**< time since the last one, at most a day */
    uint64_t replies;
};

/** A receiver whose replies have slowed or paused its mail: see slotshare_report(). */
struct slotshare_pace_stat {
    char name[SLOTSHARE_COUNTER_MAX + 1];    /**< as in an explanation, e.g. "limit:google,pace" */
    char counter[SLOTSHARE_COUNTER_MAX + 1]; /**< whose back_off applies */
    char host[256];                          /**< that has refused first; empty: unknown */
    char reply[128];                         /**< beginning of the last refusal */
    unsigned per_minute;  /**< about how many messages this host may send, outside of a pause */
    int64_t paused_until; /**< in seconds since 1970; 0: there is no pause, or only seconds of it */
    /* Since 0.6.0: */
    unsigned streams; /**< that it holds on this host. `paused_until` is the latest of theirs */
    char binding[SLOTSHARE_BINDING_MAX + 1]; /**< of the last refused stream, with its sender */
    char domain[SLOTSHARE_DOMAIN_MAX + 1];   /**< of that stream, or its relay; empty: unknown */
    /* Since 0.7.0: */
    int has_let_go; /**< the receiver still refuses, but slowing has not helped, so no mail waits */
};

/** Return nonzero to stop. */
typedef int (*slotshare_counter_visitor)(const struct slotshare_counter_stat *counter, void *arg);
typedef int (*slotshare_detail_visitor)(const struct slotshare_counter_stat *counter,
                                        const struct slotshare_detail *detail, void *arg);
typedef int (*slotshare_owner_visitor)(const struct slotshare_owner_stat *owner, void *arg);
typedef int (*slotshare_slot_visitor)(const struct slotshare_slot_stat *slot, void *arg);
typedef int (*slotshare_member_visitor)(const struct slotshare_member_stat *member, void *arg);
typedef int (*slotshare_blocked_visitor)(const struct slotshare_blocked_stat *blocked, void *arg);
typedef int (*slotshare_pace_visitor)(const struct slotshare_pace_stat *pace, void *arg);

/**
 * Get the statistics of the whole segment.
 * @return SLOTSHARE_OK; SLOTSHARE_EINVAL; SLOTSHARE_EGONE: the file was removed or replaced, but
 *         *out is set.
 */
SLOTSHARE_API int slotshare_stat_segment(slotshare *handle, struct slotshare_segment_stat *out);

/**
 * Get the path of the configuration file whose limits are in force, "" without one. Further files
 * are in the directory PATH.d.
 * @param size  of `path`; what does not fit is cut
 * @return SLOTSHARE_OK; SLOTSHARE_EINVAL: an argument is NULL or 0.
 */
SLOTSHARE_API int slotshare_file(slotshare *handle, char *path, size_t size);

/**
 * Visit every counter, owner, slot in use, or member. The visitor's argument is valid only during
 * the call.
 * @return SLOTSHARE_OK, also if the visitor stopped; SLOTSHARE_EINVAL; SLOTSHARE_EDAMAGED: invalid
 *         entries were omitted; SLOTSHARE_ESYSTEM: no memory.
 */
SLOTSHARE_API int slotshare_stat_counters(slotshare *handle, slotshare_counter_visitor visit,
                                          void *arg);
SLOTSHARE_API int slotshare_stat_owners(slotshare *handle, slotshare_owner_visitor visit,
                                        void *arg);
SLOTSHARE_API int slotshare_stat_slots(slotshare *handle, slotshare_slot_visitor visit, void *arg);
SLOTSHARE_API int slotshare_stat_members(slotshare *handle, slotshare_member_visitor visit,
                                         void *arg);

/** As slotshare_stat_counters(), with the facts about each limit: see slotshare_explain_detail().
 */
SLOTSHARE_API int slotshare_stat_details(slotshare *handle, slotshare_detail_visitor visit,
                                         void *arg);

/**
 * Visit the receivers that refuse all mail of a sender of this host, by the replies that
 * slotshare_report() got. Only the last ten are known. A process can change them meanwhile.
 * @return SLOTSHARE_OK, also if the visitor stopped; SLOTSHARE_EINVAL.
 */
SLOTSHARE_API int slotshare_stat_blocked(slotshare *handle, slotshare_blocked_visitor visit,
                                         void *arg);

/**
 * Visit the receivers whose mail is slowed or paused, or was slowed in vain. Since 0.5.0.
 * @return SLOTSHARE_OK, also if the visitor stopped; SLOTSHARE_EINVAL.
 */
SLOTSHARE_API int slotshare_stat_paces(slotshare *handle, slotshare_pace_visitor visit, void *arg);

/** The tables of a segment that can fill. Later versions can add more. */
enum slotshare_table {
    SLOTSHARE_TABLE_COUNTERS,
    SLOTSHARE_TABLE_SLOTS,     /**< entries that processes have set aside, one for each limit of a
                                  connection */
    SLOTSHARE_TABLE_OWNERS,    /**< threads, without the entries that are kept for the bridge */
    SLOTSHARE_TABLE_OVERRIDES, /**< of sections */
    SLOTSHARE_TABLE_THROTTLES, /**< of single counters, by replies or operators */
    SLOTSHARE_TABLE_REPLIES,   /**< recent ones that have not led to a throttle yet */
};

/**
 * Get how many entries of a table are in use, and how many it can have.
 * @return SLOTSHARE_OK; SLOTSHARE_EINVAL: an argument is NULL, or there is no such table.
 */
SLOTSHARE_API int slotshare_stat_table(slotshare *handle, enum slotshare_table table,
                                       uint32_t *used, uint32_t *max);

#ifdef __cplusplus
}
#endif
#endif
