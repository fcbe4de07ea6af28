/* SPDX-License-Identifier: MIT */
#ifndef SLOTSHARE_SLOTSHARE_H
#define SLOTSHARE_SLOTSHARE_H
/**
 * libslotshare: acquire a slot before you open an outbound SMTP connection, and release it after
 * you have closed the connection.
 *
 * A *segment* is a file in shared memory. All worker processes of a host map it. It has a *counter*
 * for each thing that the configuration limits: an MX host, a domain, a binding, or a pair of them.
 * On each counter, this host can hold at most its *share* of the cluster's *limit*.
 *
 * Threads: any number of threads can call these functions on one handle. Only slotshare_close()
 * must be the last call on its handle. Any thread of the process can release a slot.
 *
 * Signals: no function is async-signal-safe.
 *
 * fork(): a child can use the handle of its parent. It does not own the slots of its parent, and
 * cannot release them. When a process ends, for whatever reason, its slots are reclaimed as soon as
 * the kernel has closed its sockets.
 *
 * dlclose(): the library stays loaded until the program ends, because each thread that has used it
 * calls it once more when it ends.
 *
 * The library sends no signals and prints nothing. Only slotshare_queue_open() starts a thread.
 */
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

#if defined(__GNUC__)
#define SLOTSHARE_API __attribute__((visibility("default")))
#else
#define SLOTSHARE_API
#endif

/** Results of the functions below. Negative values are errors, and then nothing has changed. */
enum slotshare_result {
    SLOTSHARE_OK = 0,          /**< success */
    SLOTSHARE_FULL = 1,        /**< no slot: the share of this host is in use; try again later */
    SLOTSHARE_EXCESS = 2,      /**< release this slot soon: see slotshare_excess() */
    SLOTSHARE_EINVAL = -1,     /**< an argument is NULL or out of range */
    SLOTSHARE_ENAME = -2,      /**< a name is too long, or has an invalid character */
    SLOTSHARE_ENOSEGMENT = -3, /**< no such segment, and no config file to create it from */
    SLOTSHARE_ELAYOUT = -4,    /**< not a segment, or a segment with another layout version */
    SLOTSHARE_EDAMAGED = -5,   /**< the segment is damaged */
    SLOTSHARE_ECONFIG = -6,    /**< the config file has errors */
    SLOTSHARE_ESYSTEM = -7,    /**< a system call failed; see errno */
    SLOTSHARE_ESTALE = -8,     /**< the slot was released before, or another process has it; or the
                                    counters are from before a reload: find them again */
    SLOTSHARE_ECOUNTERS = -9,  /**< the table of counters is full */
    SLOTSHARE_EOWNERS = -10,   /**< the table of processes and threads is full */
    SLOTSHARE_ESLOTS = -11,    /**< the table of slots is full */
    SLOTSHARE_EREADONLY = -12, /**< the handle is read-only */
    SLOTSHARE_EGONE = -13,     /**< the segment was removed or replaced: open it again */
    SLOTSHARE_EBUSY = -14      /**< processes still use a segment that was removed */
};

/** Is there no room, in a limit or in a table of the segment? In both cases, defer the mail and try
 * again later, because the limits still apply. */
static inline int slotshare_is_full(int result) {
    return result == SLOTSHARE_FULL || result == SLOTSHARE_ECOUNTERS ||
           result == SLOTSHARE_EOWNERS || result == SLOTSHARE_ESLOTS;
}

/** Longest names, in bytes without the final NUL. */
enum {
    SLOTSHARE_NAME_MAX = 64,     /**< segment: letters, digits, '.', '_', '-' */
    SLOTSHARE_BINDING_MAX = 128, /**< binding or member */
    SLOTSHARE_DOMAIN_MAX = 255,  /**< domain or host */
    SLOTSHARE_COUNTER_MAX = 480  /**< counter, as slotshare_explain() returns it */
};

/** The most counters that can count one connection, and that can count one message. */
enum { SLOTSHARE_COUNTERS_MAX = 8 };
/** The most limits that can apply to a connection and to the messages in it. */
enum { SLOTSHARE_LIMITS_MAX = 2 * SLOTSHARE_COUNTERS_MAX };
/** Limits that are added later count a connection only if its names have at most this many bytes
 * together. */
enum { SLOTSHARE_NAMES_MAX = 248 };

