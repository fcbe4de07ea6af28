/* SPDX-License-Identifier: MIT */
/* Find the process of each SMTP connection, and assign to it the slots that can be its own. What
 * remains are connections without a slot, and slots without a connection. */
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
    HOLDERS_MAX = 3,      /* processes that a result names */
    DESTINATIONS_MAX = 3, /* addresses that it names for each of them */
    ANCESTORS_MAX = 16,   /* generations that a search for an ancestor follows */
    PROGRAM_SIZE = 16,
    USER_SIZE = 64,
    PASSWD_BYTES = 4096,
};

#define UNKNOWN_USER ((uid_t)-1)

/* Write the name of a user, or the number if it has none. */
static void print_user(uid_t user, char out[USER_SIZE]) {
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
    char text[2048];
    const bool is_read = read_proc_pid_file(pid, "status", text, sizeof text);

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

static void read_process_name(pid_t pid, char out[PROGRAM_SIZE]) {
    (void)read_proc_pid_file(pid, "comm", out, PROGRAM_SIZE);
    out[strcspn(out, "\n")] = '\0';
}

/* ---- the processes that hold slots ---- */

struct owner_slots {
    uint32_t index; /* its owner record; the first field, for array_compare_numbers() */
    pid_t pid;
    uid_t user; /* UNKNOWN_USER: the process has ended, or is in a container */
    char program[PROGRAM_SIZE];
    int64_t held;        /* the connections for which it has slots */
    int64_t unmatched;   /* those of them that are not found yet */
    int64_t records;     /* its slot records */
    int64_t old_records; /* those older than holders.old_ms */
    int64_t oldest_ms;
    bool is_ambiguous; /* its user has connections of unknown processes */
};

static int add_slot_holding_process(const struct slotshare_owner_stat *owner, void *arg) {
    struct holders *holders = arg;
    if (owner->held == 0 || owner->leader != owner->index) {
        return 0;
    }

    struct owner_slots *row =
        array_add(&holders->row, &holders->count, &holders->room, sizeof *row);
    if (row == NULL) {
        holders->incomplete = true;
        return 1;
    }

    *row = (struct owner_slots){
        .index = owner->index, .pid = owner->pid, .held = owner->held, .unmatched = owner->held};

    /* If the PID has another name here, it is not this owner's process. */
    read_process_name(owner->pid, row->program);
    if (strcmp(row->program, owner->command) == 0) {
        row->user = (uid_t)read_proc_status_number(owner->pid, "\nUid:", 1); /* the effective one */
    } else {
        row->user = UNKNOWN_USER;
    }
    memcpy(row->program, owner->command, sizeof row->program);
    return 0;
}

static int add_slot_to_holder(const struct slotshare_slot_stat *slot, void *arg) {
    const struct holders *holders = arg;
    struct owner_slots *row =
        bsearch(&slot->owner, holders->row + holders->first, holders->count - holders->first,
                sizeof *row, array_compare_numbers);
    if (row == NULL) {
        return 0;
    }

    row->records++;
    if (slot->age_ms > holders->old_ms) {
        row->old_records++;
    }
    row->oldest_ms = MAX((int64_t)slot->age_ms, row->oldest_ms);
    return 0;
}

void slot_holders_read(struct holders *holders, slotshare *handle) {
    holders->first = holders->count;
    (void)slotshare_stat_owners(handle, add_slot_holding_process, holders);
    if (holders->count > holders->first) {
        (void)slotshare_stat_slots(handle, add_slot_to_holder, holders);
    }
}

/* ---- which process has a socket ---- */

static int compare_by_inode(const void *one, const void *other) {
    const struct connection_row *a = one;
    const struct connection_row *b = other;

    return (a->inode > b->inode) - (a->inode < b->inode);
}

/* Set the processes that have the connections open. Only root may look at all processes. */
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
        if (found->pid == 0 || pid < found->pid) {
            found->pid = pid;
        }
    }
    globfree(&files);
}

/* ---- processes with more connections than slots ---- */

/* The connections of one process, or of a user's unknown processes: adjacent rows of the sorted
 * list. */
