/* SPDX-License-Identifier: MIT */
/* The gate's keeper: a child process that holds the gate's slots while no gate runs, because
 * their connections go on. Slots stay taken while any process has a copy of the descriptor of
 * slotshare_keep_fd(), which is called `kept` here.
 *
 * In the direct mode, the keeper hands the slots to the next gate, on the Unix socket NAME.keep:
 *   1. The next gate connects, and the old keeper sends it one byte with the descriptor.
 *   2. The gate takes the slots over, and starts a keeper of its own.
 *   3. The gate answers with one byte, and the old keeper exits.
 * Under systemd, the descriptor is also in the service's descriptor store.
 *
 * The gate owns `predecessor` and `inherited` until dismiss_previous_keeper() closes both. A keeper
 * has copies of its own, from fork(). A descriptor that does not exist is -1. The code does not
 * test for that where the call on it may just fail. */
#include "tools/adapters/gate/keeper.h"

#include <limits.h>
#include <poll.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include "conf/base/array.h"
#include "shm/system/clock.h"
#include "shm/system/fd_passing.h"
#include "tools/adapters/gate/direct/wire.h"
#include "tools/adapters/lib/service/keeper.h"

/* ---- the socket ---- */

/* The socket's directory is writable for a group, so trust only a peer of this user, or root. */
static bool is_same_user(int fd) {
    struct ucred peer;

    if (getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &peer, &(socklen_t){sizeof peer}) != 0) {
        return false;
    }
    return peer.uid == geteuid() || peer.uid == 0;
}

/* @return a socket that listens, or is connected; -1: none */
static int open_socket(bool listens) {
    const struct timeval timeout = {.tv_sec = 10};
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    const struct sockaddr *any = (const struct sockaddr *)&address;
    char path[PATH_MAX];

    gate_file_path("keep", path);
    if (strlen(path) >= sizeof address.sun_path) {
        return -1;
    }
    memcpy(address.sun_path, path, strlen(path));

    const int fd = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0);
    (void)setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout);
    (void)setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof timeout);

    bool is_ready;
    if (listens) {
        (void)unlink(path);
        (void)fchmod(fd, S_IRUSR | S_IWUSR);
        is_ready = bind(fd, any, sizeof address) == 0 && listen(fd, 1) == 0;
    } else {
        is_ready = connect(fd, any, sizeof address) == 0 && is_same_user(fd);
    }
    if (!is_ready) {
        (void)close(fd);
        return -1;
    }
    return fd;
}

/* ---- the child ---- */

/* The connections that had slots when the gate ended, and may still be open. */
static struct path *open_flows;
static size_t open_count, open_capacity;

static void remember_open_flow(const struct path *path) {
    struct path *copy = array_add(&open_flows, &open_count, &open_capacity, sizeof *copy);
    if (copy != NULL) {
        *copy = *path;
    }
}

/* Forget ended connections from the end of the list, until one is still open. Return false if
 * none is left. */
static bool prune_to_open_connection(void) {
    while (open_count > 0 && !wire_connection_is_alive(&open_flows[open_count - 1])) {
        open_count--;
    }
    return open_count > 0;
}

/* @return true: the next gate has the slots now, and has said so */
static bool pass_slots_to_next_gate(int kept, int listener) {
    char byte = 0;
    const int fd = accept(listener, NULL, NULL);
    const bool is_done = fd >= 0 && is_same_user(fd) &&
                         fd_passing_send(fd, &byte, 1, kept, MSG_NOSIGNAL) > 0 &&
                         read(fd, &byte, 1) == 1;
    (void)close(fd);
    return is_done;
}

#define NO_DEADLINE_YET INT64_MAX /* a connection is still open */
#define DEADLINE_PASSED 0         /* none was open, so there is nothing to wait for */

/* Return when all connections have ended, or when the next gate has taken the slots. */
static void wait_until_connections_end(int kept, int listener) {
    enum { POLL_MS = 200 };

    conntrack_reset_after_fork();
    flow_store_each_flow_with_slot(remember_open_flow);

    /* After the last connection, CLOSE_MS follow, because after a reset by the program, the
     * receiver needs a moment to notice. */
    for (int64_t deadline = open_count > 0 ? NO_DEADLINE_YET : DEADLINE_PASSED;
         clock_ms() < deadline;) {
        if (poll(&(struct pollfd){.fd = listener, .events = POLLIN}, 1, POLL_MS) > 0 &&
            pass_slots_to_next_gate(kept, listener)) {
            return;
        }

        deadline = deadline == NO_DEADLINE_YET && !prune_to_open_connection()
                       ? clock_ms() + CLOSE_MS
                       : deadline;
    }
}

/* @param outlives  as for keeper_start()
 * @return false: there is no child */
static bool fork_keeper(struct keeper *keeper, int kept, int listener, bool outlives) {
    const pid_t pid = keeper_fork(keeper);
    if (pid != 0) {
        return pid > 0;
    }

    keeper_redirect_stdio_to_null();
    keeper_close_other_descriptors((const int[]){keeper->lifeline, kept, listener}, 3);
    (void)keeper_wait_for_lifeline_close(keeper, /* timeout_ms = */ -1);

    if (outlives) {
        wait_until_connections_end(kept, listener);
    } else { /* the kernel closes a relay's connections, and receivers need a moment to notice */
        (void)poll(NULL, 0, CLOSE_MS);
    }
    _exit(0);
}

/* ---- the gate ---- */

static struct keeper child;  /* this gate's keeper */
static int predecessor = -1; /* a socket that is connected to the previous gate's keeper */
static int inherited = -1;   /* the descriptor that holds the previous gate's slots */

/* Step 1 of the hand-over. Take the descriptor, unless systemd has passed it already. */
static void ask_previous_keeper(void) {
    char byte;

    predecessor = open_socket(/* listens = */ false);
    if (inherited < 0) {
        (void)fd_passing_receive(predecessor, &byte, 1, &inherited, 0);
    }
}

void keeper_receive_previous_slots(void) {
    inherited = fd_store_inherit();
    ask_previous_keeper();
}

int keeper_inherited_fd(void) {
    return inherited;
}

/* Step 3 of the hand-over. This also closes the inherited descriptor. */
static void dismiss_previous_keeper(void) {
    (void)send(predecessor, "", 1, MSG_NOSIGNAL);
    (void)close(predecessor);
    (void)close(inherited);
    predecessor = inherited = -1;
}

void keeper_hold_unadopted_slots(void) {
    struct keeper other = {0};

    if (inherited >= 0) {
        (void)fork_keeper(&other, inherited, /* listener = */ -1, /* outlives = */ true);
        keeper_detach(&other);
        fd_store_replace(-1);
    }
    dismiss_previous_keeper();
}

void keeper_start(int kept, bool outlives) {
    const int listener = outlives ? open_socket(/* listens = */ true) : -1;
    if (!fork_keeper(&child, kept, listener, outlives)) {
        service_warn("cannot start slotshare-keep, so a restart of the gate can exceed a limit");
    }

    fd_store_replace(kept);
    (void)close(listener);
    if (kept != inherited) { /* otherwise the next call closes it */
        (void)close(kept);
    }
    dismiss_previous_keeper();
}

void keeper_end(void) {
    keeper_stop(&child);
    fd_store_replace(-1);
}

void keeper_stop_previous(void) {
    ask_previous_keeper();
    dismiss_previous_keeper();
}
