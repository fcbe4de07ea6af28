/* SPDX-License-Identifier: MIT */
/*
 * slotshare run: run a command while holding a slot, like flock(1).
 *
 * The command can leave processes in the background, and mail servers close all descriptors that
 * they inherit. So there are three processes, each the parent of the next:
 *   run      acquires the slot, passes signals on, and exits with the status of the command
 *   keeper   adopts the processes that the command leaves, and keeps the slot while one of them has
 *            a connection, or seems about to open one
 *   command  what the user has asked for
 *
 * Usually the keeper exits soon after the command. If it must stay, it sends SIGNAL_STAYS to
 * `run`, which exits without releasing the slot. `slot_fd` is from slotshare_keep_fd(): the slot
 * remains held while any process has a copy of that descriptor open.
 */
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <sysexits.h>
#include <unistd.h>

#include "shm/system/clock.h"
#include "shm/system/syscalls.h"
#include "tools/lib/safe_call.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/base/descendants.h"
#include "tools/slotshare/names/sender_option.h"

struct settings {
    struct segment_location place;
    struct slotshare_connection to;
    const char *sender;
    int64_t wait_ms, recipients;
};

enum { NOT_EXECUTABLE = 126, NOT_FOUND = 127, BY_SIGNAL = 128 }; /* exit statuses, as of a shell */

/* How long the bridge needs to store the usage of a quota: usually, and at most. */
enum { CHECKPOINT_USUAL_MS = 100, CHECKPOINT_MAX_MS = 2000 };

enum { ANY_SENDER = 0 };    /* in place of a process ID: see wait_for_command() */
enum { NO_CANCEL_FD = -1 }; /* for slotshare_acquire_for() */

/* Sent by the keeper if it stays. Its value is the exit status of the command. */
#define SIGNAL_STAYS SIGRTMIN

static const struct option_row option_rows[] = {
    {'n', OPTION_TEXT, "name", "NAME", AT(place.name), 0, 0,
     "the segment (default: what the configuration says, else slotshare)"},
    {0, OPTION_TEXT, "directory", "DIR", AT(place.directory), 0, 0,
     "where segments are (default: what the configuration says, else\n"
     "$SLOTSHARE_DIR, else /run/slotshare)"},
    {'c', OPTION_TEXT, "config", "FILE", AT(place.config), 0, 0,
     "configuration to create the segment from if there is none (an existing\n"
     "one keeps its limits); only for a single host, because in a cluster\n"
     "the bridge creates the segment"},
    OPTION_ROW_BINDING(AT(to.binding)),
    OPTION_ROW_SENDER(AT(sender)),
    OPTION_ROW_DOMAIN(AT(to.domain)),
    OPTION_ROW_HOST(AT(to.host)),
    {'w', OPTION_FOREVER, "wait", "SECONDS", AT(wait_ms), -1, 2147483000,
     "longest wait for a slot, or 'forever' (default: 0); if a rate limit\n"
     "admits nothing within this time, do not wait, and print when it will"},
    {0, OPTION_NUMBER, "recipients", "N", AT(recipients), 1, RECIPIENTS_MAX,
     "recipients of the message, for limits that count them (default: 1)"},
    OPTION_ROW_HELP,
};

/* Make the set of signals that wait_for_command() waits for: those to pass on to the command,
 * and those by which a child reports. */
static void fill_watched_signal_set(sigset_t *set) {
    sigemptyset(set);
    sigaddset(set, SIGTERM);
    sigaddset(set, SIGINT);
    sigaddset(set, SIGHUP);
    sigaddset(set, SIGQUIT);
    sigaddset(set, SIGCHLD);
    sigaddset(set, SIGNAL_STAYS);
}

/* Start a child that the kernel kills if this process dies. @return as fork() */
static pid_t fork_with_parent_death_signal(const char *program) {
    const pid_t parent = getpid();
    const pid_t child = fork();
    if (child < 0 || (child == 0 && prctl(PR_SET_PDEATHSIG, SIGKILL) != 0)) {
        fprintf(stderr, "%s: cannot start a process: %s\n", program, strerror(errno));
        if (child == 0) {
            _exit(EX_OSERR);
        }
    }
    if (child == 0 && getppid() != parent) {
        _exit(EX_OSERR); /* the parent died before prctl() took effect */
    }
    return child;
}

