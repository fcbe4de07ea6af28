/* SPDX-License-Identifier: MIT */
#include "tools/slotshare/subprocess.h"

#include <fcntl.h>
#include <limits.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>

static int exec_from_path_or_sbin(const void *data) {
    char *const *arguments = data;
    char path[PATH_MAX];
    const int nothing = open("/dev/null", O_RDWR | O_CLOEXEC);
    (void)dup2(nothing, STDIN_FILENO);
    (void)dup2(nothing, STDERR_FILENO);
    (void)snprintf(path, sizeof path, "/usr/sbin/%s", arguments[0]);
    (void)execvp(arguments[0], arguments);
    (void)execv(path, arguments);
    return EXIT_FAILURE;
}

FILE *subprocess_open(const char *const *arguments, pid_t *child) {
    return subprocess_fork(exec_from_path_or_sbin, arguments, child);
}

FILE *subprocess_fork(int (*run)(const void *data), const void *data, pid_t *child) {
    int ends[2];
    if (fflush(stdout) != 0 || pipe2(ends, O_CLOEXEC) != 0) {
        return NULL;
    }
    *child = fork();
    if (*child == 0) {
        (void)close(ends[0]);
        _exit(dup2(ends[1], STDOUT_FILENO) >= 0 ? run(data) : EXIT_FAILURE);
    }
    (void)close(ends[1]);
    FILE *output = *child > 0 ? fdopen(ends[0], "r") : NULL;
    if (output == NULL) {
        (void)close(ends[0]);
    }
    return output;
}

bool subprocess_close(FILE *output, pid_t child) {
    int status = -1;
    (void)fclose(output);
    return waitpid(child, &status, 0) == child && status == 0;
}
