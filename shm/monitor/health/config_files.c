/* SPDX-License-Identifier: MIT */
/* Check that the limits of a single host are those of its file (host.h). */
#include <errno.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "shm/monitor/health/host.h"

enum { COMPARE = SLOTSHARE_RELOAD_DRY_RUN | SLOTSHARE_RELOAD_COUNT };

void host_check_files(const struct snapshot *snapshot, bool is_confined, struct problem_list *out) {
    char path[PATH_MAX] = "", mark[PATH_MAX], ignored[PATH_MAX] = "";
    char changes[PROBLEM_PART_MAX] = "", command[PROBLEM_PART_MAX];
    struct problem_facts facts = {.level = PROBLEM_WARNING, .command = command};
    (void)slotshare_file(snapshot->handle, path, sizeof path);
    if (snapshot->segment.stat.clustered || path[0] != '/') {
        return;
    }
    problem_write_reload_command(path, command);

    /* A program has named another file than the one in force: shm/api/own_config.h. */
    struct stat file;
    path_beside_segment(snapshot->segment.stat.path, "seg.ignored", mark);
    if (readlink(mark, ignored, sizeof ignored - 1) > 0 && strcmp(ignored, path) != 0 &&
        stat(ignored, &file) == 0 && S_ISREG(file.st_mode) &&
        slotshare_reload_with(snapshot->handle, ignored, COMPARE, NULL, 0) > 0) {
        facts.kind = "two-files";
        facts.cost = "a segment has the limits of only one file";
        facts.advice = "name the same file everywhere, then";
        problem_add(out, &facts, "a program names %s, but %s is in force", ignored, path);
    }

    if (is_confined && access(path, R_OK) != 0 &&
        (errno != ENOENT || strncmp(path, "/etc/", strlen("/etc/")) != 0)) {
        return;
    }
    const int differences =
        slotshare_reload_with(snapshot->handle, path, COMPARE, changes, sizeof changes);
    if (differences != 0 && problem_list_find(out, "file-refused", NULL, NULL) == NULL) {
        facts.kind = "file-refused";
        facts.about = PROBLEM_EDITED;
        facts.cost = changes;
        facts.advice = differences > 0 ? "load it" : "correct it, then load it";
        problem_add(out, &facts, "%s is not loaded", path);
    }
}
