/* SPDX-License-Identifier: MIT */
/*
 * The service's access to its segment, and its listening sockets. The segment can be missing or be
 * replaced at any time, so it is opened on demand, and closed when the library reports it as lost.
 *
 * A socket's path can be left over from an earlier service, or belong to the *stand-in*: a process
 * that refuses KumoMTA's requests while no service runs. Both are replaced, but the socket of a
 * running service is not. The fuzz target replaces this file.
 */
#include "tools/adapters/socket/base/service.h"

#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <libgen.h>
#include <poll.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/file.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include "tools/adapters/socket/base/client.h"

enum {
    LOCK_MS = 1000,   /* longest wait for the lock of a socket's directory */
    QUIET_MS = 60000, /* between two log lines about errors of the library */
    LISTEN_BACKLOG = 128
};

#define NO_GROUP ((gid_t)-1)
#define SAME_USER ((uid_t)-1) /* for chown() */

bool service_watch_fd(struct service *service, int fd, void *what) {
    struct epoll_event event = {.events = EPOLLIN, .data.ptr = what};
    return epoll_ctl(service->epoll, EPOLL_CTL_ADD, fd, &event) == 0;
}

const char *service_error_text(const struct service *service, int result) {
    if (result == service->segment.result && service->segment.reason[0] != '\0') {
        return service->segment.reason;
    }
    return slotshare_strerror(result);
}

int service_ensure_segment_open(struct service *service) {
    /* Mail passes while there is no segment, and a pause that creates one must hold at once. */
    if (service->segment.result == SLOTSHARE_ENOSEGMENT) {
        service->segment.due_at = 0;
    }

    (void)supervisor_open_or_check_segment(&service->segment, service_clock());
    return service->segment.result;
}

void service_handle_error(struct service *service, int result) {
    if (result >= SLOTSHARE_OK || service->segment.handle == NULL ||
        result == service->segment.result) {
        return;
    }

    if (result_means_segment_is_lost(result)) {
        /* Stop using the segment first, so that the clients' refusals do not come here again. */
        supervisor_stop_using_segment(&service->segment, result, service_clock());
        service->quiet_until = service_clock() + QUIET_MS;
        (void)client_refuse_all_waiting(service, result);
        supervisor_close(&service->segment);
    } else if (service_clock() >= service->quiet_until) {
        service->quiet_until = service_clock() + QUIET_MS;
        service_log("%s", slotshare_strerror(result));
    }
}

/* @return false: it has failed, and errno is set */
static bool set_access_and_listen(int fd, const char *path, gid_t group, mode_t mode) {
    if (group != NO_GROUP && chown(path, SAME_USER, group) != 0) {
        return false;
    }
    return chmod(path, mode) == 0 && listen(fd, LISTEN_BACKLOG) == 0;
}

/* Replace the socket at this address, unless another service listens there. The stand-in marks
 * its socket with the sticky bit, and is replaced although it listens.
 * @return false, after a message */
static bool bind_address(int fd, const struct sockaddr_un *address, gid_t group, mode_t mode) {
    const char *path = address->sun_path;
    struct stat file;
    if (stat(path, &file) == 0 && (file.st_mode & S_ISVTX) == 0 &&
        connect(fd, (const struct sockaddr *)address, sizeof *address) == 0) {
        service_log("another service listens at %s", path);
        return false;
    }

    (void)unlink(path);
    const mode_t old_umask = umask(0777); /* no connections before group and mode are set */
    const bool is_bound = bind(fd, (const struct sockaddr *)address, sizeof *address) == 0;
    (void)umask(old_umask);
    if (!is_bound || !set_access_and_listen(fd, path, group, mode)) {
        service_log("%s: %s", path, strerror(errno));
        return false;
    }
    return true;
}

/* Wait for the lock, but go on without it after LOCK_MS. */
static void lock_directory(int directory) {
    if (directory < 0) {
        return;
    }

    int waited_ms = 0;
    while (flock(directory, LOCK_EX | LOCK_NB) != 0 && waited_ms < LOCK_MS) {
        (void)poll(NULL, 0, 1);
        waited_ms++;
    }
}

bool service_listen(struct service *service, const char *path, mode_t mode, int *out) {
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    const struct group *group = service->group != NULL ? getgrnam(service->group) : NULL;
    if (strlen(path) >= sizeof address.sun_path) {
        service_log("%s", "the path is too long");
        return false;
    }
    if (service->group != NULL && group == NULL) {
        service_log("%s", "no such group");
        return false;
    }
    memcpy(address.sun_path, path, strlen(path) + 1);

    /* A new service and the stand-in for the last one can come at the same time. */
    struct sockaddr_un copy = address; /* dirname() changes its argument */
    const int directory = open(dirname(copy.sun_path), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    lock_directory(directory);

    *out = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    const gid_t group_id = group != NULL ? group->gr_gid : NO_GROUP;
    const bool listens = bind_address(*out, &address, group_id, mode);
    (void)close(directory);

    return listens && service_watch_fd(service, *out, out);
}
