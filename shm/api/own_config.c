/* SPDX-License-Identifier: MIT */
/* Keep the two symbolic links that decide which configuration file a single host's segment
 * follows. */
#include "shm/api/own_config.h"

#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "shm/api/handle.h"

/* The path of a link, in a structure so that a function can return it. */
struct mark {
    char path[sizeof((struct segment *)NULL)->path + sizeof ".unclaimed"];
};

static struct mark mark_of(const struct segment *segment, const char *kind) {
    struct mark mark;
    (void)snprintf(mark.path, sizeof mark.path, "%s.%s", segment->path, kind);
    return mark;
}

static bool is_in_force(const struct segment *segment, const struct stat *file) {
    const struct ruleset rules = segment_rules(segment, NULL);
    struct stat in_force;

    if (stat(ruleset_summary(&rules).file, &in_force) != 0) {
        return false;
    }
    return in_force.st_dev == file->st_dev && in_force.st_ino == file->st_ino;
}

void own_config_mark_unclaimed(const struct segment *segment, const char *config) {
    (void)!symlink(config, mark_of(segment, "unclaimed").path);
}

void own_config_mark_claimed(const struct segment *segment) {
    (void)unlink(mark_of(segment, "unclaimed").path);
}

void own_config_claim_segment(slotshare *handle, const char *config) {
    const struct segment *segment = &handle->segment;
    const struct mark unclaimed = mark_of(segment, "unclaimed");
    char path[PATH_MAX];
    struct stat file;

    if (segment_is_clustered(segment) || stat(config, &file) != 0 || !S_ISREG(file.st_mode)) {
        return;
    }
    if (is_in_force(segment, &file)) {
        (void)unlink(unclaimed.path);
        return;
    }
    if (realpath(config, path) == NULL) {
        return;
    }

    /* The reload removes the mark only at its end, so programs that start together all see their
     * limits. */
    const bool is_unclaimed = lstat(unclaimed.path, &file) == 0;
    if (is_unclaimed && slotshare_reload(handle, path, NULL, 0) == SLOTSHARE_OK) {
        return;
    }

    (void)!symlink(path, mark_of(segment, "ignored").path);
}

void own_config_remove_marks(const struct segment *segment) {
    own_config_mark_claimed(segment);
    (void)unlink(mark_of(segment, "ignored").path);
}
