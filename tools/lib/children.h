/* SPDX-License-Identifier: MIT */
#pragma once
/** Find the children of a process in /proc. Thread-safe. */
#include <stdbool.h>
#include <sys/types.h>

/** Append the children of all threads of a process to `list`, which has `*count` entries, and room
 * for `capacity`. Further children are left out.
 * @return false: they are not known, because the process has ended or the kernel has no lists */
bool children_append_to_list(pid_t pid, pid_t *list, size_t *count, size_t capacity);
