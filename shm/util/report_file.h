/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * A holder of slots passes what only it knows to `slotshare status` in a *report*: a text file
 * beside the segment. The holder locks the file while it runs, so a reader can tell a current
 * report from that of a holder that has ended.
 */
#include <stdbool.h>
#include <stddef.h>
#include <sys/types.h>

/** Open a file in the segment's directory for reading and writing. Other users can write to that
 * directory, so anything but this user's own file with this mode is replaced.
 * @return -1, and errno */
int report_open_owned_file(const char *path, mode_t mode);

enum report_lock {
    REPORT_LOCK_OF_PROCESS, /**< no child inherits it, but closing any descriptor ends it */
    REPORT_LOCK_OF_FILE     /**< for a process that also reads its report, and does not fork */
};

/** Open a report, and lock it. @return -1, and errno */
int report_open(const char *path, enum report_lock kind);

/** Replace the text of an open report. @return false, and errno */
bool report_write(int fd, const char *text, size_t size);
