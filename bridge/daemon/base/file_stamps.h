/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The identities and sizes of slotshare.ini and its drop-ins at one moment. They distinguish a file
 * that was shortened in place, whose writer may have died, from one that a complete file has
 * replaced.
 */
#include <stdbool.h>
#include <stddef.h>

struct file_stamps {
    struct file_stamp *stamp;
    size_t count, room;
    bool known; /**< false: never read, the main file is missing, or out of memory */
};

/** Replace the stamps by those of the file at this path, and of all files in PATH.d. */
void file_stamps_read(struct file_stamps *stamps, const char *path);

/** Return whether one of these files was shortened in place since, or the stamps are unknown. */
bool file_stamps_show_truncation(const struct file_stamps *before, const char *path);
