/* SPDX-License-Identifier: MIT */
#include "tools/slotshare-socket/keeper.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <unistd.h>

#include "shm/util/sd_notify.h"

enum {
    SAMPLE_MS = 5000, /* between two checks of the connections, to know their age */
    CONNECT_MS = 500, /* a client that has just got a slot connects within this time */
    POLL_MS = 50,
    FIRST_PASSED = 3 /* descriptor that systemd passes */
};

/* ---- systemd's store of descriptors ---- */

#define STORED_NAME "slots"

/* Replace the descriptor that systemd stores. -1: by none. Does nothing without systemd. */
static void store_in_systemd(int keep) {
    notify_systemd_blocking("FDSTOREREMOVE=1\nFDNAME=" STORED_NAME, -1);
    if (keep >= 0) {
        notify_systemd_blocking("FDSTORE=1\nFDPOLL=0\nFDNAME=" STORED_NAME, keep);
    }
}

/* Has systemd passed the descriptor of a service that was killed? */
static bool has_inherited_descriptor(void) {
    const char *pid = getenv("LISTEN_PID"), *names = getenv("LISTEN_FDNAMES");
    const bool heir = pid != NULL && strtol(pid, NULL, 10) == getpid() && names != NULL &&
                      strcmp(names, STORED_NAME) == 0;
    (void)unsetenv("LISTEN_PID"); /* this process can start itself again */
    return heir;
}

/* ---- the keeper ---- */

/* Leave the service's signals and name, so that what ends the service does not end this process. */
static void become_keeper(void) {
    (void)setsid();
    (void)prctl(PR_SET_NAME, "slotshare-keep");
    (void)signal(SIGTERM, SIG_DFL);
    (void)signal(SIGINT, SIG_DFL);
    (void)signal(SIGPIPE, SIG_IGN);
}

/* The parent of the service may wait for the end of its output. */
static void redirect_stdio_to_null(void) {
    const int null = open("/dev/null", O_RDWR | O_CLOEXEC);
    for (int fd = STDIN_FILENO; fd <= STDERR_FILENO; fd++) {
        (void)dup2(null, fd);
    }
    (void)close(null);
}

/* Clients must notice when the service ends. */
static void close_service_sockets(struct service *service) {
    for (const struct client *client = service->clients; client != NULL; client = client->next) {
        (void)close(client->fd);
    }
    (void)close(service->epoll);
    (void)close(service->listen);
    (void)close(service->listen_redis);
    slotshare_queue_close(service->segment.queue);
    slotshare_close(service->segment.handle);
}

static void wait_until_connections_end(struct candidates *candidates, struct outgoing_table *all) {
    while (open_connections_remain(candidates, all, service_clock())) {
        (void)poll(NULL, 0, POLL_MS);
    }
    free(candidates->row);
}

/* Return when the slots can be reclaimed. line: closed by the end of the service */
static void run_keeper(struct service *service, int keep, int line,
                       void (*stand_in)(const struct service *ended)) {
    const struct holdings *holdings = service->holdings;
    struct pollfd ended = {.fd = line, .events = POLLIN};
    struct candidates candidates;
    char stopped = 0;
    do {
        (void)outgoing_table_read(&service->outgoing_table, service_clock());
    } while (poll(&ended, 1, SAMPLE_MS) <= 0);
    const bool killed = read(line, &stopped, 1) != 1;
    if (!killed && !stopped) {
        return;
    }
    if (killed && holdings->leases > 0) {
        service_log("killed; its %u slots stay counted until their connections have ended",
                    holdings->leases);
    }
    redirect_stdio_to_null();
    if (holdings->redis_clients > 0 && fork() == 0) {
        (void)close(keep);
        (void)close(line);
        stand_in(service);
    } else if (holdings->leases > 0) {
        (void)poll(NULL, 0, CONNECT_MS);
        open_connections_snapshot(&candidates, &service->outgoing_table, service_clock(),
                                  holdings->users, holdings->since);
        candidates.known = candidates.known && !holdings->other_netns;
        wait_until_connections_end(&candidates, &service->outgoing_table);
    }
}

/* ---- the service's side ---- */

struct holdings *keeper_open(struct service *service) {
    service->keeper = -1;
    struct holdings *holdings =
        mmap(NULL, sizeof *holdings, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    (void)signal(SIGCHLD, SIG_IGN); /* no zombies */
    if (holdings == MAP_FAILED || !has_inherited_descriptor()) {
        return holdings != MAP_FAILED ? holdings : NULL;
    }
    /* Nothing is known about its clients. So wait for the mail connections of all users. */
    struct candidates candidates;
    open_connections_snapshot(&candidates, &service->outgoing_table, service_clock(), UINT64_MAX,
                              INT64_MAX);
    const pid_t child = fork();
    if (child == 0) {
        become_keeper();
        redirect_stdio_to_null();
        wait_until_connections_end(&candidates, &service->outgoing_table);
        _exit(0);
    }
    free(candidates.row);
    if (child > 0) {
        (void)close(FIRST_PASSED);
        store_in_systemd(-1);
    }
    return child > 0 ? holdings : NULL;
}

void keeper_start(struct service *service, void (*stand_in)(const struct service *ended)) {
    enum { CHECK_MS = 1000 };
    struct pollfd keeper = {.fd = service->keeper};
    int line[2] = {-1, -1};
    if (service->segment.handle == NULL || service_clock() < service->keeper_at) {
        return;
    }
    service->keeper_at = service_clock() + CHECK_MS;
    if (service->keeper >= 0 && poll(&keeper, 1, 0) <= 0) {
        return;
    }
    (void)close(service->keeper);
    const int keep = slotshare_keep_fd(service->segment.handle);
    const bool ready = keep >= 0 && socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, line) == 0;
    const pid_t child = ready ? fork() : -1;
    if (child == 0) {
        become_keeper();
        (void)close(line[1]);
        close_service_sockets(service);
        run_keeper(service, keep, line[0], stand_in);
        (void)close(keep); /* before the service sees the end of the line */
        _exit(0);
    }
    if (child < 0 && keep != SLOTSHARE_EGONE) {
        service_log("no process keeps the slots if this one is killed: %s",
                    keep < 0 ? slotshare_strerror(keep) : strerror(errno));
        service->keeper_at += INT64_C(60) * CHECK_MS;
    }
    store_in_systemd(keep);
    (void)close(keep);
    (void)close(line[0]);
    service->keeper = line[1];
}

bool keeper_hand_over_or_stop(struct service *service, bool keep) {
    enum { END_MS = 5000 };
    const char stopped = (char)keep;
    const bool kept = keep && service->holdings->leases > 0;
    if (service->keeper >= 0) {
        (void)send(service->keeper, &stopped, 1, MSG_NOSIGNAL);
        (void)poll(&(struct pollfd){.fd = service->keeper}, 1, kept ? 0 : END_MS);
        (void)close(service->keeper);
        store_in_systemd(-1);
    }
    service->keeper = -1;
    service->keeper_at = 0;
    return kept;
}
