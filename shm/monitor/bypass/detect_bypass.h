/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Find connections to receivers that have no slot, because a program does not use slotshare. Only
 * the kernel knows them, so compare its list with the slots of all segments in the directory.
 *
 * Connections that are open both before and after the slots are read were open all the time
 * between. Those that have a slot had it then, because a program takes it before connect() and
 * releases it after close(). So the difference of the sums is never too high. But each slot without
 * a connection hides one, so processes are compared, too, or users where this process may not see
 * more. socket_owners.c knows which processes hold slots for others.
 *
 * Thread-safe.
 */
#include <jansson.h>

#include "conf/conf.h"

/**
 * Look as often as necessary, which takes about a second. For programs that run once.
 *
 * Some looks are necessary, because many connections are short. A connection counts when 3 of the
 * last 16 looks have found it, because one that a program hands to another one can seem to have no
 * slot for a moment.
 *
 * @param name, directory  of the segment, as for slotshare_open()
 * @param conf             has the networks to ignore; NULL: none
 * @return a new object, {"count", "connections", "slots", "local", "holders"}: connections without
 * a slot; all to SMTP ports of other hosts, and the slots in use, at the last look; connections
 * that lead to this host itself. The most likely holders are [{"pid", "program", "user",
 * "connections", "slots", "to": [ADDRESS, ...]}]; pid 0: all processes of the user, because only
 * root may ask which process of another user has a connection. "idle", if slots have had no
 * connection for longer than `drain`: {"count", "since", "stuck": ten times as long,
 * "holders"}. Or {"unknown": the reason}. NULL: out of memory
 */
json_t *bypass_detect_once(const char *name, const char *directory, const struct conf *conf);

/** A thread that looks all the time, with at most 1% of a CPU. */
struct bypass_detector;

/** Start the thread, which runs until the process ends. As for bypass_detect_once(), but the
 * segment need not exist yet, and name and directory must exist from then on.
 * @return NULL: no memory, or no thread */
struct bypass_detector *bypass_detector_start(const char *name, const char *directory,
                                              const struct conf *conf);

/** Ignore connections to these networks from now on, as configured. bypass detector: NULL: do
 * nothing */
void bypass_detector_ignore(struct bypass_detector *detector, const struct conf *conf);

/** Return the latest result, as bypass_detect_once(). bypass detector: NULL: it is unknown */
json_t *bypass_detector_read(struct bypass_detector *detector);

/** Return the number of connections without a slot in such an object; -1: it is unknown. */
int without_slot_count(const json_t *found);

/** Write the holders as "python3 (PID 4711, user www-data) to 192.0.2.1, 192.0.2.7; ...", as far as
 * they fit. */
void without_slot_print_holders(const json_t *found, char *out, size_t size);
