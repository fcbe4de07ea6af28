/* SPDX-License-Identifier: MIT */
/* Check that the mail servers run, and that they run with their parts of slotshare (host.h). The
 * probes of their adapters find the facts (server_probe.h). */
#include <dirent.h>
#include <errno.h>
#include <fnmatch.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/macros.h"
#include "conf/base/next_hop.h"
#include "shm/monitor/bypass/detect_bypass.h"
#include "shm/monitor/health/server_probe.h"
#include "shm/util/json_fields.h"

/* The build defines SERVER_PROBES as PROBE(NAME) for each. */
#define PROBE(name) extern const struct server_probe name;
SERVER_PROBES
#undef PROBE
#define PROBE(name) &(name),
const struct server_probe *const server_probes[] = {SERVER_PROBES NULL};

const struct server_probe *probe_of_user(const char *user) {
    for (const struct server_probe *const *probe = server_probes; *probe != NULL; probe++) {
        for (size_t i = 0; i < ARRAY_SIZE((*probe)->users); i++) {
            if ((*probe)->users[i] != NULL && strcmp((*probe)->users[i], user) == 0) {
                return *probe;
            }
        }
    }
    return NULL;
}

const struct server_probe *probe_named(const char *server) {
    for (const struct server_probe *const *probe = server_probes; *probe != NULL; probe++) {
        if (strcmp((*probe)->name, server) == 0) {
            return *probe;
        }
    }
    return NULL;
}

/* ---- files and processes ---- */

bool probe_exists(const char *path) {
    return access(path, F_OK) == 0;
}

/* If /proc is mounted with hidepid, even the first process is hidden. */
static bool can_see_all_processes(void) {
    return probe_exists("/proc/1/comm");
}

int probe_count_lines(const char *path, const char *pattern) {
    char line[1024];
    int count = 0;

    FILE *file = fopen(path, "re");
    if (file == NULL) {
        return 0;
    }

    while (fgets(line, sizeof line, file) != NULL) {
        const char *text = line + strspn(line, " \t");
        if (*text != '#' && fnmatch(pattern, text, FNM_CASEFOLD) == 0) {
            count++;
        }
    }
    (void)fclose(file);
    return count;
}

/* Exim writes NAME::PORT and NAME/MX, and separates its relays by ":" or ";". */
static struct usual_relay parse_relay(const char *value) {
    static const char port_or_option[] = ":/0123456789abcdefghijklmnopqrstuvwxyzMX";
    struct usual_relay relay = {.name = ""};
    const struct next_hop hop = next_hop_split(value);
    const size_t before_option = strcspn(hop.name, ";/");
    const size_t length = MIN(hop.length, before_option);

    if (memchr(hop.name, '$', length) != NULL) {
        relay.is_uncertain = true;
        return relay;
    }
    (void)snprintf(relay.name, sizeof relay.name, "%.*s", (int)length, hop.name);

    const char *further = length < hop.length ? hop.name + length : hop.rest;
    further += strspn(further, port_or_option);
    relay.is_uncertain = further[strspn(further, NEXT_HOP_SEPARATORS)] != '\0';
    return relay;
}

/* Return the value of a line "NAME = VALUE"; NULL: it is another line. */
static const char *value_of_line(const char *line, const char *name) {
    if (strncmp(line, name, strlen(name)) != 0) {
        return NULL;
    }

    const char *rest = line + strlen(name);
    rest += strspn(rest, " \t");
    return *rest == '=' ? rest + strspn(rest, "= \t") : NULL;
}

struct usual_relay probe_read_relay(const char *path, const char *name) {
    struct usual_relay relay = {.name = ""};
    bool is_in_setting = false;
    char line[1024];

    FILE *file = fopen(path, "re");
    if (file == NULL) {
        return relay;
    }

    while (fgets(line, sizeof line, file) != NULL) {
        const char *text = line + strspn(line, " \t\n");
        if (*text == '\0' || *text == '#') {
            continue;
        }
        if (text != line) { /* it continues the line before */
            relay.is_uncertain |= is_in_setting;
            continue;
        }

        const char *value = value_of_line(line, name);
        is_in_setting = value != NULL;
        if (is_in_setting) {
            relay = parse_relay(value);
        }
    }
    (void)fclose(file);
    return relay;
}

bool host_process_matches(pid_t pid, const char *name, const char *argument) {
    char cmdline[512] = "";
    char comm[32];

    (void)read_proc_pid_file(pid, "comm", comm, sizeof comm);
    comm[strcspn(comm, "\n")] = '\0';
    if (fnmatch(name, comm, 0) != 0) {
        return false;
    }

    /* Each word ends with a zero byte, and the unused last byte of the buffer ends the list. A
     * zombie has no words, so it never matches. */
    bool has_argument = false;
    (void)read_proc_pid_file(pid, "cmdline", cmdline, sizeof cmdline - 1);
    for (const char *word = cmdline; *word != '\0'; word += strlen(word) + 1) {
        has_argument |= fnmatch(argument, word, 0) == 0;
    }

    if (!has_argument) {
        return false;
    }

    /* Monitors run queries such as `exim -bpc`. Only -bd and -bw start a daemon. */
    const char *first_argument = cmdline + strlen(cmdline) + 1;
    return fnmatch("-b[!dw]*", first_argument, 0) != 0;
}

