/* SPDX-License-Identifier: MIT */
/* Track which file descriptors are SMTP connections, across close(), dup() and fork(), so that a
 * slot lasts as long as its connection.
 *
 * A table maps each descriptor to its struct connection, which copies of a descriptor share. The
 * mutex guards changes of the table, and the search of other threads' connections. A thread reads
 * the entry of a descriptor that it is using without the mutex. connections_share_with_child(),
 * which runs before fork(), does not take the mutex either.
 *
 * A slot normally belongs to a descriptor of its own, held.keep, which a child process inherits
 * with the connection. Only if that could not be made does the handle held.handle hold the slot. */
#include <errno.h>
#include <fcntl.h>
#include <linux/tcp.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "shm/system/smtp_ports.h"
#include "tools/adapters/preload/preload.h"

enum { DESCRIPTORS_MAX = 65536 };

static struct connection *connection_by_fd[DESCRIPTORS_MAX]; /* NULL: it is not followed */
static int highest_fd = -1; /* the highest descriptor that was ever followed */
static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;

static ino_t inode_of(int fd) {
    struct stat status;
    return fstat(fd, &status) == 0 ? status.st_ino : 0;
}

struct connection *connection_of_fd(int fd) {
    return fd >= 0 && fd < DESCRIPTORS_MAX ? connection_by_fd[fd] : NULL;
}

/* Return the first descriptor above `fd` that has a connection, or -1 if there is none. A search
 * begins with an `fd` of -1. */
static int next_tracked_descriptor(int fd) {
    while (++fd <= highest_fd) {
        if (connection_by_fd[fd] != NULL) {
            return fd;
        }
    }
    return -1;
}

static void track_descriptor(int fd, struct connection *connection) {
    (void)pthread_mutex_lock(&mutex);
    connection_by_fd[fd] = connection;
    connection->descriptors++;
    if (fd > highest_fd) {
        highest_fd = fd;
    }
    (void)pthread_mutex_unlock(&mutex);
}

struct connection *connection_add(int fd, const struct names *names) {
    struct connection *connection = NULL;
    if (fd >= 0 && fd < DESCRIPTORS_MAX) {
        connection = calloc(1, sizeof *connection);
    }
    if (connection == NULL) {
        errno = ENOMEM;
        return NULL;
    }

    connection->inode = inode_of(fd);
    connection->names = *names;
    connection->fake_server_fd = -1;
    connection->held.keep = -1;
    track_descriptor(fd, connection);
    return connection;
}

bool connection_revalidate_fd(int fd) {
    const struct connection *connection = connection_of_fd(fd);
    if (connection == NULL) {
        return false;
    }

    if (connection->inode != inode_of(fd)) {
        connection_end(connection_remove(fd));
        return false;
    }
    return true;
}

bool connection_has_slot(const struct connection *connection) {
    if (connection->is_shared) {
        return false;
    }
    return connection->held.keep >= 0 || connection->held.handle != NULL;
}

/* Report the line that the program has just read to its end, if it is a refusal. */
static void end_reply_line(struct connection *connection) {
    connection->reply[connection->reply_length] = '\0';
    connection->reply_length = 0;

    if (connection->reply[0] == '4' || connection->reply[0] == '5') {
        segment_report_smtp_reply(connection, connection->reply);
    }
}

void connection_after_read(int fd, const char *data, size_t size) {
    struct connection *connection = connection_of_fd(fd);
    if (connection == NULL || !connection_has_slot(connection)) {
        return;
    }

    for (size_t i = 0; i < size; i++) {
        if (data[i] == '\n') {
            end_reply_line(connection);
        } else if (connection->reply_length < REPLY_BYTES - 1) {
            connection->reply[connection->reply_length++] = data[i];
        }
    }
}

/* Has the receiver waited for the program for STALL_MS? That is so if it has sent nothing for that
 * long, and the program has not read its last reply, or has not begun a TLS handshake. */
static bool receiver_is_waiting_for_program(int fd) {
    struct tcp_info info = {0};
    struct sockaddr_in6 peer = {0}; /* IPv4 has its port at the same offset */
    socklen_t info_size = sizeof info;
    socklen_t peer_size = sizeof peer;
    int unread = 0;

    if (getpeername(fd, (struct sockaddr *)&peer, &peer_size) != 0 ||
        getsockopt(fd, IPPROTO_TCP, TCP_INFO, &info, &info_size) != 0) {
        return false;
    }
    if (info.tcpi_last_data_recv < STALL_MS || ioctl(fd, FIONREAD, &unread) != 0) {
        return false;
    }
    if (unread > 0) {
        return true;
    }

    /* On port 465, TLS begins at once, so the program sends first. */
    return ntohs(peer.sin6_port) == PORT_SUBMISSIONS && info.tcpi_data_segs_out == 0;
}

int connections_count_with_slots(bool *is_stalled) {
    int count = 0;
    *is_stalled = false;

    (void)pthread_mutex_lock(&mutex);
    for (int fd = next_tracked_descriptor(-1); fd >= 0 && !*is_stalled;
         fd = next_tracked_descriptor(fd)) {
        if (connection_has_slot(connection_by_fd[fd])) {
            count++;
            *is_stalled = receiver_is_waiting_for_program(fd);
        }
    }
    (void)pthread_mutex_unlock(&mutex);
    return count;
}

struct connection *connection_remove(int fd) {
    if (connection_of_fd(fd) == NULL) {
        return NULL; /* no lock is needed, because the descriptor belongs to the caller */
    }

    (void)pthread_mutex_lock(&mutex);
    struct connection *connection = connection_by_fd[fd];
    connection_by_fd[fd] = NULL;
    if (connection != NULL) {
        connection->descriptors--;
        if (connection->descriptors > 0) {
            connection = NULL; /* another descriptor still has it */
        }
    }
    (void)pthread_mutex_unlock(&mutex);
    return connection;
}

void connection_end(struct connection *connection) {
    const int saved_errno = errno;
    if (connection == NULL) {
        return;
    }

    /* If the connection is shared since a fork(), a slot with a descriptor lasts until the other
     * process has closed its copy. One without would be free at once, so it is not released. */
    if (connection_has_slot(connection) || connection->held.keep >= 0) {
        segment_release_slot(connection);
    }

    (void)close(connection->fake_server_fd);
    free(connection);
    errno = saved_errno;
}

/* If the connection's descriptor survives execve(), let the descriptor of its slot survive, too, by
 * clearing FD_CLOEXEC. */
static void keep_slot_across_exec(int fd) {
    const int slot_fd = connection_by_fd[fd]->held.keep;
    if (slot_fd >= 0 && (fcntl(fd, F_GETFD) & FD_CLOEXEC) == 0) {
        (void)fcntl(slot_fd, F_SETFD, 0);
    }
}

void connection_after_dup(int from, int to) {
    if (from == to) {
        return;
    }

    connection_end(connection_remove(to));
    if (connection_of_fd(from) != NULL && to >= 0 && to < DESCRIPTORS_MAX) {
        track_descriptor(to, connection_by_fd[from]);
        keep_slot_across_exec(to);
    }
}

void connections_share_with_child(void) {
    for (int fd = next_tracked_descriptor(-1); fd >= 0; fd = next_tracked_descriptor(fd)) {
        connection_by_fd[fd]->is_shared = true;
        keep_slot_across_exec(fd);
    }
}
