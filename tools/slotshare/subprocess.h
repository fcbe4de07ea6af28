/* SPDX-License-Identifier: MIT */
#pragma once
/** Read the output of another program. No shell is involved, because no program of ours may be able
 * to start one. */
#include <jansson.h>
#include <stdbool.h>
#include <stdio.h>
#include <sys/types.h>

/** Start a program from PATH or /usr/sbin, without input, and discard its errors.
 * @param child  set to its process, which the caller waits for
 * @return its output; NULL: no process was started, or there is no memory to read from it */
FILE *subprocess_open(const char *const *arguments, pid_t *child);

/** Like subprocess_open(), for a function of ours. Its result is the exit status of the child. */
FILE *subprocess_fork(int (*run)(const void *data), const void *data, pid_t *child);

/** In such a child: execute a program from PATH or /usr/sbin, and discard its errors.
 * @param input  a descriptor for its standard input; -1: none
 * @return an exit status, only if that fails */
int subprocess_exec(const char *const *arguments, int input);

/** Close its output, and wait for its end. @return false: it has failed */
bool subprocess_close(FILE *output, pid_t child);

/** Run a private command of a script, such as `slotshare postfix __problems`.
 * @return the JSON that it has printed; NULL: it has failed */
json_t *subprocess_ask_own_command(const char *script, const char *command);