/** No limit, as a value of a limit, share or reserve. */
#define SLOTSHARE_UNLIMITED (-1)

/** An open segment. It belongs to the process that opened it. */
typedef struct slotshare slotshare;

/** What a connection is for. NULL or "" means "not known"; then scopes that need the name do not
 * apply. Domains and hosts are compared without case, and without a final dot. */
struct slotshare_connection {
    const char *binding; /**< the sending identity (virtual MTA, IP pool) */
    const char *domain;  /**< the domain of the recipients */
    const char *host;    /**< the MX host, as named in the MX record */
};

/** The right to have one connection open. You can copy it. slotshare_release() ends it. */
typedef struct slotshare_slot {
    uint64_t record; /**< index of the slot's record */
    uint64_t tag;    /**< changes each time the record is used again */
} slotshare_slot;

/** The counters of a connection, to acquire slots without looking them up each time. They are valid
 * in all threads of this process until the configuration changes (then: SLOTSHARE_ESTALE). Slots
 * are acquired in this order. */
typedef struct slotshare_counters {
    uint64_t rules;
    uint32_t count;
    uint16_t length; /**< of names */
    uint16_t rates;  /**< how many of the counters, the last ones, count what begins */
    struct {
        uint32_t index, generation;
    } counter[SLOTSHARE_LIMITS_MAX];
    uint64_t key;                    /**< of names */
    char names[SLOTSHARE_NAMES_MAX]; /**< the connection's names, for limits that are added later */
} slotshare_counters;

/** How to open a segment. Initialize it with SLOTSHARE_OPTIONS_INIT. */
struct slotshare_options {
    size_t size;           /**< sizeof(struct slotshare_options): shows which fields exist */
    const char *directory; /**< directory of segments; NULL: $SLOTSHARE_DIR, else /run/slotshare */
    const char *config;    /**< if there is no segment, create it from this config file. Only for a
                                single host: a file with a [cluster] section is refused, because in
                                a cluster the bridge creates the segment. NULL: do not create */
    int read_only;         /**< nonzero: map the segment without write access */
    char *error;           /**< where slotshare_open() writes what is wrong and what to do (several
                                lines for a config file); NULL: nowhere */
    size_t error_size;     /**< size of error in bytes, with the final NUL */
    int message; /**< nonzero: with each connection, also count the first message in it. Use
                      it if you cannot call slotshare_message() before that message */
};
#define SLOTSHARE_OPTIONS_INIT                                                                     \
    { sizeof(struct slotshare_options), NULL, NULL, 0, NULL, 0, 0 }

/**
 * Open the segment `name` (NULL: "slotshare").
 *
 * options can be NULL. On success, close *out with slotshare_close(). On an error, *out is NULL and
 * options->error has the details. If another process is creating the segment, wait for it for up to
 * 10 s.
 *
 * Afterwards the process can do what daemons do: close or replace all descriptors, change its root
 * directory or its user, and fork. Its slots stay counted until it ends.
 *
 * @return SLOTSHARE_OK; SLOTSHARE_EINVAL, SLOTSHARE_ENAME, SLOTSHARE_ENOSEGMENT,
 *         SLOTSHARE_ELAYOUT, SLOTSHARE_EDAMAGED, SLOTSHARE_ECONFIG, SLOTSHARE_EOWNERS,
 *         SLOTSHARE_EBUSY, SLOTSHARE_ESYSTEM.
 */
SLOTSHARE_API int slotshare_open(slotshare **out, const char *name,
                                 const struct slotshare_options *options);

/**
 * Close a handle, and release the slots that this process still holds through it. NULL is ignored.
 */
SLOTSHARE_API void slotshare_close(slotshare *handle);

/**
 * Acquire a slot of every limit that applies to a connection, or of none. If a limit has no free
 * slot, slotshare_refused() returns which one. A rate (how many connections may begin in a time)
 * counts the connection, and slotshare_release() does not change that.
 *
 * Lock-free. Makes no system call and allocates nothing, except
 *   - at the first call of a thread,
 *   - when more slots are held than ever before,
 *   - when a limit is reached, even if it is only observed (enforce = no in the configuration).
 * A new counter can wait up to 1 s for room in a full table, and then fail with
 * SLOTSHARE_ECOUNTERS.
 *
 * @return SLOTSHARE_OK: *slot is set, open the connection; SLOTSHARE_FULL: do not open it;
 *         SLOTSHARE_EINVAL, SLOTSHARE_ENAME, SLOTSHARE_EREADONLY, SLOTSHARE_EGONE,
 *         SLOTSHARE_ECOUNTERS, SLOTSHARE_EOWNERS, SLOTSHARE_ESLOTS, SLOTSHARE_EDAMAGED,
 *         SLOTSHARE_ESYSTEM.
 */
