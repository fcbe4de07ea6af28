/* SPDX-License-Identifier: MIT */
/* The service's segment and listening sockets. The fuzz target replaces this file. */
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

enum { LOCK_MS = 1000, QUIET_MS = 60000, BACKLOG = 128 };

bool service_watch_fd(struct service *service, int fd, void *what) {
    struct epoll_event event = {.events = EPOLLIN, .data.ptr = what};
    return epoll_ctl(service->epoll, EPOLL_CTL_ADD, fd, &event) == 0;
}

const char *service_error_text(const struct service *service, int result) {
    return result == service->segment.result && service->segment.reason[0]
               ? service->segment.reason
               : slotshare_strerror(result);
}

int service_ensure_segment_open(struct service *service) {
    (void)supervisor_open_or_check_segment(&service->segment, service_clock());
    return service->segment.result;
}

void service_handle_error(struct service *service, int result) {
    if (result >= SLOTSHARE_OK || service->segment.handle == NULL ||
        result == service->segment.result) {
        return;
    }
    if (result_means_segment_is_lost(result)) {
        /* Retire first, so that the clients' refusals do not come here again. */
        supervisor_stop_using_segment(&service->segment, result, service_clock());
        service->quiet_until = service_clock() + QUIET_MS;
        (void)refuse_waiting_clients(service, result);
        supervisor_close(&service->segment);
    } else if (service_clock() >= service->quiet_until) {
        service->quiet_until = service_clock() + QUIET_MS;
        service_log("%s", slotshare_strerror(result));
    }
}

/* Replace the socket at this address, unless another service listens there. The socket of
 * refuse_until_restart() has the sticky bit, and gives way. @return false, after a message */
static bool bind_address(int fd, const struct sockaddr_un *address, gid_t group, mode_t mode) {
    const char *path = address->sun_path;
    struct stat file;
    if (stat(path, &file) == 0 && (file.st_mode & S_ISVTX) == 0 &&
        connect(fd, (const struct sockaddr *)address, sizeof *address) == 0) {
        service_log("another service listens at %s", path);
        return false;
    }
    (void)unlink(path);
    const mode_t before = umask(0777); /* no connections before group and mode are set */
    const bool bound = bind(fd, (const struct sockaddr *)address, sizeof *address) == 0;
    (void)umask(before);
    if (!bound || (group != (gid_t)-1 && chown(path, (uid_t)-1, group) != 0) ||
        chmod(path, mode) != 0 || listen(fd, BACKLOG) != 0) {
        service_log("%s: %s", path, strerror(errno));
        return false;
    }
    return true;
}

bool service_listen(struct service *service, const char *path, mode_t mode, int *out) {
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    const struct group *found = service->group != NULL ? getgrnam(service->group) : NULL;
    if (strlen(path) >= sizeof address.sun_path || (service->group != NULL && found == NULL)) {
        service_log("%s", strlen(path) >= sizeof address.sun_path ? "the path is too long"
                                                                  : "no such group");
        return false;
    }
    memcpy(address.sun_path, path, strlen(path) + 1);
    /* A new service and a stand-in can come at the same time. */
    struct sockaddr_un copy = address;
    const int folder = open(dirname(copy.sun_path), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    for (int ms = 0; folder >= 0 && flock(folder, LOCK_EX | LOCK_NB) != 0 && ms < LOCK_MS; ms++) {
        (void)poll(NULL, 0, 1);
    }
    *out = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    const bool taken =
        bind_address(*out, &address, found != NULL ? found->gr_gid : (gid_t)-1, mode);
    (void)close(folder);
    return taken && service_watch_fd(service, *out, out);
}
