/* SPDX-License-Identifier: MIT */
/*
 * Usage: slotshare-watcher [COMMAND_DIRECTORY]
 *
 * Make sure that a watcher runs for the Postfix whose queue directory is the working directory, and
 * exit when one listens. So the watcher needs no systemd unit, and comes back after a crash.
 *
 * The shim, slotshare's library in Postfix's daemons, runs this program as root, which makes it the
 * starter (starter.c). It is also a spawn(8) service of master.cf, which runs every few seconds,
 * and whenever an smtp process finds no watcher. That service starts a watcher only if there is no
 * starter: because it was killed, or because Postfix runs without the shim, which that watcher then
 * reports.
 */
#include <errno.h>
#include <limits.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/un.h>
#include <sysexits.h>
#include <syslog.h>

#include "shm/system/clock.h"
#include "tools/adapters/lib/service/keeper.h"
#include "tools/adapters/lib/service/service.h"
#include "tools/adapters/postfix/lib/starter.h"
#include "tools/adapters/postfix/watcher/base/child.h"
#include "tools/adapters/postfix/watcher/base/settings.h"
#include "tools/adapters/postfix/watcher/watcher.h"

const char service_program[] = "slotshare-watcher";

static bool another_watcher_listens(void) {
    static const struct sockaddr_un address = {.sun_family = AF_UNIX, .sun_path = WATCHER_SOCKET};
    const int fd = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);

    /* EAGAIN means that a watcher listens, but that its backlog of connections is full. */
    const bool answers =
        connect(fd, (const struct sockaddr *)&address, sizeof address) == 0 || errno == EAGAIN;
    (void)close(fd);
    return answers;
}

/* Replace the standard descriptors, environment, signal actions and umask that the caller has
 * left.
 * @param commands  the directory of Postfix's commands; NULL: the usual one */
static void reset_inherited_state(const char *commands) {
    char path[PATH_MAX];

    keeper_redirect_stdio_to_null();

    (void)snprintf(path, sizeof path, "%s:/usr/local/sbin:/usr/bin",
                   commands != NULL ? commands : "/usr/sbin");
    (void)setenv("PATH", path, 1);
    (void)unsetenv("LD_PRELOAD");
    (void)unsetenv("SLOTSHARE_DIR");

    (void)signal(SIGCHLD, SIG_DFL);
    (void)signal(SIGPIPE, SIG_IGN);
    (void)umask(027);
}

/* Run as the spawn(8) service: start a watcher, unless one listens or a starter brings one up.
 * @param caller  the shim waits until this descriptor is closed
 * @return the exit status, also in the child that becomes the watcher */
static int run_as_service(int caller) {
    enum {
        START_MS = 20000, /* a starter that has the lock can take so long to bring up its watcher */
        REPAIR_MS = 3000, /* and so long to repair a directory that cannot be opened */
        POLL_MS = 20
    };

    /* master(8) leads the process group of its daemons, and the parent is one of those. */
    const pid_t parent = getppid();
    const pid_t master = getpgid(parent);
    if (parent == 1 || master < 0) {
        return EX_OK; /* Postfix has just stopped, and a watcher would never notice that */
    }

    /* Wait for the lock, unless a watcher appears or the operator has turned slotshare off. */
    const int64_t began = clock_ms();
    int lock = -1;
    while (!another_watcher_listens() && access(WATCHER_OFF, F_OK) != 0) {
        lock = watcher_directory_lock();
        if (lock >= 0) {
            break;
        }

        const int64_t waited_ms = clock_ms() - began;
        const int64_t patience_ms = errno == EWOULDBLOCK ? START_MS : REPAIR_MS;
        if (waited_ms > patience_ms) {
            return log_fatal_error("cannot lock " WATCHER_DIRECTORY " in the queue directory");
        }
        (void)poll(NULL, 0, POLL_MS);
    }
    if (lock < 0 || another_watcher_listens()) {
        return EX_OK;
    }

    if (!settings_load()) {
        return log_failure("postconf has failed", child_last_error());
    }
    const int listener = server_listen();
    if (listener < 0) {
        return log_fatal_error("cannot listen on " WATCHER_SOCKET " in the queue directory");
    }
    (void)close(lock);

    /* The service exits, and its child becomes the watcher. */
    const pid_t child = fork();
    if (child != 0) {
        return child > 0 ? EX_OK : log_fatal_error("fork");
    }
    (void)close(caller);
    return server_run(listener, master, NO_STARTER);
}

int main(int argc, char **argv) {
    const bool is_starter = argc == 1 && geteuid() == 0;
    const bool has_bad_arguments = argc > 2 || (argc == 2 && argv[1][0] != '/');
    if (has_bad_arguments || (is_starter && access("pid/master.pid", F_OK) != 0)) {
        fprintf(stderr, "Postfix starts this program: see slotshare-postfix(1)\n");
        return EX_USAGE;
    }

    /* Keep one descriptor: the starter gets its lock as standard input, and the service has the
     * connection of its caller as standard output. */
    const int inherited = is_starter ? STDIN_FILENO : STDOUT_FILENO;
    const int kept = fcntl(inherited, F_DUPFD_CLOEXEC, STDERR_FILENO + 1);
    reset_inherited_state(argc == 2 ? argv[1] : getenv("SLOTSHARE_COMMANDS"));
    keeper_close_other_descriptors(&kept, /* count = */ 1);
    openlog(service_program, LOG_PID, LOG_MAIL);

    if (is_starter) {
        return starter_run(argv[0], kept);
    }
    return run_as_service(kept);
}