/* Become the command. It inherits slot_fd, which keeps the slot if the keeper is killed. */
_Noreturn static void exec_command(const char *program, char **command, int slot_fd,
                                   const sigset_t *mask) {
    if (fcntl(slot_fd, F_DUPFD, KEPT_DESCRIPTOR_MIN) < 0) {
        (void)fcntl(slot_fd, F_SETFD, 0); /* cannot fail */
    }

    (void)sigprocmask(SIG_SETMASK, mask, NULL);
    (void)execvp(command[0], command);

    int code = errno == ENOENT ? NOT_FOUND : NOT_EXECUTABLE;
    fprintf(stderr, "%s: cannot run '%s': %s\n", program, command[0], strerror(errno));
    _exit(code);
}

/* @return true: the signal was typed at the terminal. It reaches the command anyway, because both
 * are in one process group. */
static bool is_from_terminal(const siginfo_t *info) {
    return info->si_code == SI_KERNEL && (info->si_signo == SIGINT || info->si_signo == SIGQUIT);
}

/* Pass signals on to a child until the command has ended, and reap adopted processes. Two processes
 * wait here:
 *
 *                     `run`                             the keeper
 *   child             the keeper                        the command
 *   only_from         ANY_SENDER                        the process ID of `run`
 *   passes on         signals from any process          signals from `run` or from the child
 *   returns when      the child ends or sends           the child ends
 *                     SIGNAL_STAYS
 *   *stays            set if processes of the command   has no meaning
 *                     may be left
 *
 * The caller has blocked the signals of fill_watched_signal_set().
 * @return the exit status of the command */
static int wait_for_command(const char *program, pid_t child, pid_t only_from, bool *stays) {
    sigset_t watched;
    fill_watched_signal_set(&watched);

    for (;;) {
        siginfo_t info;
        int status = 0;

        /* Reap one process, if one has ended. */
        const pid_t ended = waitpid(-1, &status, WNOHANG);
        if (ended == child) {
            /* If the keeper was killed, nobody knows which processes are left. */
            *stays = WIFSIGNALED(status);
            return WIFSIGNALED(status) ? BY_SIGNAL + WTERMSIG(status) : WEXITSTATUS(status);
        }
        if (ended < 0) {
            fprintf(stderr, "%s: cannot wait for the command: %s\n", program, strerror(errno));
            return EX_OSERR;
        }

        /* Sleep until a signal comes, but only if nothing is left to reap. Start again if a process
         * was reaped, if the sleep was interrupted, or if a child has ended. Otherwise `info` has
         * the signal. */
        if (ended > 0 || sigwaitinfo(&watched, &info) < 0 || info.si_signo == SIGCHLD) {
            continue;
        }

        /* In `run`: the keeper reports that the command has ended, and that it stays. */
        if (info.si_signo == SIGNAL_STAYS && info.si_pid == child && only_from == ANY_SENDER) {
            *stays = true;
            return info.si_value.sival_int;
        }

        /* Pass any other signal on. */
        if (!is_from_terminal(&info) &&
            (only_from == ANY_SENDER || info.si_pid == only_from || info.si_pid == child)) {
            (void)kill(child, info.si_signo);
        }
    }
}

/* In `run`: wait until the keeper exits, or reports that it stays. */
static int wait_for_keeper(const char *program, pid_t keeper, bool *stays) {
    return wait_for_command(program, keeper, ANY_SENDER, stays);
}

/* What the keeper knows of the processes that the command has left. */
struct watch {
    uint32_t slot_inode; /* inode of the socket that keeps the slot */
    int64_t command_end; /* when the command ended */
    int64_t last_needed; /* when they last had a connection, or were about to open one */
};

enum {
    FIRST_POLL_MS = 10, /* between two inspections while `run` still waits */
    POLL_MS = 50,       /* between two inspections in the background */
    IDLE_MS = 300,      /* the slot is released after so long without a connection */
    STARTING_MS = 30000 /* for so long, an active process may be about to connect */
};

