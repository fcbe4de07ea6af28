/* SPDX-License-Identifier: MIT */
#include "bridge/daemon/base/file_stamps.h"

#include <dirent.h>
#include <fcntl.h>
#include <limits.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>

#include "conf/base/array.h"

struct file_stamp {
    uint64_t inode, size;
    /* When the file was created, because inode numbers are reused; 0: not known. */
    uint64_t born_ns;
};

static void add_file_stamp(struct file_stamps *stamps, int directory, const char *name) {
    struct statx file;
    if (statx(directory, name, 0, STATX_BASIC_STATS | STATX_BTIME, &file) != 0 ||
        !S_ISREG(file.stx_mode)) {
        return;
    }
    struct file_stamp *stamp =
        array_add(&stamps->stamp, &stamps->count, &stamps->room, sizeof *stamp);
    if (stamp == NULL) {
        stamps->known = false;
        return;
    }
    const uint64_t born = (uint64_t)file.stx_btime.tv_sec * 1000000000 + file.stx_btime.tv_nsec;
    *stamp = (struct file_stamp){.inode = file.stx_ino,
                                 .size = file.stx_size,
                                 .born_ns = file.stx_mask & STATX_BTIME ? born : 0};
}

void file_stamps_read(struct file_stamps *stamps, const char *path) {
    char drop_ins[PATH_MAX];
    stamps->count = 0;
    stamps->known = true;
    add_file_stamp(stamps, AT_FDCWD, path);
    stamps->known = stamps->known && stamps->count == 1;
    (void)snprintf(drop_ins, sizeof drop_ins, "%s.d", path);
    DIR *directory = opendir(drop_ins);
    if (directory == NULL) {
        return;
    }
    for (const struct dirent *entry; (entry = readdir(directory)) != NULL;) {
        add_file_stamp(stamps, dirfd(directory), entry->d_name);
    }
    (void)closedir(directory);
}

bool file_stamps_show_truncation(const struct file_stamps *before, const char *path) {
    struct file_stamps now = {0};
    file_stamps_read(&now, path);
    bool shrunk = !before->known || !now.known;
    for (size_t i = 0; i < before->count; i++) {
        for (size_t j = 0; j < now.count; j++) {
            const struct file_stamp *was = &before->stamp[i];
            const struct file_stamp *is = &now.stamp[j];
            shrunk = shrunk || (is->inode == was->inode && is->born_ns == was->born_ns &&
                                is->size < was->size);
        }
    }
    free(now.stamp);
    return shrunk;
}
