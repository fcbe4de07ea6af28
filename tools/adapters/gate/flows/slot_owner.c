/* SPDX-License-Identifier: MIT */
/* Find out whether the program of a connection has acquired a slot for it already. If the gate
 * acquired a second one, programs would wait for slots that they hold themselves.
 *
 * The segment lists the processes that hold slots, its "owners". For each one that may have the
 * connection's socket, the gate asks its privileged helper (owner_helper.h), and waits for the
 * answer. */
#include <errno.h>
#include <linux/capability.h>
#include <slotshare/stat.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/macros.h"
#include "shm/system/clock.h"
#include "shm/system/syscalls.h"
#include "shm/util/text.h"
#include "tools/adapters/gate/flows/flow.h"
#include "tools/adapters/gate/flows/owner_helper.h"

/* ---- the helper ---- */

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

/* ---- the owners of slots ---- */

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