/* Reap the descendants that have ended, inspect the others, and update watch->last_needed.
 * Return whether they still need the slot. */
static bool poll_descendants(struct watch *watch) {
    pid_t ended;
    do {
        ended = waitpid(-1, NULL, WNOHANG);
    } while (ended > 0);
    if (ended < 0) {
        return false; /* no process is left */
    }

    const int64_t now = clock_ms();
    const enum descendants activity = descendants_check_for_connections(watch->slot_inode);
    if (activity == DESCENDANTS_CONNECTED ||
        (activity == DESCENDANTS_ACTIVE && now - watch->command_end < STARTING_MS)) {
        watch->last_needed = now;
    }
    return now - watch->last_needed < IDLE_MS;
}

/* Make all copies of slot_fd stop holding the slot, because daemons may have inherited some.
 * slot_fd is usually a socket whose queue has the descriptor with the lock, and receiving the
 * message closes that. Rarely, slot_fd is that descriptor itself: see lock_keep_in_socket(). */
static void release_inherited_slot_lock(int slot_fd) {
    const struct flock all = {.l_type = F_UNLCK, .l_whence = SEEK_SET};
    char byte;
    if (recv(slot_fd, &byte, 1, MSG_DONTWAIT) < 0) {
        (void)fcntl(slot_fd, F_OFD_SETLK, &all);
    }
}

/* Be the keeper: run the command, and then keep the slot while its descendants need it. @return the
 * exit status of the command */
static int run_keeper(const char *program, char **command, slotshare *handle, int slot_fd,
                      const sigset_t *mask) {
    const pid_t parent = getppid();
    bool unused_stays;

    (void)prctl(PR_SET_CHILD_SUBREAPER, 1);
    const pid_t child = fork_with_parent_death_signal(program);
    if (child == 0) {
        exec_command(program, command, slot_fd, mask);
    }
    const int status =
        child < 0 ? EX_OSERR : wait_for_command(program, child, parent, &unused_stays);

    struct stat slot_stat = {0};
    (void)fstat(slot_fd, &slot_stat);
    struct watch watch = {.slot_inode = (uint32_t)slot_stat.st_ino,
                          .command_end = clock_ms(),
                          .last_needed = clock_ms()};

    /* Let `run` wait a moment, so that the slot of an idle daemon is free when it returns. Either
     * the descendants are gone or idle for IDLE_MS, and the slot is released here. Or they are seen
     * to need it IDLE_MS or more after the end of the command, and the loop ends. So this takes at
     * most about twice IDLE_MS. */
    do {
        if (!poll_descendants(&watch)) {
            release_inherited_slot_lock(slot_fd);
            return status;
        }
        (void)poll(NULL, 0, FIRST_POLL_MS);
    } while (watch.last_needed - watch.command_end < IDLE_MS);

    /* The slot is still needed, so let `run` return, and stay in the background. Keep no pipe of
     * the caller open, and no directory busy. Only slot_fd remains, as descriptor 0. */
    (void)prctl(PR_SET_PDEATHSIG, 0);
    (void)!chdir("/");
    (void)dup2(slot_fd, STDIN_FILENO);
    (void)close(STDOUT_FILENO);
    (void)close(STDERR_FILENO);
    (void)syscall(SYS_close_range, /* first = */ 1U, /* last = */ ~0U, /* flags = */ 0);

    /* Report the status to `run`, and keep the slot for as long as it is needed. */
    (void)sigqueue(parent, SIGNAL_STAYS, (union sigval){.sival_int = status});

    while (poll_descendants(&watch)) {
        (void)poll(NULL, 0, POLL_MS);
    }
    release_inherited_slot_lock(STDIN_FILENO);
    (void)slotshare_reclaim(handle, STDIN_FILENO);
    return status;
}

/* Start the keeper, close slot_fd, and wait for the command. Set *stays if processes of the command
 * may be left. */
