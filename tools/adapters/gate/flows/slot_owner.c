/* SPDX-License-Identifier: MIT */
/* Find out whether the program of a connection has acquired a slot for it already. If the gate
 * acquired a second one, programs would wait for slots that they hold themselves.
 *
 * Only /proc says which process has a socket. Reading it needs capabilities that allow much
 * more, so only a child process, the helper, keeps them. The gate sends it a `struct question`,
 * and waits for an int. There are two kinds of question:
 *   For an owner:   Has the process `pid`, or a descendant, the socket `inode`? The answer is
 *                   HAS_SOCKET or 0.
 *   For a sibling:  Which of the sockets `others` is in the same process as `inode`? The answer is
 *                   an index, or NO_SIBLING. fallback.c needs this. `pid` is ASK_FOR_SIBLING.
 *
 * A process can end at any time, and then its files in /proc cannot be opened. The helper treats
 * it as a process without sockets: calls on a descriptor of -1 just fail. */
#include <dirent.h>
#include <errno.h>
#include <linux/capability.h>
#include <slotshare/stat.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/macros.h"
#include "shm/system/clock.h"
#include "shm/system/sock_diag.h"
#include "shm/system/syscalls.h"
#include "shm/util/text.h"
#include "tools/adapters/gate/flows/flow.h"
#include "tools/adapters/lib/service/keeper.h"
#include "tools/lib/children.h"

enum { PATH_BYTES = 64 };
enum { ASK_FOR_SIBLING = 0 };             /* in place of a question's pid */
enum { HAS_SOCKET = 1, NO_SIBLING = -1 }; /* answers of the helper */

/* What the gate asks the helper. */
struct question {
    pid_t pid;           /* the process that holds slots, or ASK_FOR_SIBLING */
    uint32_t is_service; /* nonzero: it is slotshare-socket, and holds them for its clients */
    uint32_t inode;      /* the inode of the socket */
    uid_t user;          /* the user of the socket */
    uint32_t others[SIBLINGS_MAX]; /* the inodes of possible siblings; 0: none */
};

/* Can a process of this user, or a descendant, have the question's socket? Only root can have a
 * child of another user. This test saves looking into a busy mail server. */
static bool may_own_socket(uid_t user, const struct question *question) {
    return user == 0 || user == question->user;
}

/* ---- the helper ---- */

/* Return the descriptor of the next socket in the directory /proc/PID/fd, and set its inode.
 * Return -1 if there is none, or if `files` is NULL. */
static int next_socket_of_process(DIR *files, uint32_t *inode) {
    for (const struct dirent *file; files != NULL && (file = readdir(files)) != NULL;) {
        *inode = read_socket_inode_link(dirfd(files), file->d_name);
        if (*inode != 0) {
            return (int)strtol(file->d_name, NULL, 10);
        }
    }
    return -1;
}

static DIR *open_proc_fd_directory(pid_t pid) {
    char path[PATH_BYTES];
    (void)snprintf(path, sizeof path, "/proc/%d/fd", (int)pid);
    return opendir(path);
}

static bool process_has_socket(pid_t pid, uint32_t wanted) {
    DIR *files = open_proc_fd_directory(pid);
    uint32_t inode = 0;

    while (inode != wanted && next_socket_of_process(files, &inode) >= 0) {
        /* skip the other sockets */
    }

    if (files != NULL) {
        (void)closedir(files);
    }
    return inode == wanted;
}

static bool is_new_pid(const pid_t *pids, size_t count, pid_t pid) {
    while (count > 0 && pids[count - 1] != pid) {
        count--;
    }
    return count == 0;
}

/* List the processes that are connected to slotshare-socket, and return their number.
 * SO_PEERCRED names the process at the other end of a socket, so this takes a copy of each of
 * the service's sockets. A socket that cannot be copied is skipped, because getsockopt() fails. */
