/* SPDX-License-Identifier: MIT */
#include "tools/slotshare/descendants.h"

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

enum { PROCESSES_MAX = 1024, PROC_PATH = 64 + NAME_MAX };

struct walk {
    pid_t pid[PROCESSES_MAX];
    size_t count;
    uint32_t ignored;
    enum descendants found;
};

static void keep_most_active_state(struct walk *walk, enum descendants state) {
    walk->found = state > walk->found ? state : walk->found;
}

/* A process that has just ended needs nothing. After any other error, assume a connection. */
static void record_error_unless_exited(struct walk *walk) {
    keep_most_active_state(walk, errno == ENOENT || errno == ESRCH ? DESCENDANTS_ACTIVE
                                                                   : DESCENDANTS_CONNECTED);
}

static bool clear_inode_if_found(const struct inet_diag_msg *found, void *arg) {
    uint32_t *inode = arg;
    *inode = found->idiag_inode == *inode ? 0 : *inode;
    return true;
}

static bool is_listening_socket(uint32_t inode, uint8_t family) {
    const struct inet_diag_req_v2 wanted = {
        .sdiag_family = family, .sdiag_protocol = IPPROTO_TCP, .idiag_states = 1U << TCP_LISTEN};
    (void)sock_diag_query(&wanted, true, clear_inode_if_found, &inode);
    return inode == 0;
}

static void inspect_socket(struct walk *walk, const char *path, uint32_t inode, bool is_stdio) {
    char protocol[32] = "";
    if (getxattr(path, "system.sockprotoname", protocol, sizeof protocol - 1) < 0) {
        record_error_unless_exited(walk);
    } else if (strstr(protocol, "TCP") != NULL) { /* also TCPv6 and MPTCP */
        const uint8_t family = strstr(protocol, "v6") != NULL ? AF_INET6 : AF_INET;
        keep_most_active_state(walk, is_listening_socket(inode, family) ? DESCENDANTS_IDLE
                                                                        : DESCENDANTS_CONNECTED);
    } else if (!is_stdio) {
        keep_most_active_state(walk, DESCENDANTS_ACTIVE);
    }
}

static void inspect_descriptors(struct walk *walk, pid_t pid) {
    char path[PROC_PATH];
    (void)snprintf(path, sizeof path, "/proc/%d/fd", (int)pid);
    DIR *directory = opendir(path);
    if (directory == NULL) {
        record_error_unless_exited(walk);
        return;
    }
    for (const struct dirent *entry; (entry = readdir(directory)) != NULL;) {
        errno = 0;
        const uint32_t inode = read_socket_inode_link(dirfd(directory), entry->d_name);
        if (inode != 0 && inode != walk->ignored) {
            (void)snprintf(path, sizeof path, "/proc/%d/fd/%s", (int)pid, entry->d_name);
            inspect_socket(walk, path, inode, strtol(entry->d_name, NULL, 10) <= STDERR_FILENO);
        } else if (errno == EACCES) {
            record_error_unless_exited(walk);
        }
    }
    (void)closedir(directory);
}

/* Return the letter of proc_pid_stat(5); 'X' if the process has ended. */
static int read_process_state(pid_t pid) {
    char text[128];
    const char *end =
        read_proc_pid_file(pid, "stat", text, sizeof text) ? strrchr(text, ')') : NULL;
    return end != NULL && end[1] == ' ' ? (unsigned char)end[2] : 'X';
}

enum descendants descendants_check_for_connections(uint32_t ignored) {
    struct walk walk = {.found = DESCENDANTS_IDLE, .ignored = ignored};
    if (!add_children_of_process(getpid(), walk.pid, &walk.count, PROCESSES_MAX)) {
        return DESCENDANTS_CONNECTED;
    }
    for (size_t i = 0; i < walk.count && walk.found != DESCENDANTS_CONNECTED; i++) {
        const int state = read_process_state(walk.pid[i]);
        if (state == 'R' || state == 'D') {
            keep_most_active_state(&walk, DESCENDANTS_ACTIVE);
        }
        if (state != 'Z') {
            inspect_descriptors(&walk, walk.pid[i]);
        }
        (void)add_children_of_process(walk.pid[i], walk.pid, &walk.count, PROCESSES_MAX);
    }
    return walk.count < PROCESSES_MAX ? walk.found : DESCENDANTS_CONNECTED; /* some were not seen */
}