static int start_command(const char *program, char **command, slotshare *handle, int slot_fd,
                         bool *stays) {
    sigset_t watched;
    sigset_t old_mask;
    struct sigaction default_action = {.sa_handler = SIG_DFL};

    fill_watched_signal_set(&watched);
    /* If our parent ignored SIGCHLD, waitpid() would return no status. */
    (void)sigaction(SIGCHLD, &default_action, NULL);
    (void)sigprocmask(SIG_BLOCK, &watched, &old_mask);

    (void)fflush(NULL);
    const pid_t keeper = fork_with_parent_death_signal(program);
    if (keeper == 0) {
        _exit(run_keeper(program, command, handle, slot_fd, &old_mask));
    }

    (void)close(slot_fd);
    return keeper < 0 ? EX_OSERR : wait_for_keeper(program, keeper, stays);
}

/* Print which limit has refused, and return the exit status. `exhausted` is a rate limit that
 * admits nothing within the time to wait, and is the one to name. With NULL, name the limit that
 * has refused the last call. */
static int report_refusal(const struct command *self, slotshare *handle,
                          const struct slotshare_limit *exhausted) {
    struct slotshare_explanation why;
    int result;
    if (exhausted != NULL) {
        result = slotshare_explain_counter(handle, exhausted->counter, &why);
    } else {
        result = slotshare_refused(handle, &why);
    }
    if (result != SLOTSHARE_OK) {
        fprintf(stderr, "%s: no slot\n", self->program);
        return EX_TEMPFAIL;
    }

    const struct slotshare_limit *limit = &why.counter[0];
    if (limit->seconds != 0) {
        fprintf(stderr, "%s: no slot on %s: %s\n", self->program, limit->counter, why.reason);
    } else {
        fprintf(stderr, "%s: no slot on %s: limit %d (%s), share of this host %d, in use %d\n",
                self->program, limit->counter, limit->limit, slotshare_scope_name(limit->scope),
                limit->share, limit->in_use);
    }
    return EX_TEMPFAIL;
}

/* Return whether the last refusal came from a quota that has capacity, and only waits until a
 * running bridge has stored its usage. */
static bool refusal_awaits_checkpoint(slotshare *handle) {
    struct slotshare_explanation why;
    if (slotshare_refused(handle, &why) != SLOTSHARE_OK) {
        return false;
    }

    const struct slotshare_limit *limit = &why.counter[0];
    if (limit->seconds <= CONF_SECONDS_STORED || limit->retry_ms > CHECKPOINT_USUAL_MS) {
        return false;
    }

    struct slotshare_segment_stat segment;
    return slotshare_stat_segment(handle, &segment) == SLOTSHARE_OK && segment.bridge_alive;
}

/* Acquire the slot, and return the result of the library. Do not wait if a rate limit admits
 * nothing within the time: `is_futile`. Otherwise, wait for the checkpoint of a quota even beyond
 * that time. */
static int acquire_slot(slotshare *handle, const struct settings *settings, unsigned recipients,
                        bool is_futile, slotshare_slot *slot) {
    const int wait_ms = is_futile ? 0 : (int)settings->wait_ms;
    const int result =
        slotshare_acquire_for(handle, &settings->to, recipients, slot, wait_ms, NO_CANCEL_FD);
    if (result != SLOTSHARE_FULL || is_futile || !refusal_awaits_checkpoint(handle)) {
        return result;
    }
    return slotshare_acquire_for(handle, &settings->to, recipients, slot, CHECKPOINT_MAX_MS,
                                 NO_CANCEL_FD);
}

/* Start the command, or print an error of the library. `acquired` is the result of acquire_slot().
 * Return the exit status. */
static int start_command_if_acquired(const struct command *self, char **command, slotshare *handle,
                                     int acquired, bool *stays) {
    const int slot_fd = acquired == SLOTSHARE_OK ? slotshare_keep_fd(handle) : acquired;
    if (slot_fd < 0) { /* an error of either call */
        return command_print_library_error(self->program, slot_fd, "");
    }
    return start_command(self->program, command, handle, slot_fd, stays);
}

