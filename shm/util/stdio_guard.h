/* SPDX-License-Identifier: MIT */
#pragma once

/**
 * Open standard input, output and error on /dev/null if they are closed. Call this first in main().
 * Otherwise the next file that the program opens could become standard error. All messages would go
 * into that file, possibly the lock file of a segment.
 */
void stdio_guard_open(void);
