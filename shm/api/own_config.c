/* SPDX-License-Identifier: MIT */
/*
 * Decide which configuration file the segment of a single host follows, when the bridge and the
 * programs name different ones. The state is in two *marks*, symbolic links beside the segment:
 *
 *   NAME.seg.unclaimed  points to the bridge's file, which the first program's file may replace
 *   NAME.seg.ignored    points to a program's file that was not loaded, for `slotshare status`
 *
 * Failures to create or remove a mark are ignored.
 */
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

static struct mark mark_path(const struct segment *segment, const char *kind) {
    struct mark mark;
    (void)snprintf(mark.path, sizeof mark.path, "%s.%s", segment->path, kind);
    return mark;
}

/* Return whether the limits in force were loaded from this file, under whatever path. */
static bool is_in_force(const struct segment *segment, const struct stat *file) {
    const struct ruleset rules = segment_rules(segment, NULL);
    struct stat in_force;

    if (stat(ruleset_summary(&rules).file, &in_force) != 0) {
        return false;
    }
    return in_force.st_dev == file->st_dev && in_force.st_ino == file->st_ino;
}

void own_config_mark_unclaimed(const struct segment *segment, const char *config) {
    (void)!symlink(config, mark_path(segment, "unclaimed").path);
}

void own_config_mark_claimed(const struct segment *segment) {
    (void)unlink(mark_path(segment, "unclaimed").path);
}

void own_config_claim_segment(slotshare *handle, const char *config) {
    const struct segment *segment = &handle->segment;
    const struct mark unclaimed = mark_path(segment, "unclaimed");
    char path[PATH_MAX];
    struct stat file;

    if (segment_is_clustered(segment) || stat(config, &file) != 0 || !S_ISREG(file.st_mode)) {
        return;
    }
    if (is_in_force(segment, &file)) { /* the program claims the bridge's own file */
        (void)unlink(unclaimed.path);
        return;
    }
    if (realpath(config, path) == NULL) {
        return;
    }

    /* The reload removes the mark only when it is complete. So a program that starts at the same
     * time still finds the mark, and does not go on before limits are loaded. */
    const bool is_unclaimed = lstat(unclaimed.path, &file) == 0;
    if (is_unclaimed && slotshare_reload(handle, path, NULL, 0) == SLOTSHARE_OK) {
        return;
    }

    (void)!symlink(path, mark_path(segment, "ignored").path);
}

void own_config_remove_marks(const struct segment *segment) {
    own_config_mark_claimed(segment);
    (void)unlink(mark_path(segment, "ignored").path);
}
