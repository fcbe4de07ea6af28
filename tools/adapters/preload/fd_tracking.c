/* SPDX-License-Identifier: MIT */
/*
 * Track which file descriptors are SMTP connections with a slot, across close(), dup() and fork(),
 * so that the slot lasts as long as the connection.
 */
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

enum { DESCRIPTORS = 65536 };

static struct connection *table[DESCRIPTORS]; /* by descriptor; NULL: it is not followed */
static int highest = -1;                      /* the highest descriptor that was ever followed */
static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;

static ino_t inode_of(int fd) {
    struct stat status;
    return fstat(fd, &status) == 0 ? status.st_ino : 0;
}

struct connection *connection_of_fd(int fd) {
    return fd >= 0 && fd < DESCRIPTORS ? table[fd] : NULL;
}

/* Return the first descriptor above `fd` that has a connection; -1: there is none. */
static int next_tracked_descriptor(int fd) {
    while (++fd <= highest) {
        if (table[fd] != NULL) {
            return fd;
        }
    }
    return -1;
}

static void track_descriptor(int fd, struct connection *connection) {
    (void)pthread_mutex_lock(&mutex);
    table[fd] = connection;
    connection->copies++;
    if (fd > highest) {
        highest = fd;
    }
    (void)pthread_mutex_unlock(&mutex);
}

struct connection *connection_add(int fd, const struct names *names) {
    struct connection *connection = NULL;
    if (fd >= 0 && fd < DESCRIPTORS) {
        connection = calloc(1, sizeof *connection);
    }
    if (connection == NULL) {
        errno = ENOMEM;
        return NULL;
    }

    connection->inode = inode_of(fd);
    connection->names = *names;
    connection->refusal = -1;
    connection->held.keep = -1;
    track_descriptor(fd, connection);
    return connection;
}

bool connection_is_known(int fd) {
    const struct connection *connection = connection_of_fd(fd);
    if (connection != NULL && connection->inode != inode_of(fd)) {
        connection_end(connection_remove(fd));
        connection = NULL;
    }
    return connection != NULL;
}

bool connection_has_slot(const struct connection *connection) {
    if (connection->passed) {
        return false;
    }
    return connection->held.keep >= 0 || connection->held.handle != NULL;
}

/* Report the line that the program has just read to its end, if it is a refusal. */
static void end_reply_line(struct connection *connection) {
    connection->reply[connection->length] = '\0';
    connection->length = 0;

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
        } else if (connection->length < REPLY_BYTES - 1) {
            connection->reply[connection->length++] = data[i];
        }
    }
}

/* Has the receiver waited for the program for STALL_MS? */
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

    /* On port 465, the program sends first. */
    return ntohs(peer.sin6_port) == PORT_SUBMISSIONS && info.tcpi_data_segs_out == 0;
}

int connections_count_with_slots(bool *stalled) {
    int count = 0;
    *stalled = false;

    (void)pthread_mutex_lock(&mutex);
    for (int fd = next_tracked_descriptor(-1); fd >= 0 && !*stalled;
         fd = next_tracked_descriptor(fd)) {
        if (connection_has_slot(table[fd])) {
            count++;
            *stalled = receiver_is_waiting_for_program(fd);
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
    struct connection *connection = table[fd];
    table[fd] = NULL;
    if (connection != NULL) {
        connection->copies--;
        if (connection->copies > 0) {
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

    /* A slot without a descriptor stays if another process may have the connection. */
    if (connection_has_slot(connection) || connection->held.keep >= 0) {
        segment_release_slot(connection);
    }

    (void)close(connection->refusal);
    free(connection);
    errno = saved_errno;
}

/* After execve(), the new program has the descriptor that keeps the slot, if it has the
 * connection. */
static void keep_slot_across_exec(int fd) {
    const int slot_fd = table[fd]->held.keep;
    if (slot_fd >= 0 && (fcntl(fd, F_GETFD) & FD_CLOEXEC) == 0) {
        (void)fcntl(slot_fd, F_SETFD, 0);
    }
}

void connection_after_dup(int from, int to) {
    if (from == to) {
        return;
    }

    connection_end(connection_remove(to));
    if (connection_of_fd(from) != NULL && to >= 0 && to < DESCRIPTORS) {
        track_descriptor(to, table[from]);
        keep_slot_across_exec(to);
    }
}

void connections_share_with_child(void) {
    for (int fd = next_tracked_descriptor(-1); fd >= 0; fd = next_tracked_descriptor(fd)) {
        table[fd]->passed = true;
        keep_slot_across_exec(fd);
    }
}
