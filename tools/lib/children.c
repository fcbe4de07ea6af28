/* SPDX-License-Identifier: MIT */
#include "tools/lib/children.h"

#include <glob.h>
#include <stdio.h>
#include <stdlib.h>

bool add_children_of_process(pid_t pid, pid_t *list, size_t *count, size_t room) {
    char text[64];
    glob_t threads = {0};
    bool is_known = false;
    (void)snprintf(text, sizeof text, "/proc/%d/task/*/children", (int)pid);
    (void)glob(text, GLOB_NOSORT, NULL, &threads);
    for (size_t i = 0; i < threads.gl_pathc; i++) {
        FILE *file = fopen(threads.gl_pathv[i], "re");
        while (file != NULL && *count < room && fscanf(file, "%15s", text) == 1) {
            list[(*count)++] = (pid_t)strtol(text, NULL, 10);
        }
        if (file != NULL) {
            is_known = true;
            (void)fclose(file);
        }
    }
    globfree(&threads);
    return is_known;
}