SLOTSHARE_API int slotshare_acquire(slotshare *handle,
                                    const struct slotshare_connection *connection,
                                    slotshare_slot *slot);

/**
 * Acquire a slot, and wait for one if necessary.
 *
 * @param timeout_ms  0: do not wait; negative: no timeout
 * @return as slotshare_acquire(); SLOTSHARE_FULL: timed out.
 */
SLOTSHARE_API int slotshare_acquire_wait(slotshare *handle,
                                         const struct slotshare_connection *connection,
                                         slotshare_slot *slot, int timeout_ms);

/**
 * As slotshare_acquire_wait(), but also stop waiting when `fd` is readable or its other end is
 * closed, within about 0.1 s. Use it if a worker's job can be cancelled: pass the socket or pipe
 * that the job came from.
 *
 * @return as slotshare_acquire_wait(); SLOTSHARE_FULL: timed out or cancelled (poll() fd to find
 *         out).
 */
SLOTSHARE_API int slotshare_acquire_until(slotshare *handle,
                                          const struct slotshare_connection *connection,
                                          slotshare_slot *slot, int timeout_ms, int fd);

/**
 * Release a slot, after its connection is closed. Lock-free.
 *
 * @return SLOTSHARE_OK; SLOTSHARE_ESTALE: it was released before, or another process has it;
 *         SLOTSHARE_EINVAL, SLOTSHARE_EREADONLY, SLOTSHARE_EDAMAGED, SLOTSHARE_EOWNERS (first call
 *         of a thread), SLOTSHARE_ESYSTEM.
 */
SLOTSHARE_API int slotshare_release(slotshare *handle, slotshare_slot slot);

/**
 * Check whether you must release this slot soon, although its connection is still open.
 *
 * The share of a host shrinks when other hosts need a part of it, when its bridge loses contact
 * with the cluster, and when you lower a limit. If more slots are in use then, some are in excess,
 * and other hosts wait for them. Check after each message, and about once per second while a
 * connection is idle.
 *
 * On SLOTSHARE_EXCESS, end the connection properly (QUIT), release the slot, and acquire another
 * one for the remaining mail. At the deadline, close the connection even in the middle of a
 * message: after the deadline, other hosts use the slot, and the cluster would exceed its limit. If
 * your MTA closes every connection within `drain` (30 seconds by default), this check is optional,
 * but makes slots available to other hosts sooner.
 *
 * The slots in excess are those that are held longest, over all processes of the host, and no more
 * than necessary. So workers need no coordination. If a connection has several limits, the first
 * exceeded one decides. A slot can stop being in excess when another connection ends or the share
 * grows. A limit that is only observed (enforce = no) has no excess.
 *
 * Lock-free, and usually only a few loads. While a counter has an excess, the first check of a
 * thread after a release allocates memory and reads all slots of the host (below 1 ms for 50,000).
 *
 * @param deadline_ms  on SLOTSHARE_EXCESS: the latest time to release the slot, in milliseconds of
 *                     CLOCK_BOOTTIME. UINT64_MAX: no other host waits for it. Can be NULL
 * @return SLOTSHARE_OK: keep it; SLOTSHARE_EXCESS: release it; SLOTSHARE_ESTALE: it was released
 *         before; SLOTSHARE_EINVAL, SLOTSHARE_EDAMAGED, SLOTSHARE_ESYSTEM.
 */
SLOTSHARE_API int slotshare_excess(slotshare *handle, slotshare_slot slot, uint64_t *deadline_ms);

/**
 * Count a message before you send it in the connection of this slot: by every limit for messages
 * (cluster_outbound_throttle_messages) that applies to it, or by none. There is nothing to release.
 * The limits are found by the names of the connection, if these fit in SLOTSHARE_NAMES_MAX.
 *
 * @param retry_ms  with SLOTSHARE_FULL: the milliseconds until you can try again; UINT64_MAX:
 * limits or shares must change first. NULL: not wanted
 * @return SLOTSHARE_OK: send the message; SLOTSHARE_FULL: do not; SLOTSHARE_ESTALE: the slot was
 *         released; or as slotshare_acquire()
 */