static size_t list_socket_service_clients(const struct question *question, pid_t *pids,
                                          size_t capacity) {
    const int service = (int)syscall(SYS_pidfd_open, question->pid, 0);
    DIR *files = open_proc_fd_directory(question->pid);
    uint32_t inode;
    size_t count = 0;

    for (int fd; count < capacity && (fd = next_socket_of_process(files, &inode)) >= 0;) {
        const int copy = (int)syscall(SYS_pidfd_getfd, service, fd, 0);
        struct ucred peer;
        socklen_t size = sizeof peer;
        if (getsockopt(copy, SOL_SOCKET, SO_PEERCRED, &peer, &size) == 0 && peer.pid > 0 &&
            may_own_socket(peer.uid, question) && is_new_pid(pids, count, peer.pid)) {
            pids[count++] = peer.pid;
        }
        (void)close(copy);
    }

    if (files != NULL) {
        (void)closedir(files);
    }
    (void)close(service);
    return count;
}

/* Search the process, or the clients of slotshare-socket, and their descendants, breadth first. */
static bool process_tree_has_socket(const struct question *question) {
    enum { FAMILY_MAX = 256 };
    pid_t family[FAMILY_MAX] = {question->pid};
    size_t count =
        question->is_service ? list_socket_service_clients(question, family, FAMILY_MAX) : 1;

    for (size_t i = 0; i < count; i++) {
        if (process_has_socket(family[i], question->inode)) {
            return true;
        }
        (void)children_append_to_list(family[i], family, &count, FAMILY_MAX);
    }
    return false;
}

struct sibling_search {
    int sockets_left; /* a bound for the search, so that a million sockets do not stall the gate */
    int best_index;   /* index into `others`; SIBLINGS_MAX: none */
};

/* Return whether this process has the socket of the question. Set `search->best_index` to the
 * lowest index in `question->others` of a socket that it has. Each socket that is read costs one of
 * `search->sockets_left`. */
static bool search_process_for_socket(pid_t pid, const struct question *question,
                                      struct sibling_search *search) {
    DIR *files = open_proc_fd_directory(pid);
    struct stat process;
    uint32_t inode;
    bool found = false;

    search->best_index = SIBLINGS_MAX;
    if (files == NULL) {
        return false;
    }

    const bool may_own =
        fstat(dirfd(files), &process) == 0 && may_own_socket(process.st_uid, question);
    while (may_own && search->sockets_left-- > 0 && next_socket_of_process(files, &inode) >= 0) {
        found = found || inode == question->inode;

        /* Only an index below the best one so far matters. A match becomes the new bound, which
         * ends this loop. */
        for (int i = 0; i < search->best_index; i++) {
            search->best_index = question->others[i] == inode ? i : search->best_index;
        }
    }
    (void)closedir(files);
    return found;
}

/* Answer the question for a sibling. The socket's process is most likely the last one that was
 * found, or else a young one, so /proc is searched from the highest pid downwards. The loop runs
 * to its end in any case, because it frees the entries. */
static int find_socket_of_same_process(const struct question *question) {
    enum { SOCKETS_MAX = 50000 };
    static pid_t last_pid;
    struct sibling_search search = {.sockets_left = SOCKETS_MAX};
    struct dirent **entries = NULL;

    bool found = search_process_for_socket(last_pid, question, &search);

    /* `i` counts down from the number of entries in /proc. The loop does not run if `last_pid` had
     * the socket, or if scandir() returns -1. Entries that are no processes give a pid of 0. */
    for (int i = found ? 0 : scandir("/proc", &entries, NULL, versionsort); i-- > 0;) {
        const pid_t pid = (pid_t)strtol(entries[i]->d_name, NULL, 10);
        if (!found && pid > 0 && search_process_for_socket(pid, question, &search)) {
            found = true;
            last_pid = pid;
        }
        free(entries[i]);
    }

    free((void *)entries);
    return found && search.best_index < SIBLINGS_MAX ? search.best_index : NO_SIBLING;
}

