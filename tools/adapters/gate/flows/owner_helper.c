/* SPDX-License-Identifier: MIT */
/* The gate's privileged helper, a child process that searches /proc for the process of a socket.
 * It answers one question at a time (owner_helper.h), and exits when the gate closes their socket.
 *
 * A process can end at any time, and then its files in /proc cannot be opened. The helper treats
 * it as a process without sockets: calls on a descriptor of -1 just fail. */
#include "tools/adapters/gate/flows/owner_helper.h"

#include <dirent.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "shm/system/sock_diag.h"
#include "shm/system/syscalls.h"
#include "shm/util/text.h"
#include "tools/adapters/lib/service/keeper.h"
#include "tools/lib/children.h"

/* Return the descriptor of the next socket in the directory /proc/PID/fd, and set its inode.
 * Return -1 if there is none, or if `files` is NULL. */
static int next_socket_of_process(DIR *files, uint32_t *inode) {
    for (const struct dirent *file; files != NULL && (file = readdir(files)) != NULL;) {
        *inode = read_socket_inode_link(dirfd(files), file->d_name);
        if (*inode != 0) {
            return (int)strtol(file->d_name, NULL, 10);
        }
    }
    return -1;
}

static DIR *open_proc_fd_directory(pid_t pid) {
    char path[PATH_BYTES];
    (void)snprintf(path, sizeof path, "/proc/%d/fd", (int)pid);
    return opendir(path);
}

static bool process_has_socket(pid_t pid, uint32_t wanted) {
    DIR *files = open_proc_fd_directory(pid);
    uint32_t inode = 0;

    while (inode != wanted && next_socket_of_process(files, &inode) >= 0) {
        /* skip the other sockets */
    }

    if (files != NULL) {
        (void)closedir(files);
    }
    return inode == wanted;
}

static bool is_new_pid(const pid_t *pids, size_t count, pid_t pid) {
    while (count > 0 && pids[count - 1] != pid) {
        count--;
    }
    return count == 0;
}

/* List the processes that are connected to slotshare-socket, and return their number.
 * SO_PEERCRED names the process at the other end of a socket, so this takes a copy of each of
 * the service's sockets. A socket that cannot be copied is skipped, because getsockopt() fails. */
static size_t list_socket_service_clients(const struct question *question, pid_t *pids,
                                          size_t capacity) {
    const int service = (int)syscall(SYS_pidfd_open, question->pid, 0);
    DIR *files = open_proc_fd_directory(question->pid);
    uint32_t inode;
    size_t count = 0;

    for (int fd; count < capacity && (fd = next_socket_of_process(files, &inode)) >= 0;) {
        const int copy = (int)syscall(SYS_pidfd_getfd, service, fd, 0);
        struct ucred peer;
        socklen_t size = sizeof peer;
        if (getsockopt(copy, SOL_SOCKET, SO_PEERCRED, &peer, &size) == 0 && peer.pid > 0 &&
            may_own_socket(peer.uid, question) && is_new_pid(pids, count, peer.pid)) {
            pids[count++] = peer.pid;
        }
        (void)close(copy);
    }

    if (files != NULL) {
        (void)closedir(files);
    }
    (void)close(service);
    return count;
}

/* Search the process, or the clients of slotshare-socket, and their descendants, breadth first. */
static bool process_tree_has_socket(const struct question *question) {
    enum { FAMILY_MAX = 256 };
    pid_t family[FAMILY_MAX] = {question->pid};
    size_t count =
        question->is_service ? list_socket_service_clients(question, family, FAMILY_MAX) : 1;

    for (size_t i = 0; i < count; i++) {
        if (process_has_socket(family[i], question->inode)) {
            return true;
        }
        (void)children_append_to_list(family[i], family, &count, FAMILY_MAX);
    }
    return false;
}

struct sibling_search {
    int socket_budget; /* for all processes together, so that a million sockets do not stall the
                          gate */
    int best_index;    /* index into `others`; SIBLINGS_MAX: none */
};

/* Return whether this process has the socket of the question. Set `search->best_index` to the
 * lowest index in `question->others` of a socket that it has. Each socket that is read costs one of
 * `search->socket_budget`. If that runs out, both results cover only the sockets read so far, and
 * all later processes count as having none. Each call overwrites `best_index`, so the caller must
 * stop at the first process that has the socket. */
static bool search_process_for_socket(pid_t pid, const struct question *question,
                                      struct sibling_search *search) {
    DIR *files = open_proc_fd_directory(pid);
    struct stat process;
    uint32_t inode;
    bool found = false;

    search->best_index = SIBLINGS_MAX;
    if (files == NULL) {
        return false;
    }

    const bool may_own =
        fstat(dirfd(files), &process) == 0 && may_own_socket(process.st_uid, question);
    while (may_own && search->socket_budget-- > 0 && next_socket_of_process(files, &inode) >= 0) {
        found = found || inode == question->inode;

        /* Only an index below the best one so far matters. A match becomes the new bound, which
         * ends this loop. */
        for (int i = 0; i < search->best_index; i++) {
            search->best_index = question->others[i] == inode ? i : search->best_index;
        }
    }
    (void)closedir(files);
    return found;
}

/* Answer the question for a sibling. The socket's process is most likely the last one that was
 * found, or else a young one, so /proc is searched from the highest pid downwards. The loop runs
 * to its end in any case, because it frees the entries. */
static int find_socket_of_same_process(const struct question *question) {
    enum { SOCKETS_MAX = 50000 };
    static pid_t last_found_pid; /* at first 0, which /proc does not have */
    struct sibling_search search = {.socket_budget = SOCKETS_MAX};
    struct dirent **entries = NULL;

    bool found = search_process_for_socket(last_found_pid, question, &search);

    /* `i` counts down from the number of entries in /proc. The loop does not run if
     * `last_found_pid` had the socket, or if scandir() returns -1. Entries that are no processes
     * give a pid of 0. */
    for (int i = found ? 0 : scandir("/proc", &entries, NULL, versionsort); i-- > 0;) {
        const pid_t pid = (pid_t)strtol(entries[i]->d_name, NULL, 10);
        if (!found && pid > 0 && search_process_for_socket(pid, question, &search)) {
            found = true;
            last_found_pid = pid;
        }
        free(entries[i]);
    }

    free((void *)entries);
    return found && search.best_index < SIBLINGS_MAX ? search.best_index : NO_SIBLING;
}

bool owner_helper_start(int gate) {
    struct question question;

    const pid_t child = fork();
    if (child != 0) {
        return child > 0;
    }

    (void)prctl(PR_SET_NAME, "slotshare-find");
    keeper_redirect_stdio_to_null();
    keeper_close_other_descriptors(&gate, 1);

    while (read(gate, &question, sizeof question) == sizeof question) {
        _Static_assert(HAS_SOCKET == true,
                       "process_tree_has_socket() returns the answer as a bool");
        const int answer = question.pid != ASK_FOR_SIBLING ? process_tree_has_socket(&question)
                                                           : find_socket_of_same_process(&question);
        (void)send(gate, &answer, sizeof answer, MSG_NOSIGNAL);
    }
    _exit(0);
}