struct holder {
    const struct connection_row *row;
    int64_t count, without_slot;
};

/* Compare processes, or the users of unknown ones. */
static int compare_by_process_or_user(const void *one, const void *other) {
    const struct connection_row *a = one;
    const struct connection_row *b = other;

    int64_t order = 0;
    if (a->pid != b->pid) {
        order = a->pid - (int64_t)b->pid;
    } else if (a->pid == 0) {
        order = a->user - (int64_t)b->user;
    }
    return (order > 0) - (order < 0);
}

static int compare_by_missing_slots(const void *one, const void *other) {
    const struct holder *a = one;
    const struct holder *b = other;

    return (a->without_slot < b->without_slot) - (a->without_slot > b->without_slot);
}

static int compare_by_age(const void *one, const void *other) {
    const struct owner_slots *a = one;
    const struct owner_slots *b = other;

    return (a->oldest_ms < b->oldest_ms) - (a->oldest_ms > b->oldest_ms);
}

static bool is_ancestor(pid_t ancestor, pid_t pid) {
    for (int i = 0; i < ANCESTORS_MAX && pid > 1 && pid != ancestor; i++) {
        pid = (pid_t)read_proc_status_number(pid, "\nPPid:", 0);
    }
    return pid == ancestor;
}

static bool starts_with(const char *text, const char *prefix) {
    return strncmp(text, prefix, strlen(prefix)) == 0;
}

/* The ways in which a slot can belong to a connection, from the most certain one. */
enum relation { SAME_PROCESS, SAME_USER, HANDED_OVER, FOR_OTHERS, RELATIONS };

/* Processes of Postfix and Exim pass connections on, and children inherit them. */
static bool may_have_handed_over(const struct owner_slots *owner,
                                 const struct connection_row *row) {
    if (owner->user == row->user &&
        (starts_with(owner->program, "smtp") || starts_with(owner->program, "exim"))) {
        return true;
    }
    if (row->pid == 0) {
        return owner->user == 0;
    }
    if (is_ancestor(owner->pid, row->pid) || is_ancestor(row->pid, owner->pid)) {
        return true;
    }
    return false;
}

static bool owner_matches_process(enum relation relation, const struct owner_slots *owner,
                                  const struct connection_row *row) {
    switch (relation) {
    case SAME_PROCESS:
        return owner->pid == row->pid;
    case SAME_USER:
        return row->pid == 0 && owner->user == row->user;
    case HANDED_OVER:
        return may_have_handed_over(owner, row);
    default: /* our own programs hold slots for their clients */
        return owner->user == UNKNOWN_USER || starts_with(owner->program, "slotshare");
    }
}

/* Give the connections of a holder the unmatched slots that can be theirs. */
static void match_slots_to_connections(struct holders *holders, struct holder *holder,
                                       enum relation relation) {
    for (size_t i = 0; i < holders->count; i++) {
        struct owner_slots *owner = &holders->row[i];
        if (!owner->is_ambiguous) {
            owner->is_ambiguous = owner_matches_process(SAME_USER, owner, holder->row);
        }

        if (holder->without_slot > 0 && owner->unmatched > 0 &&
            owner_matches_process(relation, owner, holder->row)) {
            const int64_t slots = MIN(owner->unmatched, holder->without_slot);
            owner->unmatched -= slots;
            holder->without_slot -= slots;
        }
    }
}

/* List some of the addresses to which the connections lead. */
static json_t *destinations_json(const struct holder *holder) {
    json_t *list = json_array();
    json_t *known = json_object();
    char address[INET6_ADDRSTRLEN];

    for (int64_t i = 0; i < holder->count && json_array_size(list) < DESTINATIONS_MAX; i++) {
        ip_format_address(AF_INET6, &holder->row[i].to, address);
        if (json_object_get(known, address) == NULL) {
            (void)json_object_set_new(known, address, json_true());
            (void)json_array_append_new(list, json_string(address));
        }
    }
    json_decref(known);
    return list;
}

