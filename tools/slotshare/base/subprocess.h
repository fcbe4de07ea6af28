/* SPDX-License-Identifier: MIT */
#pragma once
/** Read the output of another program. No shell is involved, because no program of ours may be able
 * to start one. */
#include <jansson.h>
#include <limits.h>
#include <stdbool.h>
#include <stdio.h>
#include <sys/types.h>

/** Run a function in a child process. Its result is the exit status of the child.
 * @param child  set to its process, which the caller waits for
 * @return its output; NULL: no process was started, or there is no memory to read from it */
FILE *subprocess_fork(int (*run)(const void *data), const void *data, pid_t *child);

struct subprocess_program {
    const char *const *arguments; /**< the first is its path */
    const json_t *question;       /**< its standard input; can be NULL */
};

/** In such a child: execute a struct subprocess_program, and discard its errors.
 * @return an exit status, only if that fails */
int subprocess_exec(const void *data);

/** Close its output, and wait for its end. @return false: it has failed */
bool subprocess_close(FILE *output, pid_t child);

/** Write the path of this program; "": unknown. */
void subprocess_find_own_program(char path[PATH_MAX]);

/** Run a program without a time limit. @return the JSON that it has printed; NULL: it has failed */
json_t *subprocess_ask(const struct subprocess_program *program);