/* Fork the helper, which answers questions on the socket `gate`. @return false, and errno */
static bool owner_helper_start(int gate) {
    struct question question;

    const pid_t child = fork();
    if (child != 0) {
        return child > 0;
    }

    (void)prctl(PR_SET_NAME, "slotshare-find");
    keeper_redirect_stdio_to_null();
    keeper_close_other_descriptors(&gate, 1);

    while (read(gate, &question, sizeof question) == sizeof question) {
        const int answer = question.pid != ASK_FOR_SIBLING ? process_tree_has_socket(&question)
                                                           : find_socket_of_same_process(&question);
        (void)send(gate, &answer, sizeof answer, MSG_NOSIGNAL);
    }
    _exit(0);
}

/* ---- the gate's side ---- */

static int helper_fd = -1;

/* Some containers forbid the call that list_socket_service_clients() needs. */
static void warn_if_pidfd_getfd_is_forbidden(void) {
    const int self = (int)syscall(SYS_pidfd_open, getpid(), 0);
    const int copy = (int)syscall(SYS_pidfd_getfd, self, self, 0);

    if (copy < 0) {
        service_log(
            "pidfd_getfd: %s; so clients of slotshare-socket need a second slot at the gate. "
            "Allow this system call, or name their users in --except-from",
            strerror(errno));
    }
    (void)close(copy);
    (void)close(self);
}

/* After a failure, the socket pair can stay open. The gate does not start then. */
bool slot_owner_start(void) {
    const uint32_t rights = 1U << CAP_SYS_PTRACE | 1U << CAP_DAC_READ_SEARCH;
    struct __user_cap_header_struct self = {.version = _LINUX_CAPABILITY_VERSION_3};
    struct __user_cap_data_struct caps[_LINUX_CAPABILITY_U32S_3] = {0};
    int pair[2];

    warn_if_pidfd_getfd_is_forbidden();
    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, pair) != 0 ||
        !owner_helper_start(pair[1]) || syscall(SYS_capget, &self, caps) != 0) {
        return false;
    }
    (void)close(pair[1]);
    helper_fd = pair[0];

    /* From here on, only the helper has these rights. */
    caps->effective &= ~rights;
    caps->permitted &= ~rights;
    caps->inheritable &= ~rights;
    return syscall(SYS_capset, &self, caps) == 0;
}

/* Return the helper's answer, or -1 if the helper has ended. */
static int ask_privileged_helper(const struct question *question) {
    int answer = -1;

    if (send(helper_fd, question, sizeof *question, MSG_NOSIGNAL) <= 0) {
        return -1;
    }
    if (recv(helper_fd, &answer, sizeof answer, 0) != sizeof answer) {
        return -1;
    }
    return answer;
}

/* The gate waits for each answer, so a leaky bucket gives these searches a fifth of its time. */
int slot_owner_find_socket_of_same_process(uint32_t inode, uid_t user,
                                           const uint32_t others[SIBLINGS_MAX]) {
    enum { TIME_FACTOR = 5, BURST_MS = 2000 };
    static int64_t empty_at; /* when the bucket will be empty; each search postpones that */
    struct question question = {.inode = inode, .user = user}; /* `pid` is ASK_FOR_SIBLING */
    const int64_t now = clock_ms();

    if (empty_at - now > (int64_t)TIME_FACTOR * BURST_MS) {
        return NO_SIBLING;
    }

    memcpy(question.others, others, sizeof question.others);
    const int answer = ask_privileged_helper(&question);
    empty_at = MAX(empty_at, now) + TIME_FACTOR * (clock_ms() - now);
    return answer;
}

enum { NO_OWNER = 0 };

/* A search for the owner of slots that has a connection's socket. It has three states:
 *   state      pending_path     question
 *   new        the connection   empty
 *   searching  NULL             has the socket's inode and user, and NO_OWNER
 *   done       NULL             is the one that the helper has answered with HAS_SOCKET */
