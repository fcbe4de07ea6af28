/* SPDX-License-Identifier: MIT */
/*
 * Find the programs that have more SMTP connections than slots. A slot does not record its socket,
 * and the process that holds a slot need not be the one that has the connection. So this file
 * matches two lists:
 *
 * - An *owner* is a process that holds slots. The segments list the owners.
 * - A *group* is the connections of one process, which /proc reveals. Connections whose process
 *   cannot be found have the PID 0, and form one group for each user.
 *
 * Each group is assigned the slots that can be its own, in one round for each enum relation. What
 * remains are connections without a slot, and slots without a connection. The latter are *idle*
 * once they are older than `idle_after_ms`.
 */
#include "shm/monitor/bypass/socket_owners.h"

#include <fcntl.h>
#include <glob.h>
#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/macros.h"
#include "conf/base/array.h"
#include "shm/system/ip.h"
#include "shm/util/text.h"

enum {
    NAMED_PROCESSES_MAX = 3, /* processes that a result names */
    DESTINATIONS_MAX = 3,    /* addresses that it names for each of them */
    ANCESTORS_MAX = 16,      /* generations that a search for an ancestor follows */
    PROGRAM_SIZE = 16,       /* of a name in /proc/PID/comm, with its terminator */
    USER_SIZE = 64,          /* of a user's name */
    PASSWD_BYTES = 4096,     /* for the strings of getpwuid_r() */
    STATUS_BYTES = 2048,     /* how much of /proc/PID/status is read */
};

enum { UNKNOWN_PID = 0, INIT_PID = 1, ROOT_UID = 0 };
#define UNKNOWN_USER ((uid_t)-1)

/* The results of a visitor of <slotshare/stat.h>. */
enum { VISIT_NEXT = 0, VISIT_STOP = 1 };

/* ---- facts about a process ---- */

/* Write the name of a user, or the number if it has none. */
static void format_user_name(uid_t user, char out[USER_SIZE]) {
    char buffer[PASSWD_BYTES];
    struct passwd entry;
    struct passwd *found = NULL;

    if (getpwuid_r(user, &entry, buffer, sizeof buffer, &found) == 0 && found != NULL) {
        (void)snprintf(out, USER_SIZE, "%s", found->pw_name);
    } else {
        (void)snprintf(out, USER_SIZE, "%u", (unsigned)user);
    }
}

/* Read a number from /proc/PID/status.
 * @param key   the start of its line, such as "\nPPid:"
 * @param skip  how many numbers precede it in that line
 * @return -1: the process has ended, or is hidden */
static long read_proc_status_number(pid_t pid, const char *key, int skip) {
    char text[STATUS_BYTES];
    const bool is_read = read_proc_pid_file(pid, "status", text, sizeof text);

    /* Find the numbers of the line. Without them, the loop does not run. */
    char *next = is_read ? strstr(text, key) : NULL;
    if (next != NULL) {
        next += strlen(key);
    }

    long number = -1;
    for (int i = 0; next != NULL && i <= skip; i++) {
        number = strtol(next, &next, 10);
    }
    return number;
}

/* The line has the real user first, and then the effective one. @return UNKNOWN_USER on failure */
static uid_t read_effective_user(pid_t pid) {
    return (uid_t)read_proc_status_number(pid, "\nUid:", /* skip = */ 1);
}

static pid_t read_parent(pid_t pid) {
    return (pid_t)read_proc_status_number(pid, "\nPPid:", /* skip = */ 0);
}

static void read_process_name(pid_t pid, char out[PROGRAM_SIZE]) {
    (void)read_proc_pid_file(pid, "comm", out, PROGRAM_SIZE);
    out[strcspn(out, "\n")] = '\0';
}

/* ---- the processes that hold slots ---- */

struct slot_owner {
    uint32_t index; /* its owner record; the first field, for array_compare_numbers() */
    pid_t pid;
    uid_t user; /* UNKNOWN_USER: the process has ended, or is in a container */
    char program[PROGRAM_SIZE];
    int64_t held;        /* the number of its slots; each is for one connection */
    int64_t unmatched;   /* those of them that are not assigned to a connection yet */
    int64_t records;     /* its slot records; a slot has one for each of its counters */
    int64_t old_records; /* the records that are older than `idle_after_ms` */
    int64_t oldest_ms;   /* the age of its oldest record */
    /* Its user has connections of unknown processes, so any owner of that user can be the idle one.
     */
    bool is_ambiguous;
};

