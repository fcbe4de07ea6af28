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
#include <string.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

#include "tools/adapters/postfix/watcher/base/child.h"

/* The standard error of all commands. It is a file, so that none of them blocks on it. */
static int errors = -1;

static void prepare_error_file(void) {
    enum { BYTES_MAX = 65536 }; /* Postfix's commands can warn at each call */

    if (errors < 0) {
        errors = memfd_create("errors", MFD_CLOEXEC);
        (void)fcntl(errors, F_SETFL, O_APPEND);
    }
    if (lseek(errors, 0, SEEK_END) > BYTES_MAX) {
        (void)!ftruncate(errors, 0);
    }
}

const char *child_last_error(void) {
    static char tail[512];
    const off_t from = lseek(errors, 0, SEEK_END) - (off_t)sizeof tail;
    const ssize_t size = pread(errors, tail, sizeof tail, from > 0 ? from : 0);
    if (size <= 1) {
        return "it gives no reason";
    }

    tail[size - 1] = '\0'; /* the newline that ends the last line */
    const char *newline = strrchr(tail, '\n');
    return newline != NULL ? newline + 1 : tail;
}

/* The command gets the watcher's real group as its effective one: see switch_to_account() in
 * starter.c.
 * @return 0, or the number of an error */
static int spawn_command(pid_t *pid, const char *const *arguments, int output) {
    posix_spawn_file_actions_t actions;
    posix_spawnattr_t attributes;

    (void)posix_spawn_file_actions_init(&actions); /* neither can fail in glibc */
    (void)posix_spawnattr_init(&attributes);
    (void)posix_spawnattr_setflags(&attributes, POSIX_SPAWN_RESETIDS);

    prepare_error_file();
    (void)posix_spawn_file_actions_adddup2(&actions, errors, STDERR_FILENO);
    int error = 0;
    if (output >= 0) {
        error = posix_spawn_file_actions_adddup2(&actions, output, STDOUT_FILENO);
    }

    if (error == 0) {
        error = posix_spawnp(pid, arguments[0], &actions, &attributes, (char *const *)arguments,
                             environ);
    }
    if (error != 0) {
        (void)dprintf(errors, "cannot run %s: %s\n", arguments[0], strerror(error));
    }

    (void)posix_spawnattr_destroy(&attributes);
    (void)posix_spawn_file_actions_destroy(&actions);
    return error;
}

pid_t child_start(const char *const *arguments, int *output) {
    int ends[2] = {-1, -1};
    pid_t pid = -1;
    if (output != NULL && pipe2(ends, O_CLOEXEC) != 0) {
        return -1;
    }

    const int error = spawn_command(&pid, arguments, ends[1]);
    if (output != NULL) {
        (void)close(ends[1]);
        if (error == 0) {
            *output = ends[0];
        } else {
            *output = -1;
            (void)close(ends[0]);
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
