/* SPDX-License-Identifier: MIT */
/*
 * Run postconf and postqueue as child processes. These documented commands are the watcher's only
 * way to query Postfix.
 */
#include <errno.h>
#include <fcntl.h>
#include <spawn.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>

#include "tools/slotshare-watcher/watcher.h"

pid_t child_start(const char *const *arguments, int *output) {
    posix_spawn_file_actions_t actions;
    int ends[2] = {-1, -1};
    pid_t pid = -1;
    if (output != NULL && pipe2(ends, O_CLOEXEC) != 0) {
        return -1;
    }
    int error = posix_spawn_file_actions_init(&actions);
    if (error == 0) {
        error =
            output != NULL ? posix_spawn_file_actions_adddup2(&actions, ends[1], STDOUT_FILENO) : 0;
        error = error != 0 ? error
                           : posix_spawnp(&pid, arguments[0], &actions, NULL,
                                          (char *const *)arguments, environ);
        (void)posix_spawn_file_actions_destroy(&actions);
    }
    if (output != NULL) {
        (void)close(ends[1]);
        *output = error == 0 ? ends[0] : -1;
        if (error != 0) {
            (void)close(ends[0]);
        }
    }
    errno = error;
    return error == 0 ? pid : -1;
}

char *child_read(const char *const *arguments) {
    char *text = NULL;
    size_t size = 0;
    int output;
    int status = -1;
    const pid_t pid = child_start(arguments, &output);
    if (pid < 0) {
        return NULL;
    }
    FILE *file = fdopen(output, "r");
    const bool has_text = file != NULL && getdelim(&text, &size, '\0', file) > 0;
    (void)(file != NULL ? fclose(file) : close(output));
    while (waitpid(pid, &status, 0) < 0 && errno == EINTR) {
    }
    if (!has_text || status != 0) {
        free(text);
        return NULL;
    }
    return text;
}

bool child_has_ended(pid_t pid, bool *succeeded) {
    int status = -1;
    const bool has_ended = waitpid(pid, &status, WNOHANG) != 0;
    if (has_ended && succeeded != NULL) {
        *succeeded = status == 0;
    }
    return has_ended;
}