/* Add a process if it holds slots. Each thread has an owner record, but only the leading one
 * stands for the process. The records come in the order of their indexes. */
static int visit_owner(const struct slotshare_owner_stat *stat, void *arg) {
    struct slot_owners *owners = arg;
    if (stat->held == 0 || stat->leader != stat->index) {
        return VISIT_NEXT;
    }

    struct slot_owner *owner =
        array_add(&owners->row, &owners->count, &owners->capacity, sizeof *owner);
    if (owner == NULL) {
        owners->is_incomplete = true;
        return VISIT_STOP;
    }

    *owner = (struct slot_owner){
        .index = stat->index, .pid = stat->pid, .held = stat->held, .unmatched = stat->held};

    /* The PID of an owner in a container means another process here. If the names differ, the
     * owner's user cannot be looked up. */
    read_process_name(stat->pid, owner->program);
    if (strcmp(owner->program, stat->command) == 0) {
        owner->user = read_effective_user(stat->pid);
    } else {
        owner->user = UNKNOWN_USER;
    }
    memcpy(owner->program, stat->command, sizeof owner->program);
    return VISIT_NEXT;
}

/* Count a slot record for its owner, which is among the rows of the current segment. */
static int visit_slot(const struct slotshare_slot_stat *slot, void *arg) {
    const struct slot_owners *owners = arg;
    struct slot_owner *owner =
        bsearch(&slot->owner, owners->row + owners->segment_start,
                owners->count - owners->segment_start, sizeof *owner, array_compare_numbers);
    if (owner == NULL) {
        return VISIT_NEXT;
    }

    owner->records++;
    if (slot->age_ms > owners->idle_after_ms) {
        owner->old_records++;
    }
    owner->oldest_ms = MAX((int64_t)slot->age_ms, owner->oldest_ms);
    return VISIT_NEXT;
}

void socket_owners_add_segment(struct slot_owners *owners, slotshare *handle) {
    owners->segment_start = owners->count;
    (void)slotshare_stat_owners(handle, visit_owner, owners);
    if (owners->count > owners->segment_start) {
        (void)slotshare_stat_slots(handle, visit_slot, owners);
    }
}

/* ---- which process has a socket ---- */

static int compare_by_inode(const void *one, const void *other) {
    const struct connection_row *a = one;
    const struct connection_row *b = other;

    return (a->inode > b->inode) - (a->inode < b->inode);
}

/* Set `pid` of each connection whose socket is among the open files in /proc. Only root may look
 * at all processes. This sorts the connections by inode. */
static void find_processes_of_sockets(struct connections *connections) {
    glob_t files = {0};

    qsort(connections->row, connections->count, sizeof *connections->row, compare_by_inode);
    (void)glob("/proc/[0-9]*/fd/*", GLOB_NOSORT, NULL, &files);

    for (size_t i = 0; i < files.gl_pathc; i++) {
        const pid_t pid = (pid_t)strtol(files.gl_pathv[i] + strlen("/proc/"), NULL, 10);
        const struct connection_row wanted = {
            .inode = read_socket_inode_link(AT_FDCWD, files.gl_pathv[i])};
        struct connection_row *found =
            bsearch(&wanted, connections->row, connections->count, sizeof wanted, compare_by_inode);
        if (wanted.inode == 0 || found == NULL) {
            continue;
        }

        /* Of several processes that share a socket, choose the one with the lowest PID. */
        if (found->pid == UNKNOWN_PID || pid < found->pid) {
            found->pid = pid;
        }
    }
    globfree(&files);
}

/* ---- processes with more connections than slots ---- */

/* The connections of one process, or of a user's unknown processes: adjacent rows of the sorted
 * list. */
struct socket_group {
    const struct connection_row *row; /* the first one; its `pid` and `user` stand for the group */
    int64_t count;
    int64_t without_slot; /* how many of them are not assigned a slot yet */
};

/* Compare processes, or the users of unknown ones. */
static int compare_by_process_or_user(const void *one, const void *other) {
    const struct connection_row *a = one;
    const struct connection_row *b = other;

    int64_t order = 0;
    if (a->pid != b->pid) {
        order = a->pid - (int64_t)b->pid;
    } else if (a->pid == UNKNOWN_PID) {
        order = a->user - (int64_t)b->user;
    }
    return (order > 0) - (order < 0);
}

