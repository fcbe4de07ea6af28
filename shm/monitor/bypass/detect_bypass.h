/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Detect SMTP connections that bypass slotshare, and so count against no limit. Only the kernel
 * knows them, so this compares its socket table with the slots of all segments in the directory.
 *
 * The sockets are listed both before and after the slots are read. A connection in both lists was
 * open all the time between. If it has a slot at all, it had it then, because a program acquires
 * before connect() and releases after close(). So the difference of the two totals is never too
 * high. But each slot without a connection hides one connection without a slot, so the totals are
 * also compared per process, or per user where this process may not see more. socket_owners.c knows
 * which processes hold slots on behalf of others.
 *
 * Thread-safe.
 */
#include <jansson.h>

#include "conf/conf.h"

/**
 * Take enough samples for a result, which needs about a second. For programs that run once.
 *
 * Several samples are necessary, because many connections are short. A connection is reported when
 * 3 of the last 16 samples have found it, because one that a program hands to another one can seem
 * to have no slot for a moment.
 *
 * @param name, directory  of the segment, as for slotshare_open()
 * @param conf             has the networks to ignore; NULL: none
 * @return NULL: out of memory. {"unknown": REASON} if the comparison has failed. Otherwise a new
 *         object with these fields:
 *
 *     count        the connections without a slot
 *     connections  all connections to SMTP ports of other hosts, in the last sample
 *     slots        the slots in use, in the last sample
 *     local        the connections that lead to this host itself
 *     holders      the processes that most likely have the connections without a slot:
 *                  [{"pid", "program", "user", "connections", "slots", "to": [ADDRESS, ...]}].
 *                  The pid 0 means all processes of the user, because only root may ask which
 *                  process of another user has a connection
 *     idle         only if slots have had no connection for longer than `drain`:
 *                  {"count", "since", "stuck", "holders"}. They are stuck after ten times as long
 */
json_t *bypass_detect_once(const char *name, const char *directory, const struct conf *conf);

/** Return whether one sample shows anything that bypass_detect_once(), which takes a second, could
 * confirm. */
bool bypass_is_suspected(const char *name, const char *directory, const struct conf *conf);

/** A thread that samples continuously, with at most 1% of a CPU. */
struct bypass_detector;

/** Start the thread, which runs until the process ends. As for bypass_detect_once(), but the
 * segment need not exist yet, and name and directory must exist from then on.
 * @return NULL: no memory, or no thread */
struct bypass_detector *bypass_detector_start(const char *name, const char *directory,
                                              const struct conf *conf);

/** From now on, ignore connections to the networks in conf->ignored, and adopt the configured
 * time after which a slot is idle. Does nothing if the detector or `conf` is NULL. */
void bypass_detector_configure(struct bypass_detector *detector, const struct conf *conf);

/** Return the latest result, as bypass_detect_once(). It is unknown if the detector is NULL. */
json_t *bypass_detector_read(struct bypass_detector *detector);

/** Return the number of connections without a slot in a result of the detector; -1: unknown. */
int bypass_connection_count(const json_t *found);

/** Write the holders as "python3 (PID 4711, user www-data) to 192.0.2.1, 192.0.2.7; ...", as far as
 * they fit. */
void bypass_format_processes(const json_t *found, char *out, size_t size);