SLOTSHARE_API int slotshare_message(slotshare *handle, slotshare_slot slot, uint64_t *retry_ms);

/**
 * Return a descriptor that keeps the slots of this process while any process has it open, even
 * after this process has ended. Use it if you start another process that uses the connection. Only
 * this process can release the slots.
 *
 * Call it before fork(), leave the descriptor open in the child, and close it in the parent.
 * Otherwise the slots outlive slotshare_close() in the parent. The descriptor is close-on-exec:
 * clear that before execve().
 *
 * @return a descriptor; SLOTSHARE_EINVAL, SLOTSHARE_EREADONLY, SLOTSHARE_EOWNERS,
 *         SLOTSHARE_ESYSTEM.
 */
SLOTSHARE_API int slotshare_keep_fd(slotshare *handle);

/**
 * Close a handle, and keep its slots while any process has the returned descriptor open, or a copy
 * of it made by dup(), fork(), execve() or SCM_RIGHTS. Use it to pass a connection to another
 * process: send the descriptor with the connection. Open a handle for each such connection, because
 * all slots of a handle go together.
 *
 * When the last copy is closed, or its process has ended, the slots are reclaimed within about
 * 0.1 s; with slotshare_reclaim(), at once. The descriptor is close-on-exec. Like
 * slotshare_close(), this must be the last call on the handle.
 *
 * @return a descriptor; on an error the handle stays open: SLOTSHARE_EINVAL, SLOTSHARE_EREADONLY,
 *         SLOTSHARE_EGONE, SLOTSHARE_EOWNERS, SLOTSHARE_ESYSTEM.
 */
SLOTSHARE_API int slotshare_leave(slotshare *handle);

/**
 * Close a descriptor of slotshare_leave(). If no other process has it open, reclaim its slots at
 * once.
 *
 * @param handle  any handle of the same segment
 * @return the number of reclaimed slots; SLOTSHARE_EINVAL, SLOTSHARE_EREADONLY: fd is still open.
 */
SLOTSHARE_API int slotshare_reclaim(slotshare *handle, int fd);

/**
 * Load a changed config file, on a single host. (In a cluster, the bridge loads it.)
 *
 * All limits change at once. Each open connection then counts for every limit that applies to it,
 * including new ones. If more connections are open than a new limit allows, new ones are refused
 * until enough have ended: see slotshare_excess(). Sizes in [node] change when the segment is
 * created again. If another process is changing the segment, wait for it for up to 10 s.
 *
 * @param error  where to describe a failure; NULL: nowhere
 * @return SLOTSHARE_OK: the new limits apply; SLOTSHARE_ECONFIG: nothing has changed;
 *         SLOTSHARE_EINVAL, SLOTSHARE_EREADONLY, SLOTSHARE_EOWNERS, SLOTSHARE_ESYSTEM.
 */
SLOTSHARE_API int slotshare_reload(slotshare *handle, const char *config, char *error,
                                   size_t error_size);

/** A section of the configuration that sets a limit, by the names in its header. NULL or "" is an
 * absent name. [global] has no names. */
struct slotshare_section {
    const char *binding, *domain, *host; /**< a domain or a host, with or without a binding */
    const char *limit;                   /**< a [limit], without other names */
    const char *rate; /**< "connections" or "messages": its limit of what begins, whose time stays
                         as in the configuration; NULL: its limit of open connections */
};

/**
 * Override a limit for some time, on a single host. (In a cluster, use `slotshare override`.)
 *
 * The override applies at once, also to open connections, as with slotshare_reload(). It stays in
 * force over slotshare_reload(), and ends with the segment.
 *
 * @param section  the section to override. If the configuration does not have it, the override
 *                 counts connections with these names. A [limit] must exist
 * @param limit    the new cluster_max_outbound_connections, or N of the rate; -1: unlimited, 0:
 *                 closed
 * @param seconds  1 to 366 days
 * @param error    where to describe a failure; NULL: nowhere
 * @return SLOTSHARE_OK; SLOTSHARE_ECONFIG: nothing has changed, see error; SLOTSHARE_EINVAL (also
 *         for a domain and a host together), SLOTSHARE_ENAME, SLOTSHARE_EREADONLY,
 *         SLOTSHARE_EOWNERS, SLOTSHARE_EDAMAGED, SLOTSHARE_ESYSTEM.
 */
