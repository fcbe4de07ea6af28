/* SPDX-License-Identifier: MIT */
/* Make sure that this Postfix has a watcher, the service that holds its slots.
 *
 * The watcher is run by the *starter*, a process of the program slotshare-watcher that holds a lock
 * on the watcher's directory. So a daemon that gets this lock knows that there is no starter, and
 * runs one. master(8) starts each daemon as root in the queue directory, and the daemon's main()
 * gives up root. So this code runs before main(). */
#include <errno.h>
#include <limits.h>
#include <spawn.h>
#include <stdio.h>
#include <string.h>
#include <sys/wait.h>

#include "tools/adapters/postfix/lib/starter.h"
#include "tools/adapters/postfix/shim/shim.h"

/* Has master(8) started this process? It leads the process group of its daemons. */
static bool is_daemon_of_master(void) {
    return geteuid() == 0 && getppid() == getpgrp() && access("pid/master.pid", F_OK) == 0;
}

/* Find the program by its path relative to this library. */
static bool find_watcher_program(char out[PATH_MAX]) {
    char directory[PATH_MAX];
    Dl_info library;

    /* Any object of this library serves to find its file. */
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

    /* Under SELinux, only some daemons may run the starter. The others must not take the lock, so
     * access to the program is checked first. */
    if (!is_daemon_of_master() || !find_watcher_program(path)) {
        return;
    }

    const int lock = watcher_directory_lock();
    if (lock < 0) { /* usually, because a starter has it */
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
