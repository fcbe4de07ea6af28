/* SPDX-License-Identifier: MIT */
#include "tools/slotshare/subprocess.h"

#include <fcntl.h>
#include <limits.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>

_Noreturn static void execute(const char *const *arguments, int out) {
    char path[PATH_MAX];
    const int nothing = open("/dev/null", O_RDWR | O_CLOEXEC);
    (void)dup2(nothing, STDIN_FILENO);
    (void)dup2(out, STDOUT_FILENO);
    (void)dup2(nothing, STDERR_FILENO);
    (void)snprintf(path, sizeof path, "/usr/sbin/%s", arguments[0]);
    (void)execvp(arguments[0], (char *const *)arguments);
    (void)execv(path, (char *const *)arguments);
    _exit(EXIT_FAILURE);
}

FILE *subprocess_open(const char *const *arguments, pid_t *child) {
    int ends[2];
    if (pipe2(ends, O_CLOEXEC) != 0) {
        return NULL;
    }
    *child = fork();
    if (*child == 0) {
        execute(arguments, ends[1]);
    }
    (void)close(ends[1]);
    FILE *output = *child > 0 ? fdopen(ends[0], "r") : NULL;
    if (output == NULL) {
        (void)close(ends[0]);
    }
    return output;
}

void subprocess_close(FILE *output, pid_t child) {
    (void)fclose(output);
    (void)waitpid(child, NULL, 0);
}
