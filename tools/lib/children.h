/* SPDX-License-Identifier: MIT */
#pragma once
/** Find the children of a process in /proc. Thread-safe. */
#include <stdbool.h>
#include <sys/types.h>

/** Add those of all its threads to a list with `*count` entries, as far as it has room.
 * @return false: they are not known, because the process has ended or the kernel has no lists */
bool add_children_of_process(pid_t pid, pid_t *list, size_t *count, size_t capacity);