SLOTSHARE_API int slotshare_override_set(slotshare *handle, const struct slotshare_section *section,
                                         int limit, unsigned seconds, char *error,
                                         size_t error_size);

/** End the override of a section, or with NULL all overrides.
 * @return as slotshare_override_set(); SLOTSHARE_ECONFIG also if the section has no override. */
SLOTSHARE_API int slotshare_override_clear(slotshare *handle,
                                           const struct slotshare_section *section, char *error,
                                           size_t error_size);

/**
 * On a single host: refuse new slots of all counters, including unlimited ones. With drain 0, allow
 * them again. Held slots stay valid, and slotshare_excess() asks for each of them.
 * @return as slotshare_override_set()
 */
SLOTSHARE_API int slotshare_drain(slotshare *handle, int drain, char *error, size_t error_size);

/**
 * Write the overrides and drained nodes in force as text: an INI file with the section [changes]
 * and a section [override ...] for each. Works on a read-only handle, and in a cluster.
 * @param size  size of out; 4 MB are always enough
 * @return SLOTSHARE_OK; SLOTSHARE_EINVAL (also when the text does not fit), SLOTSHARE_EDAMAGED,
 *         SLOTSHARE_ESYSTEM.
 */
SLOTSHARE_API int slotshare_changes(slotshare *handle, char *out, size_t size);

/** Meaning of a receiver's reply. */
enum slotshare_reply {
    SLOTSHARE_REPLY_OTHER = 0,    /**< anything else */
    SLOTSHARE_REPLY_TOO_MANY = 1, /**< too many connections are open */
    SLOTSHARE_REPLY_TOO_FAST = 2  /**< connections or messages come too fast */
};

/**
 * Report a receiver's reply to the connection of this slot. Report each reply that begins with 4 or
 * 5, also a greeting, before you release the slot. If several connections get the reply that too
 * many are open, or that they come too fast, slotshare lowers their limits for a time, in the whole
 * cluster: see back_off in slotshare.ini(5).
 *
 * Takes microseconds and allocates nothing, unless it lowers a limit on a single host.
 *
 * @param reply  all lines, or only the last. It may contain any bytes; the first 512 are read.
 * @return enum slotshare_reply; SLOTSHARE_ESTALE: the slot was already released;
 * SLOTSHARE_EINVAL, SLOTSHARE_EREADONLY, SLOTSHARE_EDAMAGED.
 */
SLOTSHARE_API int slotshare_report(slotshare *handle, slotshare_slot slot, const char *reply);

/**
 * As slotshare_report(), for a connection whose slot is already released. Report one reply of each
 * connection, because every call counts as another connection.
 *
 * @return enum slotshare_reply; SLOTSHARE_EINVAL, SLOTSHARE_ENAME, SLOTSHARE_EREADONLY,
 *         SLOTSHARE_EDAMAGED.
 */
SLOTSHARE_API int slotshare_report_closed(slotshare *handle,
                                          const struct slotshare_connection *connection,
                                          const char *reply);

/**
 * Find the counters that count a connection, and create those that are new.
 *
 * @return SLOTSHARE_OK: *counters is set; SLOTSHARE_EINVAL, SLOTSHARE_ENAME,
 *         SLOTSHARE_EREADONLY, SLOTSHARE_EGONE, SLOTSHARE_ECOUNTERS, SLOTSHARE_EOWNERS,
 *         SLOTSHARE_EDAMAGED, SLOTSHARE_ESYSTEM.
 */
SLOTSHARE_API int slotshare_counters_find(slotshare *handle,
                                          const struct slotshare_connection *connection,
                                          slotshare_counters *counters);

/**
 * As slotshare_acquire_wait(), with counters that you have found before.
 *
 * @return as slotshare_acquire(); SLOTSHARE_ESTALE: the counters have changed, find them again.
 */
SLOTSHARE_API int slotshare_counters_acquire(slotshare *handle, const slotshare_counters *counters,
                                             slotshare_slot *slot, int timeout_ms);

