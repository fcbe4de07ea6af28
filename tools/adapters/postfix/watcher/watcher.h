/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * slotshare-watcher holds the slots of one Postfix instance, from outside its processes. The shim
 * in smtp(8) (tools/adapters/postfix) asks it before each connection and each message.
 *
 * A slot is tied to the kernel's TCP connection, not to a process, so scache(8) and tlsproxy(8)
 * need no code of ours. The invariant: a slot is acquired before connect(), and released only after
 * the receiver has closed the connection, or has had CLOSE_MS to do so.
 *
 * A delivery waits here for at most `wait`. Longer waits happen in Postfix's deferred queue, from
 * which the watcher fetches its own deferrals when their limits admit them.
 *
 * Where the limits depend on senders, a deferral does not count against its destination, and
 * waiting mail takes turns by sender. Otherwise, no route has a sender.
 *
 * Each part calls only those before it. One thread runs them all, so their state is global.
 * - base/        the settings, the segment, routes, requests and connections
 * - queue/       the mail in Postfix's queue, and its retries
 * - deliveries/  jobs, and their order
 * - this folder  the socket, and the processes
 */
#include <sys/types.h>

/* ---- the socket (server.c) ---- */

enum { NO_STARTER = -1 }; /**< for server_run() */

/** Write to Postfix's log from a process that has no list of problems. priority: of syslog(3) */
void log_outside_watcher(int priority, const char *text);

/** Log why no watcher can run, with errno. @return the exit status */
int log_fatal_error(const char *what);

/** As log_fatal_error(), with another reason than errno. */
int log_failure(const char *what, const char *reason);

/** Take over the socket's name, so that another watcher retires. @return -1 and errno: failed */
int server_listen(void);

/** Serve the shim until Postfix has ended, or another watcher must take over.
 * @param master  the process group of Postfix's daemons; 0: unknown
 * @param starter  a descriptor to close when the next watcher is due, or NO_STARTER if spawn(8)
 *                 has started this one
 * @return the exit status */
int server_run(int listening_fd, pid_t master, int starter);

/* ---- the starter (starter.c) ---- */

/** As root: keep a watcher running. inherited: the lock of lib/starter.h
 * @return the exit status, in each of its processes */
int starter_run(char *program, int inherited);
