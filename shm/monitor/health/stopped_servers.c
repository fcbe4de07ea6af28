/* SPDX-License-Identifier: MIT */
#include "shm/monitor/health/stopped_servers.h"

#include <dirent.h>
#include <fnmatch.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/macros.h"
#include "shm/monitor/suggested_command.h"

static bool postfix_is_on(void) {
    static const char setting[] = "slotshare_environment";
    char line[256];
    bool is_on = false;
    FILE *file =
        access("/usr/sbin/postfix", F_OK) == 0 ? fopen("/etc/postfix/main.cf", "re") : NULL;
    if (file == NULL) {
        return false;
    }

    while (!is_on && fgets(line, sizeof line, file) != NULL) {
        is_on = strncmp(line, setting, strlen(setting)) == 0;
    }
    (void)fclose(file);
    return is_on;
}

/* Only root may read its configuration, but `exim on` leaves one of these files. */
static bool exim_is_on(const char *program, const char *drop_in) {
    return access(program, F_OK) == 0 &&
           (access(drop_in, F_OK) == 0 || access("/var/lib/slotshare-exim-group", F_OK) == 0);
}

static bool debian_exim_is_on(void) {
    return exim_is_on("/usr/sbin/exim4", "/etc/systemd/system/exim4.service.d/slotshare.conf");
}

static bool other_exim_is_on(void) {
    return access("/usr/sbin/exim4", F_OK) != 0 &&
           exim_is_on("/usr/sbin/exim", "/etc/systemd/system/exim.service.d/slotshare.conf");
}

static const struct server {
    const char *name, *unit;
    const char *process; /* a part of /proc/PID/stat */
    const char *start;   /* the command without systemd */
    bool (*is_on)(void);
} servers[] = {
    {"Postfix", "postfix", " (master) ", "postfix start", postfix_is_on},
    {"Exim", "exim4", " (exim", "exim4 -bd -q1m", debian_exim_is_on},
    {"Exim", "exim", " (exim", "exim -bd -q1m", other_exim_is_on},
};

/* Monitors, and `status` itself, run commands such as `exim -bpc`. Daemons have -bd or -bw. */
static bool is_query(pid_t pid) {
    char words[256] = "";
    (void)read_proc_pid_file(pid, "cmdline", words, sizeof words - 1);
    return fnmatch("-b[!dw]*", words + strlen(words) + 1, 0) == 0;
}

/* With hidepid, the processes of other users are unknown. */
static bool is_known_to_be_stopped(const struct server *server) {
    char stat[64];
    bool runs = false;
    DIR *all = read_proc_pid_file(1, "stat", stat, sizeof stat) ? opendir("/proc") : NULL;
    if (all == NULL) {
        return false;
    }

    for (const struct dirent *entry; !runs && (entry = readdir(all)) != NULL;) {
        const pid_t pid = (pid_t)strtol(entry->d_name, NULL, 10);
        runs = pid > 0 && read_proc_pid_file(pid, "stat", stat, sizeof stat) &&
               strstr(stat, server->process) != NULL && strstr(stat, ") Z ") == NULL &&
               !is_query(pid);
    }
    (void)closedir(all);
    return !runs;
}

unsigned stopped_servers_find(const char *segment_path) {
    static const char usual[] = "/run/slotshare/";
    unsigned stopped = 0;
    if (strncmp(segment_path, usual, strlen(usual)) != 0) {
        return 0;
    }

    for (size_t i = 0; i < ARRAY_SIZE(servers); i++) {
        if (servers[i].is_on() && is_known_to_be_stopped(&servers[i])) {
            stopped |= 1U << i;
        }
    }
    return stopped;
}

void stopped_servers_set_problems(unsigned stopped, bool is_drained, struct problem_list *out) {
    for (size_t i = 0; i < ARRAY_SIZE(servers); i++) {
        if ((stopped & 1U << i) == 0) {
            problem_remove(out, problem_list_find(out, "stopped", out->node, servers[i].unit));
            continue;
        }

        char command[64];
        (void)snprintf(command, sizeof command, "systemctl restart %s", servers[i].unit);
        const struct problem_facts facts = {.kind = "stopped",
                                            .level = is_drained ? PROBLEM_NOTE : PROBLEM_CRITICAL,
                                            .about = servers[i].unit,
                                            .cost = "its queued mail does not leave",
                                            .advice = "start it",
                                            .command =
                                                host_has_systemd() ? command : servers[i].start};
        problem_add(out, &facts, "%s does not run", servers[i].name);
    }
}
