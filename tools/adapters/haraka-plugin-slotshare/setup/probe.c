/* SPDX-License-Identifier: MIT */
/* Find a Haraka that runs without the plugin, or without slotshare-socket (server_probe.h). npm
 * installs it in any folder, so only its process shows that the host has one. */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <string.h>
#include <unistd.h>

#include "shm/monitor/health/server_probe.h"
#include "shm/util/json_fields.h"
#include "shm/util/text.h"

/* The plugin process_title replaces the name and the arguments. From version 24 on, Node gives its
 * process the name of a thread. */
static bool is_haraka(pid_t pid, const void *unused) {
    char name[32];
    (void)unused;

    (void)read_proc_pid_file(pid, "comm", name, sizeof name);
    if (fnmatch("node*", name, 0) == 0 || strcmp(name, "MainThread\n") == 0) {
        return host_process_matches(pid, "*", "*bin/haraka") ||
               host_process_matches(pid, "*", "*haraka.js");
    }
    return fnmatch("Haraka*", name, 0) == 0 && host_process_matches(pid, "*", "Haraka*");
}

/* Return whether a report is from the Haraka that has this process, or may be. */
static bool is_report_of(int directory, const char *name, pid_t pid) {
    const int fd = openat(directory, name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0) {
        return errno == EACCES;
    }

    json_t *report = json_loadfd(fd, 0, NULL);
    const unsigned long long started = (unsigned long long)field_number(report, "started");
    json_decref(report);
    (void)close(fd);

    const pid_t parent = (pid_t)read_proc_pid_stat(pid, PROC_STAT_PARENT);
    return started != 0 && (started == read_proc_pid_stat(pid, PROC_STAT_START_TIME) ||
                            started == read_proc_pid_stat(parent, PROC_STAT_START_TIME));
}

/* The plugin writes a report beside the socket, with the time at which its Haraka's first process
 * has started (internals.js). config/plugins would show only what the next start will load. */
static bool has_plugin(pid_t pid) {
    DIR *directory = opendir(USUAL_DIRECTORY);
    if (directory == NULL) {
        return errno == EACCES;
    }

    bool has_report = false;
    for (const struct dirent *entry; !has_report && (entry = readdir(directory)) != NULL;) {
        has_report = fnmatch("haraka-*.json", entry->d_name, 0) == 0 &&
                     is_report_of(dirfd(directory), entry->d_name, pid);
    }
    (void)closedir(directory);
    return has_report;
}

static bool is_haraka_with_plugin(pid_t pid, const void *unused) {
    return is_haraka(pid, unused) && has_plugin(pid);
}

static bool is_haraka_without_plugin(pid_t pid, const void *unused) {
    return is_haraka(pid, unused) && !has_plugin(pid);
}

static bool look(struct server_state *out) {
    if (probe_find_process(is_haraka, NULL) <= 0) {
        return false;
    }

    *out = (struct server_state){.program = "haraka",
                                 .is_on = probe_find_process(is_haraka_with_plugin, NULL) > 0,
                                 .obeys = probe_find_process(is_haraka_without_plugin, NULL) <= 0};
    if (out->is_on && probe_socket_service_is_stopped()) {
        out->fault = (struct server_fault){.what = "slotshare-socket does not answer Haraka",
                                           .cost = "all its outgoing mail waits",
                                           .level = PROBLEM_CRITICAL};
    }
    return true;
}

const struct server_probe haraka_probe = {.name = "Haraka", .command = "haraka", .look = look};
