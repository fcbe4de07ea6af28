/* SPDX-License-Identifier: MIT */
/* Find a Haraka that runs without the plugin (server_probe.h). npm installs it in any folder, so
 * only its process shows that the host has one. */
#include <dirent.h>
#include <errno.h>
#include <fnmatch.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>

#include "shm/monitor/health/server_probe.h"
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

/* Return the argument of -c; ".": there is none. @param words  ends with an empty one */
static const char *folder_in_arguments(const char *words) {
    static const char long_form[] = "--configs=";
    const char *previous = "";

    for (const char *word = words; *word != '\0'; word += strlen(word) + 1) {
        if (strcmp(previous, "-c") == 0 || strcmp(previous, "--configs") == 0) {
            return word;
        }
        if (strncmp(word, long_form, strlen(long_form)) == 0) {
            return word + strlen(long_form);
        }
        previous = word;
    }
    return ".";
}

static void find_list_of_plugins(pid_t pid, char path[PATH_MAX]) {
    char words[1024] = "";
    (void)read_proc_pid_file(pid, "cmdline", words, sizeof words - 1);

    const char *folder = folder_in_arguments(words);
    if (*folder == '/') {
        (void)snprintf(path, PATH_MAX, "%s/config/plugins", folder);
    } else {
        (void)snprintf(path, PATH_MAX, "/proc/%d/cwd/%s/config/plugins", (int)pid, folder);
    }
}

/* At its start, the plugin writes a report beside the socket (internals.js). */
static bool plugin_has_run(void) {
    DIR *directory = opendir(USUAL_DIRECTORY);
    if (directory == NULL) {
        return errno == EACCES;
    }

    const struct dirent *entry = readdir(directory);
    while (entry != NULL && fnmatch("haraka-*.json", entry->d_name, 0) != 0) {
        entry = readdir(directory);
    }
    const bool has_report = entry != NULL;
    (void)closedir(directory);
    return has_report;
}

static bool is_haraka_without_plugin(pid_t pid, const void *unused) {
    char list[PATH_MAX];
    if (!is_haraka(pid, unused)) {
        return false;
    }

    find_list_of_plugins(pid, list);
    const bool has_list = probe_count_lines(list, "*") > 0; /* the folder can be hidden */
    if (has_list && probe_count_lines(list, "*slotshare*") == 0) {
        return true;
    }
    return !plugin_has_run(); /* Haraka reads its list only at its start */
}

static bool look(struct server_state *out) {
    if (probe_find_process(is_haraka, NULL) <= 0) {
        return false;
    }

    *out = (struct server_state){.program = "haraka",
                                 .obeys = probe_find_process(is_haraka_without_plugin, NULL) <= 0};
    return true;
}

const struct server_probe haraka_probe = {.name = "Haraka", .command = "haraka", .look = look};
