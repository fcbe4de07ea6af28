/* SPDX-License-Identifier: MIT */
/*
 * Usage: slotshare-watcher [COMMAND_DIRECTORY]
 *
 * Make sure that a watcher runs for the Postfix whose queue directory is the working directory. If
 * none runs, this program starts one in the background, and then exits. It is a spawn(8) service of
 * master.cf, which runs every few seconds, and whenever an smtp process finds no watcher. So the
 * watcher needs no systemd unit, and comes back after a crash.
 */
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <limits.h>
#include <pwd.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <sysexits.h>
#include <syslog.h>
#include <unistd.h>

#include "tools/lib/service.h"
#include "tools/slotshare-watcher/watcher.h"

#define USER "slotshare"

const char service_program[] = "slotshare-watcher";
static const struct sockaddr_un address = {.sun_family = AF_UNIX, .sun_path = WATCHER_SOCKET};

static int log_fatal_error(const char *what) {
    syslog(LOG_ERR, "fatal: %s: %s; run 'slotshare postfix on'", what, strerror(errno));
    return EX_UNAVAILABLE;
}

static bool another_watcher_listens(void) {
    const int fd = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    const bool answers =
        connect(fd, (const struct sockaddr *)&address, sizeof address) == 0 || errno == EAGAIN;
    (void)close(fd);
    return answers;
}

/* Root starts it without arguments for a Postfix that an earlier version has set up, which has
 * neither the service nor the directory (tools/adapters/preload/earlier_postfix.c). */
static bool drop_root_privileges(void) {
    const struct passwd *entry = settings_load() ? getpwnam(settings->mail_owner) : NULL;
    const gid_t postfix = entry != NULL ? entry->pw_gid : 0;
    entry = entry != NULL ? getpwnam(USER) : NULL;
    return entry != NULL && (mkdir(WATCHER_DIRECTORY, 0750) == 0 || errno == EEXIST) &&
           lchown(WATCHER_DIRECTORY, entry->pw_uid, postfix) == 0 && setgroups(0, NULL) == 0 &&
           setgid(entry->pw_gid) == 0 && setuid(entry->pw_uid) == 0;
}

/* Only Postfix's group can enter the directory, so the socket itself is open to all. */
static int open_listener(void) {
    const int fd = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    (void)unlink(WATCHER_SOCKET);
    const mode_t mask = umask(0111);
    const bool is_bound =
        fd >= 0 && bind(fd, (const struct sockaddr *)&address, sizeof address) == 0;
    (void)umask(mask);
    return is_bound && listen(fd, SOMAXCONN) == 0 ? fd : -1;
}

static void daemonize(const char *commands) {
    char path[PATH_MAX];
    const int null = open("/dev/null", O_RDWR);
    for (int fd = STDIN_FILENO; fd <= STDERR_FILENO; fd++) {
        (void)dup2(null, fd);
    }
    (void)snprintf(path, sizeof path, "%s:/usr/local/sbin:/usr/bin", commands);
    (void)setenv("PATH", path, 1);
    (void)unsetenv("LD_PRELOAD");
    (void)signal(SIGCHLD, SIG_DFL);
    (void)signal(SIGPIPE, SIG_IGN);
    (void)umask(027);
}

int main(int argc, char **argv) {
    /* master(8) leads the process group of its daemons, and the parent is one of those. */
    const pid_t master = getpgid(getppid());
    if (argc > 2 || (argc == 2 && argv[1][0] != '/')) {
        fprintf(stderr, "Postfix starts this program: see slotshare-postfix(1)\n");
        return EX_USAGE;
    }
    /* The shim waits until this descriptor is closed. */
    const int caller = fcntl(STDOUT_FILENO, F_DUPFD_CLOEXEC, STDERR_FILENO + 1);
    daemonize(argc == 2 ? argv[1] : "/usr/sbin");
    close_other_descriptors(&caller, 1);
    openlog(service_program, LOG_PID, LOG_MAIL);
    if (another_watcher_listens() || access(WATCHER_OFF, F_OK) == 0) {
        return EX_OK;
    }
    if (argc == 1 && geteuid() == 0 && !drop_root_privileges()) {
        return log_fatal_error("cannot prepare " WATCHER_DIRECTORY
                               " in the queue directory for the user " USER);
    }
    const int lock = open(WATCHER_DIRECTORY, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (lock < 0 || flock(lock, LOCK_EX) != 0) {
        return log_fatal_error("cannot lock " WATCHER_DIRECTORY " in the queue directory");
    }
    if (another_watcher_listens()) {
        return EX_OK;
    }
    if (settings == NULL && !settings_load()) {
        return log_fatal_error("postconf has failed");
    }
    const int listener = open_listener();
    if (listener < 0) {
        return log_fatal_error("cannot listen on " WATCHER_SOCKET " in the queue directory");
    }
    (void)close(lock);
    const pid_t child = fork();
    if (child != 0) {
        return child > 0 ? EX_OK : log_fatal_error("fork");
    }
    (void)close(caller);
    (void)setsid();
    (void)service_raise_fd_limit();
    if (!events_open()) {
        return log_fatal_error("epoll_create1");
    }
    server_run(listener, master);
    return EX_OK;
}
