/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The health checks that read this host's processes and files, because a part that is missing
 * cannot report itself. They need no privilege and no record of an earlier run, so the bridge and
 * the commands come to the same verdict. What the caller may not read counts as healthy.
 * Thread-safe.
 */
#include <sys/types.h>

#include "shm/monitor/health/list.h"

#define PROBLEM_NOT_ON "off" /**< `about` of a mail server for which slotshare is not turned on */

/** Add each mail server that `slotshare COMMAND on` has set up, and that has no
 * process or lacks a part of slotshare, and one for which that command was forgotten. Only a
 * segment in the usual directory has such servers. */
void host_check_mail_servers(const char *segment_path, const struct snapshot *snapshot,
                             struct problem_list *out);

/** Return whether a server is set up and runs, but shows no sign of its adapter yet. */
bool host_server_may_be_starting(const struct snapshot *snapshot);

/**
 * List the ways by which this host is known to send mail, for the answer of `slotshare pause`.
 * Programs that use a library show only while they send, or not at all.
 * @return a new array. An element has "name", such as "Postfix", WAY_GATE or WAY_BYPASS; "obeys",
 *         whether it asks for slots; and for a mail server "relay" and "lifetime_s", if known,
 *         and "relay_is_uncertain" if it can have another relay
 */
json_t *host_list_ways_of_sending(const struct snapshot *snapshot);
#define WAY_GATE "the gate"
#define WAY_BYPASS "a program" /**< that has SMTP connections without a slot */

/** On a single host, add each configuration file that differs from the limits in force.
 * @param is_confined  the caller can be in a sandbox, which hides files outside /etc */
void host_check_files(const struct snapshot *snapshot, bool is_confined, struct problem_list *out);

struct conf;

/** The same for a command that has parsed the file in force.
 * @param parsed  that file, without a [cluster]. If this takes ownership, it sets *parsed to NULL
 */
void host_check_parsed_file(const struct snapshot *snapshot, struct conf **parsed,
                            struct problem_list *out);

/** Add the problems of slotshare-gate. Call this after connections without a slot were added. */
void problems_detect_in_gate(const struct gate_report *gate, struct problem_list *out);

/** Return whether a process has this name, and an argument that matches. Both are patterns of
 * fnmatch(3). Whatever its name, a process never matches if its first argument is one of Exim's
 * options -b... that start no daemon. */
bool host_process_matches(pid_t pid, const char *name, const char *argument);

/** Return whether it is certain that no process has this name, and an argument that matches.
 * @param name, argument  patterns of fnmatch(3) */
bool host_lacks_process(const char *name, const char *argument);

/** @return a process with this name; 0: there is none; -1: unknown */
pid_t host_find_process(const char *name);

/** The control groups of a process, which differ for each unit of systemd. */
struct control_groups {
    char text[2048]; /**< "": unknown */
};

struct control_groups host_control_groups_of(pid_t pid);

/** As host_lacks_process(), but only for processes with that text of control groups; "": any. */
bool host_lacks_process_in(const char *groups, const char *name, const char *argument);
