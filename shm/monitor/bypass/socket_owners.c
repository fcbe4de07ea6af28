/* SPDX-License-Identifier: MIT */
#include "shm/monitor/bypass/socket_owners.h"

#include <fcntl.h>
#include <glob.h>
#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "conf/base/array.h"
#include "shm/system/ip.h"
#include "shm/util/text.h"

enum { HOLDERS_MAX = 3, ANCESTORS_MAX = 16, PLACES_MAX = 3, USER_SIZE = 64, PASSWD_BYTES = 4096 };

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

/* Read a number of a process. key: such as "\nPPid:"; skip: numbers before it
 * @return -1: the process has ended, or is hidden */
static long read_proc_status_number(pid_t pid, const char *key, int skip) {
    char text[2048];
    char *at = read_proc_pid_file(pid, "status", text, sizeof text) ? strstr(text, key) : NULL;
    long number = -1;
    at = at != NULL ? at + strlen(key) : NULL;
    for (int i = 0; at != NULL && i <= skip; i++) {
        number = strtol(at, &at, 10);
    }
    return number;
}

static void read_process_name(pid_t pid, char out[16]) {
    (void)read_proc_pid_file(pid, "comm", out, 16);
    out[strcspn(out, "\n")] = '\0';
}

/* ---- the processes that hold slots ---- */

struct owner_slots {
    uint32_t index; /* its owner record; the first field, for array_compare_numbers() */
    pid_t pid;
    uid_t user; /* (uid_t)-1: unknown, because the process has ended, or is of a container */
    char program[16];
    int64_t held, spare;  /* connections that it has slots for; those that are not found yet */
    int64_t records, old; /* its slot records; those older than holders.old_ms */
    int64_t oldest_ms;
    bool vague; /* its user has connections of unknown processes */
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
        .index = owner->index, .pid = owner->pid, .held = owner->held, .spare = owner->held};
    read_process_name(owner->pid, row->program);
    row->user = (uid_t)(strcmp(row->program, owner->command) == 0
                            ? read_proc_status_number(owner->pid, "\nUid:", 1)
                            : -1);
    memcpy(row->program, owner->command, sizeof row->program);
    return 0;
}

static int add_slot_to_holder(const struct slotshare_slot_stat *slot, void *arg) {
    const struct holders *holders = arg;
    struct owner_slots *row =
        bsearch(&slot->owner, holders->row + holders->first, holders->count - holders->first,
                sizeof *row, array_compare_numbers);
    if (row != NULL) {
        row->records++;
        row->old += slot->age_ms > holders->old_ms;
        row->oldest_ms =
            (int64_t)slot->age_ms > row->oldest_ms ? (int64_t)slot->age_ms : row->oldest_ms;
    }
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
    const struct connection_row *a = one, *b = other;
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
        if (wanted.inode != 0 && found != NULL && (found->pid == 0 || pid < found->pid)) {
            found->pid = pid;
        }
    }
    globfree(&files);
}

/* ---- processes with more connections than slots ---- */

/* The connections of one holder: neighbours in a sorted list. */
struct holder {
    const struct connection_row *row;
    int64_t count, without_slot;
};

/* Compare processes, or the users of unknown ones. */
static int compare_by_process_or_user(const void *one, const void *other) {
    const struct connection_row *a = one, *b = other;
    const int64_t order = a->pid != b->pid ? a->pid - (int64_t)b->pid
                          : a->pid == 0    ? a->user - (int64_t)b->user
                                           : 0;
    return (order > 0) - (order < 0);
}

static int compare_by_missing_slots(const void *one, const void *other) {
    const struct holder *a = one, *b = other;
    return (a->without_slot < b->without_slot) - (a->without_slot > b->without_slot);
}

static int compare_by_age(const void *one, const void *other) {
    const struct owner_slots *a = one, *b = other;
    return (a->oldest_ms < b->oldest_ms) - (a->oldest_ms > b->oldest_ms);
}

static bool is_ancestor(pid_t one, pid_t of) {
    for (int i = 0; i < ANCESTORS_MAX && of > 1 && of != one; i++) {
        of = (pid_t)read_proc_status_number(of, "\nPPid:", 0);
    }
    return of == one;
}

static bool starts_with(const char *text, const char *with) {
    return strncmp(text, with, strlen(with)) == 0;
}

/* The ways in which a slot can belong to a connection, from the most certain one. */
enum relation { SAME_PROCESS, SAME_USER, HANDED_OVER, FOR_OTHERS, RELATIONS };