/* Run the command in a slot, and close the handle. */
static int run_in_slot(const struct command *self, slotshare *handle,
                       const struct settings *settings, char **command) {
    slotshare_slot slot;
    bool stays = false;
    struct slotshare_explanation why;
    const unsigned recipients = (unsigned)settings->recipients;

    /* Look for a rate limit that admits nothing within the time to wait. */
    struct limits_view limits = {0};
    if (settings->wait_ms > 0 &&
        slotshare_explain_for(handle, &settings->to, recipients, &why) == SLOTSHARE_OK) {
        limits_from_explanation(handle, &settings->to, &why, &limits);
    }
    const struct bound *rate = limits_find_exhausted_rate(&limits, settings->wait_ms);
    const struct slotshare_limit *exhausted = rate != NULL ? &why.counter[rate->index] : NULL;

    const int result =
        acquire_slot(handle, settings, recipients, /* is_futile = */ exhausted != NULL, &slot);

    int status;
    if (result == SLOTSHARE_FULL || result == SLOTSHARE_ERECIPIENTS) {
        /* report_refusal() would explain `exhausted` for one recipient, which may fit where
         * several do not. */
        status = report_refusal(self, handle, recipients > 1 ? NULL : exhausted);
    } else {
        status = start_command_if_acquired(self, command, handle, result, &stays);
    }

    if (stays) {
        /* Leave the slot to the keeper. If that fails, the end of this process does it. */
        (void)close(slotshare_leave(handle));
    } else {
        slotshare_close(handle); /* releases the slot */
    }
    return status;
}

static int run_command_with_slot(const struct command *self, int argc, char **argv) {
    struct settings settings = {.recipients = 1};
    const int first = command_parse_or_exit(self, argc, argv, &settings);
    char error[ERROR_TEXT_SIZE] = "";
    slotshare *handle = NULL;
    if (first >= argc) {
        return command_print_usage_error(self, "name the command to run");
    }

    char identity[SLOTSHARE_BINDING_MAX + 1];
    const int status = sender_join_options(self, settings.to.binding, settings.sender, identity);
    if (status != EX_OK) {
        return status;
    }
    settings.to.binding = identity;
    if (!connection_has_any_name(&settings.to)) {
        return command_print_usage_error(self, "name the connection: --binding, --domain, --host");
    }

    settings.place.config = text_full_path(settings.place.config);
    const int result = open_segment_at(&settings.place, &handle, error, sizeof error);
    if (result != SLOTSHARE_OK) {
        return command_print_library_error(self->program, result, error);
    }
    return run_in_slot(self, handle, &settings, argv + first);
}

const struct command command_run = {
    .program = "slotshare run",
    .synopsis = "[OPTION]... [--] COMMAND [ARGUMENT]...",
    .summary = "run a command while holding a slot",
    .examples = "slotshare run --domain example.com --wait 60 -- ./send-newsletter",
    .details =
        "Acquires a slot for a connection of binding B to host H for domain D, runs COMMAND,\n"
        "and releases the slot when COMMAND has ended. Give at least one of these names, and\n"
        "leave out those that you do not know. This also counts as one message, of sender S.\n"
        "SIGTERM, SIGINT, SIGHUP and SIGQUIT are passed on to COMMAND.\n"
        "\n"
        "If COMMAND leaves processes in the background, this command returns, and the slot stays\n"
        "while one of them has a TCP connection, or is busy starting. It is released when they\n"
        "have been idle without one for 0.3 s. A process that cannot be inspected, such as a\n"
        "set-user-ID program, keeps the slot until it ends.\n"
        "\n"
        "If this process is killed, the kernel also kills COMMAND, unless COMMAND is\n"
        "set-user-ID. Then the slot is released when COMMAND and all processes that it started\n"
        "have ended, or have closed the descriptor that they inherit.",
    .options = option_rows,
    .stop = true,
    .exits = "  n      the exit status of COMMAND\n"
             "  128+n  COMMAND was ended by signal n\n"
             "  64     wrong usage\n"
             "  69     the segment is missing, removed, damaged, or of another version\n"
             "  71     an error of the operating system\n"
             "  75     full: no slot, a table is full, or more recipients than a limit\n"
             "         allows; COMMAND was not started\n"
             "  78     the configuration file has errors\n"
             "  126    COMMAND was found but could not be started\n"
             "  127    COMMAND was not found",
    .run = run_command_with_slot,
};
