/* SPDX-License-Identifier: MIT */
/*
 * Check that the limits in force on a single host are those of its configuration file (host.h). A
 * dry run of a reload counts the differences. There are two problems:
 *
 * - "two-files": a program has opened the segment with another file, whose limits were ignored.
 * - "file-refused": the file in force was edited and not loaded again, or is no longer valid.
 */
#include <errno.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "include/private/pauses.h"
#include "shm/monitor/health/host.h"

/* Count the differences between a file and the limits in force, and change nothing. */
enum { COUNT_DIFFERENCES = SLOTSHARE_RELOAD_DRY_RUN | SLOTSHARE_RELOAD_COUNT };

static bool is_regular_file(const char *path, struct stat *status) {
    return stat(path, status) == 0 && S_ISREG(status->st_mode);
}

/* A sandbox hides files outside /etc, so only a file in /etc is known to be missing. */
static bool may_be_hidden_by_sandbox(const char *path) {
    if (access(path, R_OK) == 0) {
        return false;
    }
    return errno != ENOENT || strncmp(path, "/etc/", strlen("/etc/")) != 0;
}

/* @return negative: the file cannot be loaded */
static int count_differences(slotshare *handle, const char *path, struct conf **parsed,
                             char changes[PROBLEM_PART_MAX]) {
    if (parsed == NULL) {
        return slotshare_reload_with(handle, path, COUNT_DIFFERENCES, changes, PROBLEM_PART_MAX);
    }

    struct conf *file = *parsed;
    *parsed = NULL;
    return slotshare_private_count_differences(handle, file, changes, PROBLEM_PART_MAX);
}

/* @param parsed  NULL: read the file */
static void check_files(const struct snapshot *snapshot, bool is_confined, struct conf **parsed,
                        struct problem_list *out) {
    char path_in_force[PATH_MAX] = "";
    char link[PATH_MAX];
    char other_path[PATH_MAX] = "";
    char changes[PROBLEM_PART_MAX] = "";
    char command[PROBLEM_PART_MAX];
    struct problem_facts facts = {.level = PROBLEM_WARNING, .command = command};

    (void)slotshare_file(snapshot->handle, path_in_force, sizeof path_in_force);
    if (snapshot->segment.stat.clustered || path_in_force[0] != '/') {
        return;
    }
    problem_write_reload_command(path_in_force, command);

    /* If a program has named another file than the one in force, a link beside the segment points
     * to that file (shm/api/own_config.h). */
    struct stat file;
    path_beside_segment(snapshot->segment.stat.path, "seg.ignored", link);
    const bool names_other_file = readlink(link, other_path, sizeof other_path - 1) > 0 &&
                                  strcmp(other_path, path_in_force) != 0;
    if (names_other_file && is_regular_file(other_path, &file) &&
        slotshare_reload_with(snapshot->handle, other_path, COUNT_DIFFERENCES, NULL, 0) > 0) {
        facts.kind = "two-files";
        facts.cost = "a segment has the limits of only one file";
        facts.advice = "name the same file everywhere, then";
        problem_add(out, &facts, "a program names %s, but %s is in force", other_path,
                    path_in_force);
    }

    if (is_confined && may_be_hidden_by_sandbox(path_in_force)) {
        return;
    }

    const int differences = count_differences(snapshot->handle, path_in_force, parsed, changes);
    if (differences != 0 &&
        problem_list_find(out, "file-refused", /* node = */ NULL, /* about = */ NULL) == NULL) {
        facts.kind = "file-refused";
        facts.about = PROBLEM_EDITED;
        facts.cost = changes;
        facts.advice = differences > 0 ? "load it" : "correct it, then load it";
        problem_add(out, &facts, "%s is not loaded", path_in_force);
    }
}

void host_check_files(const struct snapshot *snapshot, bool is_confined, struct problem_list *out) {
    check_files(snapshot, is_confined, /* parsed = */ NULL, out);
}

void host_check_parsed_file(const struct snapshot *snapshot, struct conf **parsed,
                            struct problem_list *out) {
    check_files(snapshot, /* is_confined = */ false, parsed, out);
}
