/* SPDX-License-Identifier: MIT */
/* Run a program or a function in a child process, whose standard output is a pipe to the caller. */
#include "tools/slotshare/base/subprocess.h"

#include <fcntl.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

/* The input is a file in memory, because a pipe could fill while nobody reads the output. */
int subprocess_exec(const void *data) {
    const struct subprocess_program *program = data;

    const int input = memfd_create("question", MFD_CLOEXEC);
    if (input < 0 || (program->question != NULL && json_dumpfd(program->question, input, 0) != 0)) {
        return EXIT_FAILURE;
    }
    (void)lseek(input, 0, SEEK_SET);
    (void)dup2(input, STDIN_FILENO);
    (void)dup2(open("/dev/null", O_WRONLY | O_CLOEXEC), STDERR_FILENO);

    (void)execv(program->arguments[0], (char *const *)program->arguments);
    return EXIT_FAILURE;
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

json_t *subprocess_ask(const struct subprocess_program *program) {
    pid_t child;

    FILE *output = subprocess_fork(subprocess_exec, program, &child);
    if (output == NULL) {
        return NULL;
    }

    json_t *answer = json_loadf(output, 0, NULL);
    (void)subprocess_close(output, child);
    return answer;
}