static int compare_most_missing_slots_first(const void *one, const void *other) {
    const struct socket_group *a = one;
    const struct socket_group *b = other;

    return (a->without_slot < b->without_slot) - (a->without_slot > b->without_slot);
}

static int compare_oldest_first(const void *one, const void *other) {
    const struct slot_owner *a = one;
    const struct slot_owner *b = other;

    return (a->oldest_ms < b->oldest_ms) - (a->oldest_ms > b->oldest_ms);
}

/* Return whether `ancestor` is the process `pid` itself, its parent, its grandparent, and so on. */
static bool is_ancestor(pid_t ancestor, pid_t pid) {
    for (int i = 0; i < ANCESTORS_MAX && pid > INIT_PID && pid != ancestor; i++) {
        pid = read_parent(pid);
    }
    return pid == ancestor;
}

static bool starts_with(const char *text, const char *prefix) {
    return strncmp(text, prefix, strlen(prefix)) == 0;
}

/* The ways in which a slot can belong to a connection, from the most certain one. */
enum relation {
    SAME_PROCESS,    /* the owner has the connection itself */
    SAME_USER,       /* the connection's process is unknown, and its user is that of the owner */
    HANDED_OVER,     /* the owner can have passed the connection on, or the reverse */
    HELD_FOR_CLIENT, /* the owner is a service of slotshare, or its user is unknown */
    RELATIONS
};

static bool is_postfix_or_exim(const char *program) {
    return starts_with(program, "smtp") || starts_with(program, "exim");
}

/* Processes of Postfix and Exim pass connections on, and children inherit them. */
static bool may_have_handed_over(const struct slot_owner *owner,
                                 const struct connection_row *connection) {
    if (owner->user == connection->user && is_postfix_or_exim(owner->program)) {
        return true;
    }
    if (connection->pid == UNKNOWN_PID) {
        return owner->user == ROOT_UID;
    }
    return is_ancestor(owner->pid, connection->pid) || is_ancestor(connection->pid, owner->pid);
}

static bool is_related(enum relation relation, const struct slot_owner *owner,
                       const struct connection_row *connection) {
    switch (relation) {
    case SAME_PROCESS:
        return owner->pid == connection->pid;
    case SAME_USER:
        return connection->pid == UNKNOWN_PID && owner->user == connection->user;
    case HANDED_OVER:
        return may_have_handed_over(owner, connection);
    default: /* HELD_FOR_CLIENT */
        return owner->user == UNKNOWN_USER || starts_with(owner->program, "slotshare");
    }
}

/* Assign to a group as many unmatched slots as it lacks, from the owners that have this relation
 * to it. Also mark the owners that the group makes ambiguous. */
static void assign_slots_to_group(struct slot_owners *owners, struct socket_group *group,
                                  enum relation relation) {
    for (size_t i = 0; i < owners->count; i++) {
        struct slot_owner *owner = &owners->row[i];
        if (!owner->is_ambiguous) {
            owner->is_ambiguous = is_related(SAME_USER, owner, group->row);
        }

        if (group->without_slot > 0 && owner->unmatched > 0 &&
            is_related(relation, owner, group->row)) {
            const int64_t slots = MIN(owner->unmatched, group->without_slot);
            owner->unmatched -= slots;
            group->without_slot -= slots;
        }
    }
}

/* List some of the addresses to which the connections lead. */
static json_t *destinations_json(const struct socket_group *group) {
    json_t *list = json_array();
    json_t *known = json_object();
    char address[INET6_ADDRSTRLEN];

    for (int64_t i = 0; i < group->count && json_array_size(list) < DESTINATIONS_MAX; i++) {
        ip_format_address(AF_INET6, &group->row[i].to, address);
        if (json_object_get(known, address) == NULL) {
            (void)json_object_set_new(known, address, json_true());
            (void)json_array_append_new(list, json_string(address));
        }
    }
    json_decref(known);
    return list;
}

static json_t *bypasser_json(const struct socket_group *group) {
    const pid_t pid = group->row->pid;
    char program[PROGRAM_SIZE] = "";
    char user[USER_SIZE];

    if (pid != UNKNOWN_PID) {
        read_process_name(pid, program);
    }
    format_user_name(group->row->user, user);

    /* clang-format off */
    return json_pack("{s:i, s:o, s:o, s:I, s:I, s:o}",
                     "pid", (int)pid,
                     "program", text_to_json_string(program),
                     "user", text_to_json_string(user),
                     "connections", (json_int_t)group->count,
                     "slots", (json_int_t)(group->count - group->without_slot),
                     "to", destinations_json(group));
    /* clang-format on */
}

