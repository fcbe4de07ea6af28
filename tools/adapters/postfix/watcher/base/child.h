/* SPDX-License-Identifier: MIT */
#pragma once
/** Run Postfix's commands. */
#include <stdbool.h>
#include <sys/types.h>

/** Start one of Postfix's commands. output: gets a pipe from its standard output; NULL: none
 * @return -1 and errno: it was not started */
pid_t child_start(const char *const *arguments, int *output);

/** Run one of Postfix's commands to its end.
 * @return its output, to be freed; NULL: it has failed, or has printed nothing */
char *child_run_and_capture_output(const char *const *arguments);

/** Return the last line that such a command has written to its standard error. */
const char *child_last_error(void);

/** Collect a command's exit status if it has ended, without waiting.
 * @param succeeded  set if it has ended; can be NULL
 * @return false: it still runs */
bool child_collect_if_ended(pid_t pid, bool *succeeded);
