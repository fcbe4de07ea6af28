/* SPDX-License-Identifier: MIT */
#include "tools/slotshare-gate/keeper.h"

#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <unistd.h>

#include "conf/base/array.h"
#include "shm/system/clock.h"
#include "shm/system/fd_passing.h"
#include "shm/util/sd_notify.h"
#include "tools/slotshare-gate/flow.h"

#define STORED_NAME "FDNAME=slots"

enum { LINE_FD, KEPT_FD, LISTENER_FD }; /* of the child */

/* ---- the socket ---- */

/* The directory is writable for a group. */
static bool is_same_user(int fd) {
    struct ucred peer;
    return getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &peer, &(socklen_t){sizeof peer}) == 0 &&
           (peer.uid == geteuid() || peer.uid == 0);
}

/* @return a socket that listens, or is connected; -1: none */
static int open_socket(bool listens) {
    const struct timeval patience = {.tv_sec = 10};
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    const struct sockaddr *any = (const struct sockaddr *)&address;
    char path[PATH_MAX];
    gate_file_path("keep", path);
    if (strlen(path) >= sizeof address.sun_path) {
        return -1;
    }
    memcpy(address.sun_path, path, strlen(path));
    const int fd = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0);
    (void)setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &patience, sizeof patience);
    (void)setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &patience, sizeof patience);
    if (listens) {
        (void)unlink(path);
        (void)fchmod(fd, S_IRUSR | S_IWUSR);
    }
    if (listens ? bind(fd, any, sizeof address) != 0 || listen(fd, 1) != 0
                : connect(fd, any, sizeof address) != 0 || !is_same_user(fd)) {
        (void)close(fd);
        return -1;
    }
    return fd;
}

/* ---- the child ---- */

static struct path *open_flows;
static size_t open_count, open_room;

static void remember_open_flow(const struct path *path) {
    struct path *copy = array_add(&open_flows, &open_count, &open_room, sizeof *copy);
    if (copy != NULL) {
        *copy = *path;
    }
}

static bool has_open_connections(void) {
    while (open_count > 0 && !flow_is_alive(&open_flows[open_count - 1])) {
        open_count--;
    }
    return open_count > 0;
}

/* @return true: the next gate has the slots now, and has said so */
static bool pass_slots_to_next_gate(void) {
    char byte = 0;
    const int fd = accept(LISTENER_FD, NULL, NULL);
    const bool is_done = fd >= 0 && is_same_user(fd) &&
                         fd_passing_send(fd, &byte, 1, KEPT_FD, MSG_NOSIGNAL) > 0 &&
                         read(fd, &byte, 1) == 1;
    (void)close(fd);
    return is_done;
}

static void wait_until_connections_end(int listener) {
    enum { LOOK_MS = 200 };
    conntrack_reset_after_fork();
    flows_probe_sock_diag();
    flow_store_read_holders(remember_open_flow);
    /* After a reset by the program, the receiver needs a moment to notice. */
    for (int64_t end = open_count > 0 ? INT64_MAX : 0; clock_ms() < end;) {
        if (poll(&(struct pollfd){.fd = listener, .events = POLLIN}, 1, LOOK_MS) > 0 &&
            pass_slots_to_next_gate()) {
            return;
        }
        end = end == INT64_MAX && !has_open_connections() ? clock_ms() + CLOSE_MS : end;
    }
}

static void await_end_of_gate(void) {
    char byte;
    (void)!read(LINE_FD, &byte, 1);
}

static void run_direct_mode_keeper(void) {
    await_end_of_gate();
    wait_until_connections_end(fcntl(LISTENER_FD, F_GETFD) >= 0 ? LISTENER_FD : -1);
}

/* The kernel closes a relay's connections, and receivers need a moment to notice. */
static void run_relay_mode_keeper(void) {
    await_end_of_gate();
    (void)poll(NULL, 0, CLOSE_MS);
}

static void run_keeper_of_abandoned_slots(void) {
    wait_until_connections_end(-1);
}