static json_t *holder_json(const struct holder *holder) {
    const pid_t pid = holder->row->pid;
    char program[PROGRAM_SIZE] = "";
    char user[USER_SIZE];

    if (pid != 0) {
        read_process_name(pid, program);
    }
    print_user(holder->row->user, user);

    /* clang-format off */
    return json_pack("{s:i, s:o, s:o, s:I, s:I, s:o}",
                     "pid", (int)pid,
                     "program", text_to_json_string(program),
                     "user", text_to_json_string(user),
                     "connections", (json_int_t)holder->count,
                     "slots", (json_int_t)(holder->count - holder->without_slot),
                     "to", destinations_json(holder));
    /* clang-format on */
}

/* A connection has a record for each of its counters, so scale the old records to connections. The
 * connections that were found are taken to have the oldest slots. */
static int64_t count_idle_slots(const struct owner_slots *owner) {
    const int64_t old = owner->records > 0 ? owner->old_records * owner->held / owner->records : 0;
    const int64_t matched = owner->held - owner->unmatched;

    return old - matched;
}

/* Add the old slots that no connection has got. The holders are sorted by age, the oldest first. */
static void find_slots_without_connection(const struct holders *holders,
                                          struct holders_found *out) {
    for (size_t i = 0; i < holders->count; i++) {
        const struct owner_slots *owner = &holders->row[i];
        const int64_t idle = count_idle_slots(owner);
        char user[USER_SIZE] = "?";

        /* The gate checks its slots itself, and those of containers have no socket here. */
        if (idle <= 0 || strcmp(owner->program, "slotshare-gate") == 0) {
            continue;
        }

        out->idle += idle;
        if (out->oldest_ms == 0) {
            out->oldest_ms = owner->oldest_ms;
        }
        if (json_array_size(out->idlers) >= HOLDERS_MAX) {
            continue;
        }

        if (owner->user != UNKNOWN_USER) {
            print_user(owner->user, user);
        }
        const int pid = owner->is_ambiguous ? 0 : (int)owner->pid;
        const char *program = owner->is_ambiguous ? "" : owner->program;
        (void)json_array_append_new(out->idlers, json_pack("{s:i, s:o, s:o, s:I}", "pid", pid,
                                                           "program", text_to_json_string(program),
                                                           "user", text_to_json_string(user),
                                                           "slots", (json_int_t)idle));
    }
}

/* Divide the sorted connections among their holders. @return the number of holders */
static size_t group_by_holder(const struct connections *connections, struct holder *groups) {
    size_t count = 0;

    for (size_t i = 0; i < connections->count; i++) {
        const struct connection_row *row = &connections->row[i];
        if (i == 0 || compare_by_process_or_user(row - 1, row) != 0) {
            groups[count++].row = row;
        }

        struct holder *group = &groups[count - 1];
        group->without_slot = ++group->count;
    }
    return count;
}

struct holders_found match_connections_to_slot_holders(struct holders *holders,
                                                       struct connections *connections) {
    struct holders_found out = {.holders = json_array(), .idlers = json_array()};
    if (holders->incomplete) {
        return out;
    }
    struct holder *groups = calloc(connections->count + 1, sizeof *groups);
    if (groups == NULL) {
        return out;
    }

    if (connections->count > 0) {
        find_processes_of_sockets(connections);
        qsort(connections->row, connections->count, sizeof *connections->row,
              compare_by_process_or_user);
    }
    array_sort(holders->row, holders->count, sizeof *holders->row, compare_by_age);
    const size_t count = group_by_holder(connections, groups);

    /* Every holder gets the slots of a more certain relation before any gets those of the next. */
    for (enum relation relation = 0; relation < RELATIONS; relation++) {
        for (size_t i = 0; i < count; i++) {
            match_slots_to_connections(holders, &groups[i], relation);
        }
    }

    qsort(groups, count, sizeof *groups, compare_by_missing_slots);
    for (size_t i = 0; i < count && groups[i].without_slot > 0; i++) {
        out.without_slot += groups[i].without_slot;
        if (i < HOLDERS_MAX) {
            (void)json_array_append_new(out.holders, holder_json(&groups[i]));
        }
    }
    free(groups);

    find_slots_without_connection(holders, &out);
    return out;
}
