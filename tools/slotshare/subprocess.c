/* SPDX-License-Identifier: MIT */
/* Run a program or a function in a child process, whose standard output is a pipe to the caller. */
#include "tools/slotshare/subprocess.h"

#include <fcntl.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>

int subprocess_exec(const char *const *arguments, int input) {
    const int dev_null = open("/dev/null", O_RDWR | O_CLOEXEC);
    (void)dup2(input >= 0 ? input : dev_null, STDIN_FILENO);
    (void)dup2(dev_null, STDERR_FILENO);

    (void)execv(arguments[0], (char *const *)arguments);
    return EXIT_FAILURE;
}

static int exec_without_input(const void *arguments) {
    return subprocess_exec(arguments, /* input = */ -1);
}

FILE *subprocess_fork(int (*run)(const void *data), const void *data, pid_t *child) {
    int pipe_fds[2];

    /* Flush first, or the child would inherit the buffered output, and could write it into the
     * pipe. */
    if (fflush(stdout) != 0 || pipe2(pipe_fds, O_CLOEXEC) != 0) {
        return NULL;
    }

    *child = fork();
    if (*child == 0) {
        (void)close(pipe_fds[0]);
        _exit(dup2(pipe_fds[1], STDOUT_FILENO) >= 0 ? run(data) : EXIT_FAILURE);
    }

    (void)close(pipe_fds[1]);
    FILE *output = *child > 0 ? fdopen(pipe_fds[0], "r") : NULL;
    if (output == NULL) {
        (void)close(pipe_fds[0]);
    }
    return output;
}

bool subprocess_close(FILE *output, pid_t child) {
    int status = -1;
    (void)fclose(output);
    return waitpid(child, &status, 0) == child && status == 0;
}

void subprocess_find_own_program(char path[PATH_MAX]) {
    const ssize_t length = readlink("/proc/self/exe", path, PATH_MAX - 1);
    path[length > 0 ? length : 0] = '\0';
}

json_t *subprocess_ask_own_command(const char *script, const char *command) {
    char own_path[PATH_MAX];
    pid_t child;

    subprocess_find_own_program(own_path);
    FILE *output = subprocess_fork(exec_without_input,
                                   (const char *const[]){own_path, script, command, NULL}, &child);
    if (output == NULL) {
        return NULL;
    }

    json_t *answer = json_loadf(output, 0, NULL);
    (void)subprocess_close(output, child);
    return answer;
}
