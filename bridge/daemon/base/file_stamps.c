/* SPDX-License-Identifier: MIT */
/*
 * Record the identity and the size of each configuration file, to notice later that one was
 * shortened in place.
 *
 * A program that writes a new file and renames it leaves a complete file, which has a new identity.
 * One that rewrites the old file keeps its identity, and may die halfway. The identity is the inode
 * number together with the time of creation.
 */
#include "bridge/daemon/base/file_stamps.h"

#include <dirent.h>
#include <fcntl.h>
#include <limits.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>

#include "base/time_units.h"
#include "conf/base/array.h"

struct file_stamp {
    uint64_t inode, size;
    /* When the file was created, because inode numbers are reused; 0: not known. */
    uint64_t born_ns;
};

/* Add the stamp of a regular file. Skip anything else. */
static void add_file_stamp(struct file_stamps *stamps, int directory_fd, const char *name) {
    struct statx file;

    if (statx(directory_fd, name, 0, STATX_BASIC_STATS | STATX_BTIME, &file) != 0 ||
        !S_ISREG(file.stx_mode)) {
        return;
    }

    struct file_stamp *stamp =
        array_add(&stamps->stamp, &stamps->count, &stamps->room, sizeof *stamp);
    if (stamp == NULL) {
        stamps->known = false;
        return;
    }

    const bool has_birth_time = (file.stx_mask & STATX_BTIME) != 0;
    const uint64_t born_ns = (uint64_t)file.stx_btime.tv_sec * NS_PER_S + file.stx_btime.tv_nsec;
    *stamp = (struct file_stamp){
        .inode = file.stx_ino, .size = file.stx_size, .born_ns = has_birth_time ? born_ns : 0};
}

void file_stamps_read(struct file_stamps *stamps, const char *path) {
    char drop_ins[PATH_MAX];

    stamps->count = 0;
    stamps->known = true;
    add_file_stamp(stamps, AT_FDCWD, path);
    if (stamps->count != 1) { /* the main file has no stamp */
        stamps->known = false;
    }

    (void)snprintf(drop_ins, sizeof drop_ins, "%s.d", path);
    DIR *directory = opendir(drop_ins);
    if (directory == NULL) {
        return;
    }

    for (;;) {
        const struct dirent *entry = readdir(directory);
        if (entry == NULL) {
            break;
        }
        add_file_stamp(stamps, dirfd(directory), entry->d_name);
    }
    (void)closedir(directory);
}

static bool was_shortened_in_place(const struct file_stamp *before, const struct file_stamp *now) {
    return now->inode == before->inode && now->born_ns == before->born_ns &&
           now->size < before->size;
}

bool file_stamps_show_truncation(const struct file_stamps *before, const char *path) {
    struct file_stamps now = {0};

    file_stamps_read(&now, path);

    bool truncated = !before->known || !now.known;
    for (size_t i = 0; i < before->count; i++) {
        for (size_t j = 0; j < now.count; j++) {
            if (!truncated && was_shortened_in_place(&before->stamp[i], &now.stamp[j])) {
                truncated = true;
            }
        }
    }

    free(now.stamp);
    return truncated;
}
