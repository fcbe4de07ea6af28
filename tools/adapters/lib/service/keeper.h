/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * When a holder of slots ends, its senders' connections stay open, so their slots must stay
 * counted. The slots belong to a descriptor of slotshare_keep_fd(), and last as long as any copy of
 * it. The *keeper* is a child process, slotshare-keep, that has such a copy. It notices the end of
 * its holder on a socket, the *lifeline*, and exits when the connections have ended. How it finds
 * those is up to each holder.
 *
 * In case both processes are killed, systemd's descriptor store gets another copy, which it passes
 * to the next holder.
 */
#include <stdbool.h>
#include <stddef.h>
#include <sys/types.h>

/** All 0: there is none. */
struct keeper {
    pid_t pid;
    int lifeline; /**< this process's end of the line to the keeper */
};

/** Start a keeper in a session of its own, so that signals for the holder do not reach it. The
 * child should call keeper_close_other_descriptors(), and end with _exit().
 * @return as fork() */
pid_t keeper_fork(struct keeper *keeper);

/** Has the keeper been started, and not ended yet? */
bool keeper_is_running(const struct keeper *keeper);

/** Wait until the other end of the lifeline has closed, or has sent something.
 * @param timeout_ms  negative: none
 * @return false: the time is over */
bool keeper_wait_for_lifeline_close(const struct keeper *keeper, int timeout_ms);

/** Close the lifeline, and leave the keeper to its work. */
void keeper_detach(struct keeper *keeper);

/** End the keeper, and wait for that, so that it keeps no slots any more. */
void keeper_stop(struct keeper *keeper);

/** Close all descriptors above the standard ones, except these. Negative ones are ignored. */
void keeper_close_other_descriptors(const int *kept, size_t count);

/** Let go of the standard descriptors, because the holder's parent may wait for their end. */
void keeper_redirect_stdio_to_null(void);

/** Replace the descriptor that systemd stores. -1: by none. Does nothing without systemd. */
void fd_store_replace(int fd);

/** Return the descriptor that systemd has passed from an earlier holder, once. -1: none */
int fd_store_inherit(void);

/** In place of that, take all descriptors that systemd has passed. They stay in its store, whatever
 * fd_store_replace() does, until fd_store_remove_inherited().
 * @return their number, for fd_store_close_inherited() */
int fd_store_inherit_all(void);
void fd_store_close_inherited(int count);
void fd_store_remove_inherited(void);