struct control_groups host_control_groups_of(pid_t pid) {
    struct control_groups groups = {""};
    (void)read_proc_pid_file(pid, "cgroup", groups.text, sizeof groups.text);
    return groups;
}

bool host_lacks_process(const char *name, const char *argument) {
    return host_lacks_process_in(/* groups = */ "", name, argument);
}

pid_t probe_find_process(bool (*matches)(pid_t pid, const void *wanted), const void *wanted) {
    char comm[32];

    /* With hidepid, the processes of other users are unknown. */
    if (!read_proc_pid_file(1, "comm", comm, sizeof comm)) {
        return -1;
    }
    DIR *processes = opendir("/proc");
    if (processes == NULL) {
        return -1;
    }

    pid_t found = 0;
    while (found == 0) {
        const struct dirent *entry = readdir(processes);
        if (entry == NULL) {
            break;
        }

        const pid_t pid = (pid_t)strtol(entry->d_name, NULL, 10);
        if (pid > 0 && matches(pid, wanted)) {
            found = pid;
        }
    }
    (void)closedir(processes);
    return found;
}

/* The arguments of host_lacks_process_in(). */
struct process_pattern {
    const char *groups, *name, *argument;
};

static bool matches_pattern(pid_t pid, const void *wanted) {
    const struct process_pattern *pattern = wanted;
    return host_process_matches(pid, pattern->name, pattern->argument) &&
           (*pattern->groups == '\0' ||
            strcmp(host_control_groups_of(pid).text, pattern->groups) == 0);
}

bool host_lacks_process_in(const char *groups, const char *name, const char *argument) {
    return probe_find_process(matches_pattern, &(struct process_pattern){groups, name, argument}) ==
           0;
}

pid_t host_find_process(const char *name) {
    return probe_find_process(matches_pattern, &(struct process_pattern){"", name, ANY_ARGUMENT});
}

/* The service can run in another PID namespace, or with another socket. So it counts as stopped
 * only if neither its process nor its usual socket is there. */
bool probe_socket_service_is_stopped(void) {
    const struct sockaddr_un address = {.sun_family = AF_UNIX,
                                        .sun_path = USUAL_DIRECTORY "socket"};
    if (!host_lacks_process("slotshare-sock*", ANY_ARGUMENT)) {
        return false;
    }

    const int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    const bool is_stopped = connect(fd, (const struct sockaddr *)&address, sizeof address) != 0 &&
                            (errno == ENOENT || errno == ECONNREFUSED);
    (void)close(fd);
    return is_stopped;
}

/* ---- problems ---- */

static void add_stopped_server(const struct snapshot *snapshot, const struct server_probe *probe,
                               const char *program, struct problem_list *out) {
    char command[64];
    const struct problem_facts facts = {.kind = "stopped",
                                        .level = snapshot->segment.stat.drained ? PROBLEM_NOTE
                                                                                : PROBLEM_CRITICAL,
                                        .about = program,
                                        .cost = "its queued mail does not leave",
                                        .advice = "start it",
                                        .command = command};

    if (host_has_systemd()) {
        (void)snprintf(command, sizeof command, "systemctl restart %s", program);
    } else {
        (void)snprintf(command, sizeof command, "%s %s", program, probe->start_arguments);
    }
    problem_add(out, &facts, "%s does not run", probe->name);
}

/* The search for connections without a slot misses short ones, so a host that should send under the
 * limits and never does is suspect. On any other host, the mail server may be behind the gate, or
 * only send the mail of cron. A program such as `slotshare run` leaves only its count behind. */
static bool should_use_limits_but_does_not(const struct snapshot *snapshot) {
    const struct slotshare_segment_stat *stat = &snapshot->segment.stat;
    if (!stat->bridge_alive || status_file_has_witness(snapshot->status_file, stat->node)) {
        return false;
    }

    /* The bridge itself is one owner. */
    return stat->owners_used <= 1 && !snapshot->has_taken_slots;
}

static void add_forgotten_server(const struct server_probe *probe, struct problem_list *out) {
    char command[64];
    const struct problem_facts facts = {.kind = probe->command,
                                        .level = PROBLEM_WARNING,
                                        .about = PROBLEM_NOT_ON,
                                        .cost = "its mail leaves without limits",
                                        .advice = "put it under the limits",
                                        .command = command};

    (void)snprintf(command, sizeof command, "slotshare %s on", probe->command);
    problem_add(out, &facts, "slotshare is not turned on for %s", probe->name);
}

