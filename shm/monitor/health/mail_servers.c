/* SPDX-License-Identifier: MIT */
/*
 * Check that Postfix and Exim run, and that they run with their parts of slotshare (host.h). The
 * checks only read /proc and the servers' files, in their usual places. A server is *on* if
 * `slotshare postfix on` or `slotshare exim on` has set it up.
 *
 * - Postfix needs the *shim*, a library in its SMTP client, and the *watcher*, which holds the
 *   slots. The *starter* starts the watcher.
 * - Exim needs slotshare's lines in each SMTP transport, and for some setups slotshare-socket.
 *
 * The kernel cuts the name of a process to 15 bytes, so the watcher appears as "slotshare-watch".
 */
#include <dirent.h>
#include <errno.h>
#include <fnmatch.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "shm/monitor/bypass/detect_bypass.h"
#include "shm/monitor/health/host.h"
#include "shm/monitor/suggested_command.h"
#include "shm/util/json_fields.h"

#define USUAL_DIRECTORY "/run/slotshare/"
#define ANY_ARGUMENT "*" /* for host_lacks_process() */

static bool exists(const char *path) {
    return access(path, F_OK) == 0;
}

/* If /proc is mounted with hidepid, even the first process is hidden. */
static bool can_see_all_processes(void) {
    return exists("/proc/1/comm");
}

/* Count the lines of a file that match a pattern, ignoring comments, indentation and case. */
static int count_lines(const char *path, const char *pattern) {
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

/* @return 0: there is none; -1: unknown */
static pid_t find_process(const char *groups, const char *name, const char *argument) {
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
        if (pid > 0 && host_process_matches(pid, name, argument) &&
            (*groups == '\0' || strcmp(host_control_groups_of(pid).text, groups) == 0)) {
            found = pid;
        }
    }
    (void)closedir(processes);
    return found;
}

bool host_lacks_process_in(const char *groups, const char *name, const char *argument) {
    return find_process(groups, name, argument) == 0;
}

/* Add that a mail server does not run. `name` is for the text, `program` is its command and its
 * systemd unit, and `start_arguments` start it on a host without systemd. */
static void add_stopped_server(const struct snapshot *snapshot, const char *name,
                               const char *program, const char *start_arguments,
                               struct problem_list *out) {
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
        (void)snprintf(command, sizeof command, "%s %s", program, start_arguments);
    }
    problem_add(out, &facts, "%s does not run", name);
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

static void add_forgotten_server(const char *name, const char *kind, const char *command,
                                 struct problem_list *out) {
    const struct problem_facts facts = {.kind = kind,
                                        .level = PROBLEM_WARNING,
                                        .about = PROBLEM_NOT_ON,
                                        .cost = "its mail leaves without limits",
                                        .advice = "put it under the limits",
                                        .command = command};
    problem_add(out, &facts, "slotshare is not turned on for %s", name);
}

/* Our line, and its use in import_environment. */
static bool main_cf_loads_shim(void) {
    return count_lines("/etc/postfix/main.cf", "slotshare_environment*") > 0 &&
           count_lines("/etc/postfix/main.cf", "*$slotshare_environment*") > 0;
}

/* The watcher's directory shows that slotshare was turned on, even if main.cf was replaced
 * since. */
static bool postfix_is_on(void) {
    if (count_lines("/etc/postfix/main.cf", "slotshare_environment*") > 0) {
        return true;
    }
    if (!exists("/var/spool/postfix/slotshare")) {
        return false;
    }
    return !exists("/var/spool/postfix/slotshare/off") && errno == ENOENT;
}

/* Only the shim runs the starter. If that was killed, root can still see the shim in the queue
 * manager. A watcher proves nothing: master.cf can run one without the shim, and one can outlast
 * Postfix. */
static bool running_postfix_has_shim(void) {
    char maps[32];

    if (!host_lacks_process("slotshare-start", ANY_ARGUMENT)) {
        return true;
    }
    (void)snprintf(maps, sizeof maps, "/proc/%d/maps",
                   (int)find_process(/* groups = */ "", "*qmgr", ANY_ARGUMENT));
    return count_lines(maps, "*/libslotshare-postfix.so*") > 0;
}

/* A watcher without the starter may be about to replace it, so the alarm waits for its warning. */
static void check_postfix(const struct snapshot *snapshot, struct problem_list *out) {
    const struct problem_facts facts = {.kind = "postfix",
                                        .level = PROBLEM_CRITICAL,
                                        .about = "/etc/postfix",
                                        .cost = "mail leaves without limits, or not at all",
                                        .advice = "this says why",
                                        .command = "slotshare postfix check"};
    const bool misses_shim = problem_list_find(out, "holder", out->node, "presence") != NULL;

    if (host_lacks_process("master", ANY_ARGUMENT)) {
        add_stopped_server(snapshot, "Postfix", "postfix", "start", out);
    } else if (!running_postfix_has_shim() &&
               (misses_shim || host_lacks_process("slotshare-watch", ANY_ARGUMENT))) {
        problem_add(out, &facts, "Postfix runs without slotshare");
    }
}