/**
 * Slots for event loops. Request a slot and continue. A thread of the library waits for it, and a
 * descriptor becomes readable when the slot is yours. Requests for the same counters are served in
 * their order. Call slotshare_acquire() first: it is far cheaper, and usually there is a free slot.
 *
 * A queue belongs to the process that opened it. A child of fork() can only close it.
 */
typedef struct slotshare_queue slotshare_queue;

/** The result of a request. */
struct slotshare_ready {
    void *cookie;        /**< as given to slotshare_queue_add() */
    int result;          /**< SLOTSHARE_OK: slot is yours; SLOTSHARE_FULL: timed out;
                              SLOTSHARE_EXCESS: from slotshare_queue_watch(); or an error of
                              slotshare_acquire() */
    slotshare_slot slot; /**< release it with slotshare_release() */
};

/**
 * Open a queue, and start its thread.
 * @return SLOTSHARE_OK; SLOTSHARE_EINVAL, SLOTSHARE_EREADONLY, SLOTSHARE_ESYSTEM.
 */
SLOTSHARE_API int slotshare_queue_open(slotshare *handle, slotshare_queue **out);

/** Drop all requests, release the slots that were not fetched, and end the thread. Call it before
 * slotshare_close(). NULL is ignored. */
SLOTSHARE_API void slotshare_queue_close(slotshare_queue *queue);

/** Return the descriptor to poll for reading. It is level-triggered, and belongs to the queue: do
 * not read or close it. */
SLOTSHARE_API int slotshare_queue_fd(const slotshare_queue *queue);

/**
 * Request a slot.
 *
 * @param cookie      any value; returned with the result
 * @param timeout_ms  negative: no timeout
 * @return SLOTSHARE_OK: the result will follow; otherwise there will be none: SLOTSHARE_EINVAL and
 *         the errors of slotshare_counters_find().
 */
SLOTSHARE_API int slotshare_queue_add(slotshare_queue *queue,
                                      const struct slotshare_connection *connection, void *cookie,
                                      int timeout_ms);

/**
 * Request a notice when a slot that you hold is in excess. slotshare_queue_next() then returns it
 * once with SLOTSHARE_EXCESS, within about 0.1 s. Call slotshare_excess() for the deadline, and to
 * check whether it is still in excess. Releasing the slot ends the request.
 *
 * @param cookie  any value; returned with the result
 * @return SLOTSHARE_OK; SLOTSHARE_EINVAL, SLOTSHARE_ESYSTEM.
 */
SLOTSHARE_API int slotshare_queue_watch(slotshare_queue *queue, slotshare_slot slot, void *cookie);

/**
 * Cancel the requests of both kinds with this cookie, and release the slots that were acquired for
 * them but not fetched. @return the number of cancelled requests.
 */
SLOTSHARE_API int slotshare_queue_cancel(slotshare_queue *queue, const void *cookie);

/**
 * Fetch the next result. Does not block.
 * @return SLOTSHARE_OK: *out is set; SLOTSHARE_FULL: there is none now; SLOTSHARE_EINVAL.
 */
SLOTSHARE_API int slotshare_queue_next(slotshare_queue *queue, struct slotshare_ready *out);

/** The scopes of the configuration, in order of decreasing precedence. */
enum slotshare_scope {
    SLOTSHARE_SCOPE_BINDING_HOST = 1,
    SLOTSHARE_SCOPE_HOST = 2,
    SLOTSHARE_SCOPE_BINDING_DOMAIN = 3,
    SLOTSHARE_SCOPE_BINDING = 4,
    SLOTSHARE_SCOPE_DOMAIN = 5,
    SLOTSHARE_SCOPE_GLOBAL = 6,
    SLOTSHARE_SCOPE_NONE = 7, /**< no section sets the option: unlimited */
    SLOTSHARE_SCOPE_LIMIT = 8 /**< [limit "NAME"], which applies in addition to the scopes */
};

