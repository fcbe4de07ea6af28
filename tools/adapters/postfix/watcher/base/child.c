/* SPDX-License-Identifier: MIT */
/*
 * Run postconf and postqueue as child processes. These documented commands are the watcher's only
 * way to query Postfix.
 *
 * All commands append their standard error to one file in memory, from which a warning can
 * quote the last line. */
#include <errno.h>
#include <fcntl.h>
#include <spawn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

#include "tools/adapters/postfix/watcher/base/child.h"

/* The standard error of all commands. It is a file, so that none of them blocks on it. */
static int error_file = -1;

/* Create the file at the first call, and empty it when it has grown too large. */
static void prepare_error_file(void) {
    enum { BYTES_MAX = 65536 }; /* Postfix's commands can warn at each call */

    if (error_file < 0) {
        error_file = memfd_create("errors", MFD_CLOEXEC);
        (void)fcntl(error_file, F_SETFL, O_APPEND);
    }
    if (lseek(error_file, 0, SEEK_END) > BYTES_MAX) {
        (void)!ftruncate(error_file, 0);
    }
}

const char *child_last_error(void) {
    enum { TAIL_BYTES = 512 }; /* a longer line loses its beginning */
    static char tail[TAIL_BYTES];
    const off_t from = lseek(error_file, 0, SEEK_END) - (off_t)sizeof tail;
    const ssize_t size = pread(error_file, tail, sizeof tail, from > 0 ? from : 0);
    if (size <= 1) {
        return "it gives no reason";
    }

    tail[size - 1] = '\0'; /* the newline that ends the last line */
    const char *newline = strrchr(tail, '\n');
    return newline != NULL ? newline + 1 : tail;
}

/* Start a command with the watcher's real group as its effective one: see switch_to_account()
 * in starter.c.
 * @param output  becomes its standard output; -1: it keeps the watcher's
 * @return 0, or a value of errno */
static int spawn_command(pid_t *pid, const char *const *arguments, int output) {
    posix_spawn_file_actions_t actions;
    posix_spawnattr_t attributes;

    (void)posix_spawn_file_actions_init(&actions); /* neither can fail in glibc */
    (void)posix_spawnattr_init(&attributes);
    (void)posix_spawnattr_setflags(&attributes, POSIX_SPAWN_RESETIDS);

    prepare_error_file();
    (void)posix_spawn_file_actions_adddup2(&actions, error_file, STDERR_FILENO);
    int error = 0;
    if (output >= 0) {
        error = posix_spawn_file_actions_adddup2(&actions, output, STDOUT_FILENO);
    }

    if (error == 0) {
        error = posix_spawnp(pid, arguments[0], &actions, &attributes, (char *const *)arguments,
                             environ);
    }
    if (error != 0) {
        (void)dprintf(error_file, "cannot run %s: %s\n", arguments[0], strerror(error));
    }

    (void)posix_spawnattr_destroy(&attributes);
    (void)posix_spawn_file_actions_destroy(&actions);
    return error;
}

pid_t child_start(const char *const *arguments, int *output) {
    enum { READ_END, WRITE_END };
    int ends[2] = {-1, -1};
    pid_t pid = -1;
    if (output != NULL && pipe2(ends, O_CLOEXEC) != 0) {
        return -1;
    }

    const int error = spawn_command(&pid, arguments, ends[WRITE_END]);
    if (output != NULL) {
        (void)close(ends[WRITE_END]);
        if (error == 0) {
            *output = ends[READ_END];
        } else {
            *output = -1;
            (void)close(ends[READ_END]);
        }
    }

    errno = error;
    return error == 0 ? pid : -1;
}

char *child_run_and_capture_output(const char *const *arguments) {
    char *text = NULL;
    size_t size = 0;
    int output;
    int status = -1;

    const pid_t pid = child_start(arguments, &output);
    if (pid < 0) {
        return NULL;
    }

    /* The output has no NUL, so getdelim() reads all of it. */
    bool has_text = false;
    FILE *file = fdopen(output, "r");
    if (file != NULL) {
        has_text = getdelim(&text, &size, '\0', file) > 0;
        (void)fclose(file);
    } else {
        (void)close(output);
    }

    while (waitpid(pid, &status, 0) < 0 && errno == EINTR) {
        /* wait again */
    }
    if (!has_text || status != 0) {
        free(text);
        return NULL;
    }
    return text;
}

bool child_collect_if_ended(pid_t pid, bool *succeeded) {
    int status = -1;
    const bool has_ended = waitpid(pid, &status, WNOHANG) != 0;

    if (has_ended && succeeded != NULL) {
        *succeeded = status == 0;
    }
    return has_ended;
}