/* ---- the gate ---- */

static pid_t child;
static int line = -1;        /* to it: it reads the end of the gate there */
static int predecessor = -1; /* connected to the child of the previous gate */
static int inherited = -1;
static bool is_stored; /* systemd has the descriptor that is inherited or kept */

static int receive_descriptor(int from) {
    char byte;
    union fd_passing_buffer room;
    struct iovec part = {&byte, 1};
    struct msghdr message = {.msg_iov = &part,
                             .msg_iovlen = 1,
                             .msg_control = room.bytes,
                             .msg_controllen = CMSG_LEN(sizeof(int))};
    int fd = -1;
    if (recvmsg(from, &message, MSG_CMSG_CLOEXEC) == 1 && CMSG_FIRSTHDR(&message) != NULL) {
        memcpy(&fd, room.bytes + CMSG_LEN(0), sizeof fd);
    }
    return fd;
}

void keeper_receive_previous_slots(void) {
    enum { FIRST_PASSED = 3 }; /* sd_listen_fds(3) */
    const char *pid = getenv("LISTEN_PID"), *count = getenv("LISTEN_FDS");
    is_stored = pid != NULL && count != NULL && strtol(pid, NULL, 10) == getpid() &&
                strcmp(count, "1") == 0 && fcntl(FIRST_PASSED, F_SETFD, FD_CLOEXEC) == 0;
    (void)unsetenv("LISTEN_PID");
    predecessor = open_socket(false);
    inherited = is_stored ? FIRST_PASSED : receive_descriptor(predecessor);
}

int keeper_inherited_fd(void) {
    return inherited;
}

static void dismiss_previous_keeper(void) {
    (void)send(predecessor, "", 1, MSG_NOSIGNAL);
    (void)close(predecessor);
    (void)close(inherited);
    predecessor = inherited = -1;
}

static void remove_from_fd_store(void) {
    if (is_stored) {
        notify_systemd_blocking("FDSTOREREMOVE=1\n" STORED_NAME, -1);
    }
    is_stored = false;
}

/* In its own process group, it survives a signal to that of the gate. */
static pid_t start_keeper_process(const int *fds, int count, void (*run)(void)) {
    const pid_t pid = gate_fork("slotshare-keep", fds, count, run);
    if (pid > 0) {
        (void)setpgid(pid, pid);
    }
    return pid;
}

void keeper_hold_unadopted_slots(void) {
    if (inherited >= 0) {
        (void)start_keeper_process((const int[]){inherited, inherited}, 2,
                                   run_keeper_of_abandoned_slots);
        remove_from_fd_store();
    }
    dismiss_previous_keeper();
}

void keeper_start(int kept, bool outlives) {
    int pipe[2];
    if (!is_stored) {
        notify_systemd_blocking("FDSTORE=1\nFDPOLL=0\n" STORED_NAME, kept);
        is_stored = true;
    }
    child = -1;
    if (pipe2(pipe, O_CLOEXEC) == 0) {
        const int fds[] = {pipe[0], kept, outlives ? open_socket(true) : -1};
        child = start_keeper_process(fds, fds[LISTENER_FD] >= 0 ? 3 : 2,
                                     outlives ? run_direct_mode_keeper : run_relay_mode_keeper);
        line = pipe[1];
        (void)close(fds[LINE_FD]);
        (void)close(fds[LISTENER_FD]);
    }
    if (child < 0) {
        service_log("cannot start slotshare-keep, so a restart of the gate can exceed a limit");
    }
    if (kept != inherited) {
        (void)close(kept);
    }
    dismiss_previous_keeper();
}

void keeper_stop(void) {
    if (child > 0) {
        (void)kill(child, SIGKILL);
        (void)waitpid(child, NULL, 0);
    }
    (void)close(line);
    child = line = -1;
    remove_from_fd_store();
}

void keeper_stop_previous(void) {
    predecessor = open_socket(false);
    inherited = receive_descriptor(predecessor);
    dismiss_previous_keeper();
}