/* Estimate how many slots of an owner are idle; 0 or less: none. Only records have an age, and a
 * slot has several, so scale the old records to slots. The connections that were found are taken
 * to have the oldest slots. */
static int64_t count_idle_slots(const struct slot_owner *owner) {
    const int64_t old = owner->records > 0 ? owner->old_records * owner->held / owner->records : 0;
    const int64_t matched = owner->held - owner->unmatched;

    return old - matched;
}

/* Add the old slots that were assigned to no connection. The owners must be sorted, the oldest
 * first. */
static void add_idle_slots(const struct slot_owners *owners, struct socket_match *out) {
    for (size_t i = 0; i < owners->count; i++) {
        const struct slot_owner *owner = &owners->row[i];
        const int64_t idle = count_idle_slots(owner);
        char user[USER_SIZE] = "?";

        /* The gate checks its slots itself, and those of containers have no socket here. */
        if (idle <= 0 || strcmp(owner->program, "slotshare-gate") == 0) {
            continue;
        }

        out->idle_slots += idle;
        if (out->oldest_ms == 0) {
            out->oldest_ms = owner->oldest_ms;
        }
        if (json_array_size(out->idle_owners) >= NAMED_PROCESSES_MAX) {
            continue;
        }

        if (owner->user != UNKNOWN_USER) {
            format_user_name(owner->user, user);
        }

        /* Of an ambiguous owner, name only the user. */
        const int pid = owner->is_ambiguous ? UNKNOWN_PID : (int)owner->pid;
        const char *program = owner->is_ambiguous ? "" : owner->program;
        /* clang-format off */
        (void)json_array_append_new(out->idle_owners,
                                    json_pack("{s:i, s:o, s:o, s:I}",
                                              "pid", pid,
                                              "program", text_to_json_string(program),
                                              "user", text_to_json_string(user),
                                              "slots", (json_int_t)idle));
        /* clang-format on */
    }
}

/* Divide the connections, which are sorted by process or user, into groups. `groups` must be
 * zeroed, and have room for one group for each connection. @return the number of groups */
static size_t group_connections(const struct connections *connections,
                                struct socket_group *groups) {
    size_t group_count = 0;

    for (size_t i = 0; i < connections->count; i++) {
        const struct connection_row *row = &connections->row[i];
        if (i == 0 || compare_by_process_or_user(row - 1, row) != 0) {
            groups[group_count++].row = row;
        }

        struct socket_group *group = &groups[group_count - 1];
        const int64_t size = group->count + 1;
        group->count = size;
        group->without_slot = size;
    }
    return group_count;
}

struct socket_match socket_owners_match(struct slot_owners *owners,
                                        struct connections *connections) {
    struct socket_match out = {.bypassers = json_array(), .idle_owners = json_array()};
    if (owners->is_incomplete) {
        return out;
    }
    struct socket_group *groups = calloc(connections->count + 1, sizeof *groups);
    if (groups == NULL) {
        return out;
    }

    if (connections->count > 0) {
        find_processes_of_sockets(connections);
        qsort(connections->row, connections->count, sizeof *connections->row,
              compare_by_process_or_user);
    }
    array_sort(owners->row, owners->count, sizeof *owners->row, compare_oldest_first);
    const size_t group_count = group_connections(connections, groups);

    /* Every group gets the slots of a more certain relation before any gets those of the next. */
    for (enum relation relation = 0; relation < RELATIONS; relation++) {
        for (size_t i = 0; i < group_count; i++) {
            assign_slots_to_group(owners, &groups[i], relation);
        }
    }

    /* Count the connections that are left, and name the groups with most of them. */
    qsort(groups, group_count, sizeof *groups, compare_most_missing_slots_first);
    for (size_t i = 0; i < group_count && groups[i].without_slot > 0; i++) {
        out.without_slot += groups[i].without_slot;
        if (i < NAMED_PROCESSES_MAX) {
            (void)json_array_append_new(out.bypassers, bypasser_json(&groups[i]));
        }
    }
    free(groups);

    add_idle_slots(owners, &out);
    return out;
}
