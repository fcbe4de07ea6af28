/* SPDX-License-Identifier: MIT */
/* Find the children of a process. Linux lists them separately for each of its threads, in the file
 * /proc/PID/task/TID/children, as process IDs with blanks between them. */
#include "tools/lib/children.h"

#include <glob.h>
#include <stdio.h>
#include <stdlib.h>

bool children_append_to_list(pid_t pid, pid_t *list, size_t *count, size_t capacity) {
    char text[64]; /* first the pattern of the files, then each number in them */
    glob_t files = {0};
    (void)snprintf(text, sizeof text, "/proc/%d/task/*/children", (int)pid);
    (void)glob(text, GLOB_NOSORT, NULL, &files);

    bool is_known = false;
    for (size_t i = 0; i < files.gl_pathc; i++) {
        FILE *file = fopen(files.gl_pathv[i], "re");
        if (file == NULL) {
            continue;
        }

        while (*count < capacity && fscanf(file, "%15s", text) == 1) {
            list[(*count)++] = (pid_t)strtol(text, NULL, 10);
        }
        (void)fclose(file);
        is_known = true;
    }

    globfree(&files);
    return is_known;
}
