/* SPDX-License-Identifier: MIT */
/*
 * Walk the tree of this process's descendants in /proc, and inspect the state and the sockets of
 * each one. The result is the highest `enum descendants` of any of them.
 *
 * `slotshare run` releases its slot if they are idle, so every doubt counts as a connection: a
 * process that cannot be inspected, or more processes than fit into the list.
 */
#include "tools/slotshare/base/descendants.h"

#include <dirent.h>
#include <errno.h>
#include <limits.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/xattr.h>
#include <unistd.h>

#include "shm/system/sock_diag.h"
#include "shm/util/text.h"
#include "tools/lib/children.h"

enum { PROCESSES_MAX = 1024, PROC_PATH_MAX = 64 + NAME_MAX };

/* A breadth-first search of the descendants. */
struct walk {
    pid_t pid[PROCESSES_MAX]; /* the processes that have been found so far */
    size_t count;
    uint32_t ignored_inode;    /* a socket that does not count */
    enum descendants activity; /* the highest of any process so far */
};

static void note_activity(struct walk *walk, enum descendants activity) {
    if (activity > walk->activity) {
        walk->activity = activity;
    }
}

/* Note that a file in /proc could not be read, for the reason in errno. A process that has just
 * ended has no connection. After any other error, assume that it has one. */
static void note_failed_inspection(struct walk *walk) {
    const bool has_ended = errno == ENOENT || errno == ESRCH;
    note_activity(walk, has_ended ? DESCENDANTS_ACTIVE : DESCENDANTS_CONNECTED);
}

enum { INODE_FOUND = 0 }; /* no socket has this inode */

/* A callback of sock_diag_query(). `arg` points to the inode to look for, which is replaced by
 * INODE_FOUND if this socket has it. */
static bool clear_inode_if_found(const struct inet_diag_msg *found, void *arg) {
    uint32_t *inode = arg;
    if (found->idiag_inode == *inode) {
        *inode = INODE_FOUND;
    }
    return true;
}

static bool is_listening_socket(uint32_t inode, uint8_t family) {
    const struct inet_diag_req_v2 wanted = {
        .sdiag_family = family, .sdiag_protocol = IPPROTO_TCP, .idiag_states = 1U << TCP_LISTEN};

    (void)sock_diag_query(&wanted, /* all = */ true, clear_inode_if_found, &inode);
    return inode == INODE_FOUND;
}

/* Note what a socket means for the activity. `path` is its link in /proc/PID/fd. A socket other
 * than TCP is a sign of activity, unless it is the standard input, output or error. */
static void inspect_socket(struct walk *walk, const char *path, uint32_t inode, bool is_stdio) {
    char protocol[32] = "";
    if (getxattr(path, "system.sockprotoname", protocol, sizeof protocol - 1) < 0) {
        note_failed_inspection(walk);
        return;
    }

    if (strstr(protocol, "TCP") != NULL) { /* also TCPv6 and MPTCP */
        const uint8_t family = strstr(protocol, "v6") != NULL ? AF_INET6 : AF_INET;
        const bool listens = is_listening_socket(inode, family);
        note_activity(walk, listens ? DESCENDANTS_IDLE : DESCENDANTS_CONNECTED);
    } else if (!is_stdio) {
        note_activity(walk, DESCENDANTS_ACTIVE);
    }
}

static void inspect_descriptors(struct walk *walk, pid_t pid) {
    char path[PROC_PATH_MAX];
    (void)snprintf(path, sizeof path, "/proc/%d/fd", (int)pid);
    DIR *directory = opendir(path);
    if (directory == NULL) {
        note_failed_inspection(walk);
        return;
    }

    const struct dirent *entry;
    while ((entry = readdir(directory)) != NULL) {
        errno = 0;
        const uint32_t inode = read_socket_inode_link(dirfd(directory), entry->d_name);
        if (inode != 0 && inode != walk->ignored_inode) {
            (void)snprintf(path, sizeof path, "/proc/%d/fd/%s", (int)pid, entry->d_name);
            const bool is_stdio = strtol(entry->d_name, NULL, 10) <= STDERR_FILENO;
            inspect_socket(walk, path, inode, is_stdio);
        } else if (errno == EACCES) {
            note_failed_inspection(walk);
        }
    }
    (void)closedir(directory);
}

/* The letters of proc_pid_stat(5). */
enum { STATE_RUNNING = 'R', STATE_DISK_SLEEP = 'D', STATE_ZOMBIE = 'Z', STATE_DEAD = 'X' };

/* Return the letter of the state of a process, or STATE_DEAD if that cannot be read. */
static int read_process_state(pid_t pid) {
    char text[128];
    if (!read_proc_pid_file(pid, "stat", text, sizeof text)) {
        return STATE_DEAD;
    }

    /* The state follows the program's name, which is in parentheses and can contain them. */
    const char *name_end = strrchr(text, ')');
    if (name_end == NULL || name_end[1] != ' ') {
        return STATE_DEAD;
    }
    return (unsigned char)name_end[2];
}

enum descendants descendants_check_for_connections(uint32_t ignored_inode) {
    struct walk walk = {.activity = DESCENDANTS_IDLE, .ignored_inode = ignored_inode};
    if (!children_append_to_list(getpid(), walk.pid, &walk.count, PROCESSES_MAX)) {
        return DESCENDANTS_CONNECTED;
    }

    /* Each round appends the children of its process to the list. */
    for (size_t i = 0; i < walk.count && walk.activity != DESCENDANTS_CONNECTED; i++) {
        const int state = read_process_state(walk.pid[i]);
        if (state == STATE_RUNNING || state == STATE_DISK_SLEEP) {
            note_activity(&walk, DESCENDANTS_ACTIVE);
        }
        if (state != STATE_ZOMBIE) {
            inspect_descriptors(&walk, walk.pid[i]);
        }
        (void)children_append_to_list(walk.pid[i], walk.pid, &walk.count, PROCESSES_MAX);
    }

    if (walk.count >= PROCESSES_MAX) {
        return DESCENDANTS_CONNECTED; /* a process that did not fit may have a connection */
    }
    return walk.activity;
}