/** A limit that applies to a connection, and its counter. */
struct slotshare_limit {
    char counter[SLOTSHARE_COUNTER_MAX + 1]; /**< what is counted, e.g. "host:edge.omniti.com" */
    char section[448];          /**< that sets the limit, e.g. [host "edge.omniti.com"]; empty: no
                                     section does */
    char source[256];           /**< file:line of the limit; empty: no section sets it */
    const char *option;         /**< that sets the limit: "cluster_max_outbound_connections", or
                                     "max_outbound_connections" for this host alone */
    enum slotshare_scope scope; /**< the scope that applies */
    int limit;                  /**< of the cluster or of this host, as option says;
                                     SLOTSHARE_UNLIMITED: none */
    int share;                  /**< what this host can hold now; SLOTSHARE_UNLIMITED: no limit */
    int reserve;                /**< the part of it that this host has when it is cut off */
    int in_use;                 /**< slots held on this host */
    int cluster_in_use;         /**< slots held on all hosts, by the latest reports; without a
                                     cluster, on this host */
    int waiting;  /**< callers on this host that wait for a slot now. If they are enough to use
                       every slot that becomes free, try again later instead of waiting */
    int observed; /**< nonzero: the limit is only observed (enforce = no): it refuses nothing, and
                       counts what it would have refused */
    int would_admit;   /**< nonzero: this counter has a free slot now */
    unsigned seconds;  /**< nonzero: a rate, and in_use is how many have begun within this time */
    uint64_t retry_ms; /**< for a rate without a free slot: milliseconds until it may have one;
                            UINT64_MAX: limits or shares must change first */
};

/** Why a slot would be acquired or refused now, or a message in the connection. */
struct slotshare_explanation {
    char reason[256]; /**< one sentence to display */
    int would_admit;  /**< nonzero: every counter has a free slot now, also those for messages */
    int another_host; /**< nonzero: only limits of this MX host refuse the connection, so another MX
                           host of the domain may have a free slot */
    int clustered;    /**< nonzero: the segment belongs to a cluster */
    int session;      /**< nonzero: this host has a valid session, so its shares are in force */
    uint32_t decisive; /**< index of the counter that reason is about: the first that refuses, if
                            any does */
    uint32_t count;    /**< number of counters, at least 1 */
    struct slotshare_limit counter[SLOTSHARE_LIMITS_MAX]; /**< in the order of acquiring; those for
                                                               messages are the last */
};

/**
 * Explain which limits apply to a connection and to messages in it, and whether it would get a slot
 * now. Changes nothing, and works on a read-only handle.
 *
 * @return SLOTSHARE_OK; SLOTSHARE_EINVAL, SLOTSHARE_ENAME, SLOTSHARE_EGONE, SLOTSHARE_EDAMAGED.
 */
SLOTSHARE_API int slotshare_explain(slotshare *handle,
                                    const struct slotshare_connection *connection,
                                    struct slotshare_explanation *out);

/**
 * Explain the last refusal of this thread. Call it after SLOTSHARE_FULL. *out has the counter that
 * refused the slot, with its current values, so it may have a free slot again.
 *
 * @return SLOTSHARE_OK; SLOTSHARE_ESTALE: this thread had no refusal, or the counter no longer
 *         exists; SLOTSHARE_EINVAL, SLOTSHARE_EREADONLY, SLOTSHARE_EGONE, SLOTSHARE_EDAMAGED,
 *         SLOTSHARE_EOWNERS, SLOTSHARE_ESYSTEM.
 */
SLOTSHARE_API int slotshare_refused(slotshare *handle, struct slotshare_explanation *out);

/** One scope that was tried for a connection. */
struct slotshare_step {
    enum slotshare_scope scope;
    int applies; /**< nonzero: the connection has the names that this scope needs */
    int set;     /**< nonzero: a section sets the option. The first such scope that applies decides.
                      The fields below are valid only then */
    int limit;   /**< SLOTSHARE_UNLIMITED: none */
    char source[256]; /**< file:line */
    int observed;     /**< nonzero: the limit is only observed (enforce = no) */
};
enum { SLOTSHARE_STEPS = 6 /**< scopes that are tried */ };

/**
 * Return the scopes that are tried for a connection, in order of decreasing precedence.
 * @return as slotshare_explain()
 */
SLOTSHARE_API int slotshare_explain_steps(slotshare *handle,
                                          const struct slotshare_connection *connection,
                                          struct slotshare_step step[SLOTSHARE_STEPS]);

/** Return the name of a scope, e.g. "binding::host". Never NULL. */
SLOTSHARE_API const char *slotshare_scope_name(enum slotshare_scope scope);

/** Describe a result in English, e.g. for a log. Never NULL. */
SLOTSHARE_API const char *slotshare_strerror(int result);

/** Return the version of the library, e.g. "0.1.0". */
SLOTSHARE_API const char *slotshare_version(void);

#ifdef __cplusplus
}
#endif
#endif