/* Warn if Postfix sends mail although slotshare was never turned on for it. */
static void check_postfix_that_is_off(const struct snapshot *snapshot, struct problem_list *out) {
    /* `postfix off` leaves this directory behind. */
    if (!should_use_limits_but_does_not(snapshot) || exists("/var/spool/postfix/slotshare")) {
        return;
    }

    /* An SMTP client stays for max_idle after its last delivery. */
    if (can_see_all_processes() && !host_lacks_process("smtp", "unix")) {
        add_forgotten_server("Postfix", "postfix", "slotshare postfix on", out);
    }
}

/* The service can run in another PID namespace, or with another socket. So it counts as stopped
 * only if neither its process nor its usual socket is there. */
static bool socket_service_is_stopped(void) {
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

/* Debian installs an Exim for local mail on most hosts, so warn only of one that is configured to
 * send, on a member of a cluster. */
static void check_exim_that_is_off(const struct snapshot *snapshot, const char *config,
                                   struct problem_list *out) {
    if (!snapshot->segment.stat.clustered || !should_use_limits_but_does_not(snapshot)) {
        return;
    }

    const bool sends = count_lines(config, "DCconfig_internet=*") > 0 ||
                       count_lines(config, "DCconfig_smarthost=*") > 0;
    if (!sends || count_lines(config, "*slotshare*") != 0) {
        return;
    }

    if (can_see_all_processes() && !host_lacks_process("exim*", ANY_ARGUMENT)) {
        add_forgotten_server("Exim", "exim", "slotshare exim on", out);
    }
}

/* Return how many of Exim's SMTP transports use slotshare. Only `exim on` includes our own
 * files, so only then can they be counted. A setup by hand may leave transports out, so all
 * count as limited if it mentions slotshare. */
static int count_limited_transports(const char *config, int transports) {
    const bool mentions_slotshare = count_lines(config, "*slotshare*") > 0;

    if (count_lines(config, ".include*/slotshare/exim/slotshare.retry*") > 0) {
        return count_lines(config, ".include*/slotshare.transport*") +
               count_lines(config, "event_action*slotshare*");
    }
    return mentions_slotshare ? transports : 0;
}

static int count_smtp_transports(const char *config) {
    return count_lines(config, "driver*=*smtp*") - count_lines(config, "protocol*=*lmtp*");
}

static void check_exim(const struct snapshot *snapshot, const char *program, const char *config,
                       struct problem_list *out) {
    char drop_in[64];
    (void)snprintf(drop_in, sizeof drop_in, "/etc/systemd/system/%s.service.d/slotshare.conf",
                   program);

    /* `exim on` leaves one of these files. */
    if (!exists(drop_in) && !exists("/var/lib/slotshare-exim-group")) {
        check_exim_that_is_off(snapshot, config, out);
        return;
    }
    if (host_lacks_process("exim*", ANY_ARGUMENT)) {
        add_stopped_server(snapshot, "Exim", program, "-bd -q1m", out);
    }

    struct problem_facts facts = {.kind = "exim",
                                  .level = PROBLEM_CRITICAL,
                                  .advice = "this says why",
                                  .command = "slotshare exim check"};
    const int transports = count_smtp_transports(config);
    const int limited = count_limited_transports(config, transports);

    if (transports > 0 && limited == 0) {
        facts.cost = "mail leaves without limits";
        problem_add(out, &facts, "Exim runs without slotshare");
    } else if (socket_service_is_stopped()) {
        facts.cost = "it defers all outgoing mail";
        problem_add(out, &facts, "slotshare-socket does not answer Exim");
    } else if (limited < transports) {
        facts.level = PROBLEM_WARNING;
        facts.cost = "its mail leaves without limits";
        problem_add(out, &facts, "a transport of Exim runs without slotshare");
    }
}

/* Return the configuration file of Exim, and set *program. NULL: Exim is not installed */
static const char *find_exim(const char **program) {
    static const char manual_config[] = "/etc/exim4/exim4.conf";

    if (exists("/usr/sbin/exim4")) {
        *program = "exim4";
        return exists(manual_config) ? manual_config : "/var/lib/exim4/config.autogenerated";
    }
    *program = "exim";
    return exists("/usr/sbin/exim") ? "/etc/exim/exim.conf" : NULL;
}

static bool is_in_usual_directory(const char *segment_path) {
    return strncmp(segment_path, USUAL_DIRECTORY, strlen(USUAL_DIRECTORY)) == 0;
}

void host_check_mail_servers(const char *segment_path, const struct snapshot *snapshot,
                             struct problem_list *out) {
    if (!is_in_usual_directory(segment_path)) {
        return;
    }

    if (exists("/usr/sbin/postfix") && postfix_is_on()) {
        check_postfix(snapshot, out);
    } else if (exists("/usr/sbin/postfix")) {
        check_postfix_that_is_off(snapshot, out);
    }

    const char *program;
    const char *config = find_exim(&program);
    if (config != NULL) {
        check_exim(snapshot, program, config, out);
    }
}

/* ---- the ways of sending ---- */

/* Return the first host of the last line "NAME = VALUE" in a file, without brackets and port, as a
 * new string. NULL: there is none */
static json_t *read_relay(const char *path, const char *name) {
    char line[1024];
    json_t *relay = NULL;

    FILE *file = fopen(path, "re");
    while (file != NULL && fgets(line, sizeof line, file) != NULL) {
        if (strncmp(line, name, strlen(name)) != 0) {
            continue;
        }

        char *value = line + strlen(name);
        value += strspn(value, " \t");
        if (*value == '=') {
            value += strspn(value, "= \t[");
            value[strcspn(value, "]:;,/ \t\n")] = '\0';
            json_decref(relay);
            relay = text_json_if_nonempty(value);
        }
    }

    if (file != NULL) {
        (void)fclose(file);
    }
    return relay;
}

/* Add a way, unless the list has it. This takes over `relay`, which can be NULL. */
static void add_way(json_t *ways, const char *name, bool obeys, json_t *relay) {
    if (field_find_by_name(ways, name) == NULL) {
        (void)json_array_append_new(ways,
                                    json_pack("{s:o, s:b, s:O*}", "name", text_to_json_string(name),
                                              "obeys", obeys, "relay", relay));
    }
    json_decref(relay);
}

bool host_postfix_may_be_starting(const struct snapshot *snapshot) {
    return is_in_usual_directory(snapshot->segment.stat.path) && main_cf_loads_shim() &&
           !host_lacks_process("master", ANY_ARGUMENT) && !running_postfix_has_shim();
}

/* The drop-in restores the lines of main.cf at each start. */
static bool stopped_postfix_will_have_shim(void) {
    return main_cf_loads_shim() ||
           (host_has_systemd() && exists("/etc/systemd/system/postfix.service.d/slotshare.conf"));
}

/* Return whether a server that is not on is a way of sending. A stopped one may never be meant to
 * run, if something else sends the host's mail. Otherwise, its queue leaves at its next start. */
static bool may_send_without_slotshare(const char *process, bool has_other_way) {
    return can_see_all_processes() &&
           (!has_other_way || !host_lacks_process(process, ANY_ARGUMENT));
}

static void add_postfix_way(json_t *ways, bool has_other_way) {
    static const char config[] = "/etc/postfix/main.cf";
    const bool runs = !host_lacks_process("master", ANY_ARGUMENT);
    const bool is_local_only = count_lines(config, "default_transport*=*error*") > 0;

    const bool is_on = postfix_is_on();
    const bool obeys =
        is_on && (runs ? running_postfix_has_shim() : stopped_postfix_will_have_shim());
    if (is_on || (!is_local_only && may_send_without_slotshare("master", has_other_way))) {
        add_way(ways, WAY_POSTFIX, obeys, read_relay(config, "relayhost"));
    }
}

static void add_exim_way(json_t *ways, const char *config, bool has_other_way) {
    const int transports = count_smtp_transports(config);
    const int limited = count_limited_transports(config, transports);
    const bool obeys = limited > 0 && limited >= transports;

    const bool is_local_only = count_lines(config, "DCconfig_local=*") > 0;
    if (obeys || (!is_local_only && may_send_without_slotshare("exim*", has_other_way))) {
        const bool relays = count_lines(config, "DCconfig_smarthost=*") > 0 ||
                            count_lines(config, "DCconfig_satellite=*") > 0;
        add_way(ways, WAY_EXIM, obeys, relays ? read_relay(config, "DCsmarthost") : NULL);
    }
}

static void add_installed_servers(json_t *ways, bool has_other_way) {
    const char *program;
    const char *exim_config = find_exim(&program);

    if (exists("/usr/sbin/postfix")) {
        add_postfix_way(ways, has_other_way);
    }
    if (exim_config != NULL) {
        add_exim_way(ways, exim_config, has_other_way);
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
        add_way(ways, report->server, /* obeys = */ true, /* relay = */ NULL);
        if (report->lifetime_s > 0) {
            (void)json_object_set_new((json_t *)field_find_by_name(ways, report->server),
                                      "lifetime_s", json_integer(report->lifetime_s));
        }
    }

    if (snapshot->gate.state == GATE_RUNS) {
        add_way(ways, WAY_GATE, /* obeys = */ true, /* relay = */ NULL);
    }
    if (bypass_connection_count(snapshot->without_slot) > 0) {
        add_way(ways, WAY_BYPASS, /* obeys = */ false, /* relay = */ NULL);
    }
    return ways;
}