static bool owner_matches_process(enum relation relation, const struct owner_slots *owner,
                                  const struct connection_row *row) {
    switch (relation) {
    case SAME_PROCESS:
        return owner->pid == row->pid;
    case SAME_USER:
        return row->pid == 0 && owner->user == row->user;
    case HANDED_OVER: /* processes of Postfix and Exim pass connections on, and children inherit */
        return (owner->user == row->user &&
                (starts_with(owner->program, "smtp") || starts_with(owner->program, "exim"))) ||
               (row->pid == 0
                    ? owner->user == 0
                    : is_ancestor(owner->pid, row->pid) || is_ancestor(row->pid, owner->pid));
    default: /* our own programs hold slots for their clients */
        return owner->user == (uid_t)-1 || starts_with(owner->program, "slotshare");
    }
}

/* Give the connections of a holder the spare slots that can be theirs. */
static void match_slots_to_connections(struct holders *holders, struct holder *holder,
                                       enum relation relation) {
    for (size_t i = 0; i < holders->count; i++) {
        struct owner_slots *owner = &holders->row[i];
        owner->vague = owner->vague || owner_matches_process(SAME_USER, owner, holder->row);
        if (holder->without_slot > 0 && owner->spare > 0 &&
            owner_matches_process(relation, owner, holder->row)) {
            const int64_t slots =
                owner->spare < holder->without_slot ? owner->spare : holder->without_slot;
            owner->spare -= slots;
            holder->without_slot -= slots;
        }
    }
}

/* List some of the addresses to which the connections lead. */
static json_t *destinations_json(const struct holder *holder) {
    json_t *list = json_array();
    json_t *known = json_object();
    char address[INET6_ADDRSTRLEN];
    for (int64_t i = 0; i < holder->count && json_array_size(list) < PLACES_MAX; i++) {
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
    char program[16] = "";
    char user[USER_SIZE];
    if (pid != 0) {
        read_process_name(pid, program);
    }
    print_user(holder->row->user, user);
    return json_pack(
        "{s:i, s:o, s:o, s:I, s:I, s:o}", "pid", (int)pid, "program", text_to_json_string(program),
        "user", text_to_json_string(user), "connections", (json_int_t)holder->count, "slots",
        (json_int_t)(holder->count - holder->without_slot), "to", destinations_json(holder));
}

/* Add the old slots that are left. A connection is taken to have the oldest slot that can be its
 * own. */
static void find_slots_without_connection(const struct holders *holders,
                                          struct holders_found *out) {
    for (size_t i = 0; i < holders->count; i++) {
        const struct owner_slots *owner = &holders->row[i];
        const int64_t old = owner->records > 0 ? owner->old * owner->held / owner->records : 0;
        const int64_t idle = old - (owner->held - owner->spare);
        char user[USER_SIZE] = "?";
        /* The gate checks its slots itself, and those of containers have no socket here. */
        if (idle <= 0 || strcmp(owner->program, "slotshare-gate") == 0) {
            continue;
        }
        out->idle += idle;
        out->oldest_ms = out->oldest_ms != 0 ? out->oldest_ms : owner->oldest_ms;
        if (json_array_size(out->idlers) < HOLDERS_MAX) {
            if (owner->user != (uid_t)-1) {
                print_user(owner->user, user);
            }
            (void)json_array_append_new(
                out->idlers,
                json_pack("{s:i, s:o, s:o, s:I}", "pid", owner->vague ? 0 : (int)owner->pid,
                          "program", text_to_json_string(owner->vague ? "" : owner->program),
                          "user", text_to_json_string(user), "slots", (json_int_t)idle));
        }
    }
}

struct holders_found match_connections_to_slot_holders(struct holders *holders,
                                                       struct connections *connections) {
    struct holders_found out = {.holders = json_array(), .idlers = json_array()};
    struct holder *holder =
        holders->incomplete ? NULL : calloc(connections->count + 1, sizeof *holder);
    size_t count = 0;
    if (holder == NULL) {
        return out;
    }
    if (connections->count > 0) {
        find_processes_of_sockets(connections);
        qsort(connections->row, connections->count, sizeof *connections->row,
              compare_by_process_or_user);
    }
    array_sort(holders->row, holders->count, sizeof *holders->row, compare_by_age);
    for (size_t i = 0; i < connections->count; i++) {
        const struct connection_row *row = &connections->row[i];
        if (i == 0 || compare_by_process_or_user(row - 1, row) != 0) {
            holder[count++].row = row;
        }
        holder[count - 1].without_slot = ++holder[count - 1].count;
    }
    for (enum relation relation = 0; relation < RELATIONS; relation++) {
        for (size_t i = 0; i < count; i++) {
            match_slots_to_connections(holders, &holder[i], relation);
        }
    }
    qsort(holder, count, sizeof *holder, compare_by_missing_slots);
    for (size_t i = 0; i < count && holder[i].without_slot > 0; i++) {
        out.without_slot += holder[i].without_slot;
        if (i < HOLDERS_MAX) {
            (void)json_array_append_new(out.holders, holder_json(&holder[i]));
        }
    }
    free(holder);
    find_slots_without_connection(holders, &out);
    return out;
}
