/* SPDX-License-Identifier: MIT */
/* Run the watcher's starter, unless this Postfix has one. master(8) starts each daemon as root in
 * the queue directory, so this happens before the daemon's main(), which gives that up. */
#include <errno.h>
#include <limits.h>
#include <spawn.h>
#include <stdio.h>
#include <string.h>
#include <sys/wait.h>

#include "tools/adapters/postfix/lib/starter.h"
#include "tools/adapters/postfix/shim/shim.h"

/* master(8) leads the process group of its daemons. */
static bool is_daemon_of_master(void) {
    return geteuid() == 0 && getppid() == getpgrp() && access("pid/master.pid", F_OK) == 0;
}

/* Find the program by its path relative to this library. */
static bool find_watcher_program(char out[PATH_MAX]) {
    char directory[PATH_MAX];
    Dl_info library;
    if (dladdr(shim_service, &library) == 0 || realpath(library.dli_fname, directory) == NULL) {
        return false;
    }
    *strrchr(directory, '/') = '\0';

    char path[PATH_MAX + sizeof LIBDIR_TO_WATCHER];
    (void)snprintf(path, sizeof path, "%s/%s", directory, LIBDIR_TO_WATCHER);
    return realpath(path, out) != NULL && access(out, X_OK) == 0;
}

void starter_ensure_running(void) {
    char path[PATH_MAX];
    posix_spawn_file_actions_t actions;
    pid_t pid;

    /* Under SELinux, only some daemons may run the starter. The others must leave the lock to
     * those. */
    if (!is_daemon_of_master() || !find_watcher_program(path)) {
        return;
    }

    const int lock = watcher_directory_lock();
    if (lock < 0) {
        return;
    }

    /* The starter gets the lock as its standard input. */
    if (posix_spawn_file_actions_init(&actions) == 0) {
        if (posix_spawn_file_actions_adddup2(&actions, lock, STDIN_FILENO) == 0 &&
            posix_spawn(&pid, path, &actions, NULL, (char *[]){path, NULL}, environ) == 0) {
            /* Its first process exits as soon as the watcher's socket listens. */
            while (waitpid(pid, NULL, 0) < 0 && errno == EINTR) {
            }
        }
        (void)posix_spawn_file_actions_destroy(&actions);
    }
    (void)close(lock);
}