struct owner_search {
    const struct path *pending_path;
    struct question question;
};

static bool search_is_new(const struct owner_search *search) {
    return search->pending_path != NULL;
}

/* Return the result of the search, or NO_OWNER. */
static pid_t found_owner(const struct owner_search *search) {
    return search->question.pid;
}

/* Ask the helper whether this owner has the socket. If so, the search is done. */
static void try_owner(struct question *question, const struct slotshare_owner_stat *owner) {
    question->pid = owner->pid;
    if (ask_privileged_helper(question) != HAS_SOCKET) {
        question->pid = NO_OWNER;
    }
}

static bool is_other_process_with_slots(const struct slotshare_owner_stat *owner) {
    return owner->held != 0 && owner->pid != 0 && owner->pid != getpid();
}

/* `command` has only the beginning of a long name. */
static bool is_socket_service(const struct slotshare_owner_stat *owner) {
    return strncmp(owner->command, "slotshare-socket", sizeof owner->command - 1) == 0;
}

/* The clients of slotshare-socket can be of any user. `process` is the owner's entry in /proc. */
static bool is_worth_asking(const struct question *question, const struct stat *process) {
    return question->is_service || may_own_socket(process->st_uid, question);
}

/* Advance the search by one owner of slots. Return nonzero when it is done, to end the listing. */
static int check_if_owner_has_socket(const struct slotshare_owner_stat *owner, void *arg) {
    struct owner_search *search = arg;
    char proc_path[PATH_BYTES];
    struct stat process;

    if (!is_other_process_with_slots(owner)) {
        return 0;
    }

    /* Only now is the socket needed. If the kernel cannot be asked, its inode is 0. */
    if (search_is_new(search)) {
        struct local_socket socket;
        (void)local_socket_query(search->pending_path, &socket);

        *search = (struct owner_search){.pending_path = NULL,
                                        .question = {.inode = socket.inode, .user = socket.user}};
    }

    search->question.is_service = is_socket_service(owner);
    (void)snprintf(proc_path, sizeof proc_path, "/proc/%d", (int)owner->pid);
    if (search->question.inode == 0 || stat(proc_path, &process) != 0) {
        return 0; /* the socket is unknown, or the owner has ended */
    }
    if (!is_worth_asking(&search->question, &process)) {
        return 0;
    }

    try_owner(&search->question, owner);
    return found_owner(search) != NO_OWNER;
}

/* A search for any slot of another process than the gate. */
struct foreign_search {
    pid_t self;
    bool found;
};

static int check_if_slot_is_foreign(const struct slotshare_slot_stat *slot, void *arg) {
    struct foreign_search *search = arg;
    search->found = slot->pid != search->self;
    return search->found;
}

/* Listing the owners takes system calls, and usually only the gate has slots. */
pid_t slot_owner_find(const struct path *path) {
    slotshare *handle = gate_segment.handle;
    struct owner_search search = {.pending_path = path};
    struct foreign_search foreign = {.self = getpid()};

    if (!path->is_local || gate_segment.result != SLOTSHARE_OK) {
        return NO_OWNER;
    }

    if (slotshare_stat_slots(handle, check_if_slot_is_foreign, &foreign) != SLOTSHARE_OK ||
        foreign.found) {
        (void)slotshare_stat_owners(handle, check_if_owner_has_socket, &search);
    }
    return found_owner(&search);
}

struct slot_sum {
    pid_t pid;
    uint32_t held;
};

static int sum_slots_of_pid(const struct slotshare_owner_stat *owner, void *arg) {
    struct slot_sum *sum = arg;

    if (owner->pid == sum->pid) {
        sum->held += owner->held;
    }
    return 0;
}

uint32_t slot_owner_count_slots(pid_t pid) {
    struct slot_sum sum = {.pid = pid};
    (void)slotshare_stat_owners(gate_segment.handle, sum_slots_of_pid, &sum);
    return sum.held;
}
