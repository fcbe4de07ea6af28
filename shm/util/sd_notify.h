/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Messages to the service manager, as described in sd_notify(3). Without one (no NOTIFY_SOCKET in
 * the environment) nothing is sent. Not thread-safe, because the environment is read.
 */

/** Send one state, such as "WATCHDOG=1". Never blocks; the manager's time-out notices a lost one.
 */
void notify_systemd(const char *state);

/** As notify_systemd(), but block until the service manager can receive the message.
 * @param fd a descriptor to send with it; -1: none */
void notify_systemd_blocking(const char *state, int fd);

/** Return the prefix that gives a line its priority in the journal, such as "<4>" (sd-daemon(3)).
 * It is "" unless `fd` is the journal's stream.
 * @param priority  of syslog(3) */
const char *journal_prefix(int fd, int priority);
enum { JOURNAL_PREFIX_MAX = 3 };