static void add_fault(const struct server_probe *probe, const struct server_fault *fault,
                      struct problem_list *out) {
    char command[64];
    const struct problem_facts facts = {.kind = probe->command,
                                        .level = fault->level,
                                        .about = fault->about,
                                        .cost = fault->cost,
                                        .advice = "this says why",
                                        .command = command};

    if (fault->awaits_warning == NULL ||
        problem_list_find(out, "holder", out->node, fault->awaits_warning) != NULL) {
        (void)snprintf(command, sizeof command, "slotshare %s check", probe->command);
        problem_add(out, &facts, "%s", fault->what);
    }
}

static void check_server(const struct snapshot *snapshot, const struct server_probe *probe,
                         struct problem_list *out) {
    struct server_state server;
    if (!probe->look(&server)) {
        return;
    }

    if (!server.is_on) {
        if (probe->seems_forgotten != NULL && should_use_limits_but_does_not(snapshot) &&
            can_see_all_processes() && probe->seems_forgotten(snapshot->segment.stat.clustered)) {
            add_forgotten_server(probe, out);
        }
        return;
    }

    if (probe->daemon != NULL && host_lacks_process(probe->daemon, ANY_ARGUMENT)) {
        add_stopped_server(snapshot, probe, server.program, out);
    }
    if (server.fault.what != NULL) {
        add_fault(probe, &server.fault, out);
    }
}

static bool is_in_usual_directory(const char *segment_path) {
    return strncmp(segment_path, USUAL_DIRECTORY, strlen(USUAL_DIRECTORY)) == 0;
}

void host_check_mail_servers(const char *segment_path, const struct snapshot *snapshot,
                             struct problem_list *out) {
    for (size_t i = 0; server_probes[i] != NULL && is_in_usual_directory(segment_path); i++) {
        check_server(snapshot, server_probes[i], out);
    }
}

/* ---- the ways of sending ---- */

/* Add a way, unless the list has it. @return that element */
static json_t *add_way(json_t *ways, const char *name, bool obeys) {
    if (field_find_by_name(ways, name) == NULL) {
        (void)json_array_append_new(
            ways, json_pack("{s:o, s:b}", "name", text_to_json_string(name), "obeys", obeys));
    }
    return (json_t *)field_find_by_name(ways, name);
}

static void set_relay_of_way(json_t *way, const struct usual_relay *relay) {
    if (*relay->name != '\0') {
        (void)json_object_set_new(way, "relay", text_to_json_string(relay->name));
    }
    if (relay->is_uncertain) {
        (void)json_object_set_new(way, "relay_is_uncertain", json_true());
    }
}

bool host_server_may_be_starting(const struct snapshot *snapshot) {
    struct server_state server;

    for (size_t i = 0; server_probes[i] != NULL; i++) {
        if (is_in_usual_directory(snapshot->segment.stat.path) && server_probes[i]->look(&server) &&
            server.may_be_starting) {
            return true;
        }
    }
    return false;
}

/* Return whether a server that is not on is a way of sending. A stopped one may never be meant to
 * run, if something else sends the host's mail. Otherwise, its queue leaves at its next start. */
static bool may_send_without_slotshare(const char *daemon, bool has_other_way) {
    if (daemon == NULL) {
        return true;
    }
    return can_see_all_processes() && (!has_other_way || !host_lacks_process(daemon, ANY_ARGUMENT));
}

static void add_installed_servers(json_t *ways, bool has_other_way) {
    for (size_t i = 0; server_probes[i] != NULL; i++) {
        const struct server_probe *probe = server_probes[i];
        struct server_state server;
        if (!probe->look(&server)) {
            continue;
        }

        if (server.is_on || server.obeys ||
            (!server.is_local_only && may_send_without_slotshare(probe->daemon, has_other_way))) {
            set_relay_of_way(add_way(ways, probe->name, server.obeys), &server.relay);
        }
    }
}

json_t *host_list_ways_of_sending(const struct snapshot *snapshot) {
    json_t *ways = json_array();

    if (is_in_usual_directory(snapshot->segment.stat.path)) {
        add_installed_servers(ways, /* has_other_way = */ true);
        if (json_array_size(ways) == 0 && snapshot->reports.count == 0 &&
            snapshot->gate.state != GATE_RUNS &&
            !status_file_has_witness(snapshot->status_file, snapshot->segment.stat.node)) {
            add_installed_servers(ways, /* has_other_way = */ false);
        }
    }

    /* Reports also show the servers in other containers. */
    for (size_t i = 0; i < snapshot->reports.count; i++) {
        const struct mail_report *report = snapshot->reports.report[i];
        json_t *way = add_way(ways, report->server, /* obeys = */ true);
        if (report->lifetime_s > 0) {
            (void)json_object_set_new(way, "lifetime_s", json_integer(report->lifetime_s));
        }
    }

    if (snapshot->gate.state == GATE_RUNS) {
        (void)add_way(ways, WAY_GATE, /* obeys = */ true);
    }
    if (bypass_connection_count(snapshot->without_slot) > 0) {
        (void)add_way(ways, WAY_BYPASS, /* obeys = */ false);
    }
    return ways;
}
