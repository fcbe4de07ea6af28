/* SPDX-License-Identifier: MIT */
/*
 * Send a state such as "READY=1" to the service manager, as sd_notify(3) does, but without
 * libsystemd. Each state is one datagram to the Unix socket that NOTIFY_SOCKET names: a path, or
 * an abstract name after an '@'. Errors are ignored.
 */
#include "shm/util/sd_notify.h"

#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <syslog.h>
#include <unistd.h>

#include "shm/system/fd_passing.h"

/* Send one datagram.
 * @param fd     a descriptor to pass with it; -1: none
 * @param flags  for sendmsg() */
static void send_to_service_manager(const char *state, int fd, int flags) {
    const char *path = getenv("NOTIFY_SOCKET");
    struct sockaddr_un address = {.sun_family = AF_UNIX};

    if (path == NULL || (*path != '/' && *path != '@')) {
        return;
    }
    if (strlen(path) >= sizeof address.sun_path) {
        return;
    }

    memcpy(address.sun_path, path, strlen(path));
    if (path[0] == '@') {
        address.sun_path[0] = '\0'; /* an abstract name */
    }

    union fd_passing_buffer rights;
    struct iovec part = {.iov_base = (void *)state, .iov_len = strlen(state)};
    struct msghdr message = {.msg_name = &address,
                             .msg_namelen =
                                 (socklen_t)(offsetof(struct sockaddr_un, sun_path) + strlen(path)),
                             .msg_iov = &part,
                             .msg_iovlen = 1};
    if (fd >= 0) {
        fd_passing_attach(&message, &rights, fd);
    }

    const int manager = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    (void)sendmsg(manager, &message, MSG_NOSIGNAL | flags);
    (void)close(manager);
}

void notify_systemd(const char *state) {
    send_to_service_manager(state, /* fd = */ -1, MSG_DONTWAIT);
}

void notify_systemd_blocking(const char *state, int fd) {
    send_to_service_manager(state, fd, /* flags = */ 0);
}

const char *journal_prefix(int fd, int priority) {
    static const char *const prefixes[] = {"<0>", "<1>", "<2>", "<3>", "<4>", "<5>", "<6>", "<7>"};
    const char *stream = getenv("JOURNAL_STREAM");
    struct stat file;
    char own[64];

    if (stream == NULL || fstat(fd, &file) != 0) {
        return "";
    }

    /* The variable is inherited, also by a process whose output goes elsewhere. */
    (void)snprintf(own, sizeof own, "%ju:%ju", (uintmax_t)file.st_dev, (uintmax_t)file.st_ino);
    return strcmp(stream, own) == 0 ? prefixes[LOG_PRI(priority)] : "";
}
