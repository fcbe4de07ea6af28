/* SPDX-License-Identifier: MIT */
#pragma once
/** `slotshare-bridge __single FILE known|unknown`, which is private to `slotshare leave`. */

/**
 * Make the segment of a member that of a single host with this file. Print "known" or "unknown":
 * whether the single host knows what was sent under its rate limits.
 * @param usage  says in the same words whether this host knows all that its cluster has sent
 * @return the exit status; EX_TEMPFAIL: a bridge still runs
 */
int daemon_make_single_host(const char *path, const char *usage);
