/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Find out when the connection of a released lease has ended for the receiver, too.
 *
 * KumoMTA does not say which connection that is. Either it has just closed it, or it is going to
 * send QUIT. So most connections of its user can be ruled out: those that are older than the lease,
 * those that wait for a reply, those that were idle before, and those that still send mail. When
 * all others have ended, the lease's has.
 *
 * With a receiver nearby, the kernel's times cannot show whether a connection waits for a reply.
 * But after a message, KumoMTA asks to extend the lease before it releases that of an open
 * connection, unless it halts the whole queue. After a 421, it closes the connection first. So
 * while the queue goes on, such a connection is ruled out if it was active after the last
 * extension.
 */
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

/** An outgoing TCP connection of this host that still counts at the receiver. */
struct outgoing {
    uint64_t cookie;      /**< the kernel's number of the socket */
    uint64_t sent;        /**< bytes that its program has written */
    uint64_t heard;       /**< bytes that the receiver has sent */
    int64_t closing;      /**< when it was first seen closed by this side, in ms; 0: it is open */
    int64_t orphaned;     /**< when it was first seen without a process, in ms; 0: one has it */
    int64_t since;        /**< when it was first seen, in ms */
    uint16_t port;        /**< the receiver's port */
    uid_t user;           /**< the user of the socket, while a process has it */
    uint32_t idle_ms;     /**< time since the last reply; UINT32_MAX: it waits for one */
    bool may_await_reply; /**< it has sent at the time of that reply, so another may be due */
};

/** All outgoing connections at one time. Initialise with zeros. */
struct outgoing_table {
    struct outgoing *row; /**< sorted by cookie */
    size_t count, capacity;
    int64_t at, next; /**< the times when they were read, and when they can be read again, in ms */
    bool known;       /**< false: the kernel could not be asked */
};

/** The connections among which that of a lease must be. */
struct candidates {
    struct candidate {
        uint64_t cookie, sent, heard;
        bool only_if_halted; /**< it can be the one only if KumoMTA has halted the whole queue */
    } * row;
    size_t count;
    int64_t at;            /**< when they were found, in ms */
    bool known;            /**< false: it can also be another one */
    bool queue_is_running; /**< the queue is not halted */
};

/** Read the connections, unless that was done at this time. @return false: they are not known */
bool outgoing_table_read(struct outgoing_table *table, int64_t now);

/** Find the connections that can be that of a lease which is released now.
 * @param since               when the lease began, in ms
 * @param since_extension_ms  the time since KumoMTA has last extended the lease */
void candidates_find(struct candidates *out, struct outgoing_table *table, int64_t now, uid_t user,
                     int64_t since, int64_t since_extension_ms);

/** Note that KumoMTA has extended another lease of the same queue. */
void candidates_on_lease_extension(struct candidates *candidates, int64_t now);

/** Drop the candidates that can be ruled out now.
 * @return whether the connection of the lease may still be open at the receiver. */
bool candidates_any_still_open(struct candidates *candidates, struct outgoing_table *table,
                               int64_t now);

/**
 * Find the connections that can be those of any lease, after the service has ended: those of its
 * clients' users that lead to a port for mail, or are not older than all leases.
 * @param users  a set of user_bit()
 * @param since  when the oldest lease began, in ms
 */
void open_connections_snapshot(struct candidates *out, struct outgoing_table *table, int64_t now,
                               uint64_t users, int64_t since);

/** Can any of them still count? One to a port for mail counts for at most 10 minutes. Others, and
 * those that are not known, count for at most 30 s, because they may never end. */
bool open_connections_remain(const struct candidates *survivors, struct outgoing_table *table,
                             int64_t now);
