/* SPDX-License-Identifier: MIT */
#include "tools/slotshare/postfix_health.h"

#include <fcntl.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include "shm/monitor/bridge_reply.h"

_Noreturn static void exec_postfix_command(int out) {
    char self[PATH_MAX] = "";
    const int nothing = open("/dev/null", O_RDWR | O_CLOEXEC);
    (void)dup2(out, STDOUT_FILENO);
    (void)dup2(nothing, STDERR_FILENO);
    if (readlink("/proc/self/exe", self, sizeof self - 1) > 0) {
        (void)execl(self, "slotshare", "postfix", "__problems", (char *)NULL);
    }
    _exit(EXIT_FAILURE);
}

/* @return NULL: the command has failed */
static json_t *ask_postfix_command(void) {
    int ends[2];
    if (pipe2(ends, O_CLOEXEC) != 0) {
        return NULL;
    }
    const pid_t child = fork();
    if (child == 0) {
        exec_postfix_command(ends[1]);
    }
    (void)close(ends[1]);
    json_t *answer = json_loadfd(ends[0], 0, NULL);
    (void)close(ends[0]);
    if (child > 0) {
        (void)waitpid(child, NULL, 0);
    }
    return answer;
}

/* The watcher's report has its warnings, too, unless it cannot open the segment. */
static bool is_reported(const struct problem_list *problems, const char *warning) {
    for (size_t i = 0; i < problems->count; i++) {
        const struct problem *row = &problems->row[i];
        if (strcmp(row->node, problems->node) == 0 &&
            strncmp(row->cost, warning, sizeof row->cost - 1) == 0) {
            return true;
        }
    }
    return false;
}

void postfix_health_add_problems(struct problem_list *out) {
    const bool has_postfix = getenv("MAIL_CONFIG") != NULL || access("/etc/postfix", F_OK) == 0;
    if (out->directory != NULL || getenv("SLOTSHARE_DIR") != NULL || !has_postfix) {
        return;
    }
    json_t *found = ask_postfix_command();
    json_t *entry;
    size_t i;
    json_array_foreach(found, i, entry) {
        const struct problem_facts facts = {
            .kind = "postfix",
            .level = field_is_true(entry, "is_critical") ? PROBLEM_CRITICAL : PROBLEM_WARNING,
            .about = field_text(entry, "about"),
            .cost = field_text(entry, "cost"),
            .advice = field_text(entry, "advice"),
            .command = field_text(entry, "command")};
        if (!is_reported(out, field_text(entry, "what"))) {
            problem_add(out, &facts, "%s", field_text(entry, "what"));
            problem_remove(out, problem_list_find(out, "holder", out->node, "presence"));
        }
    }
    json_decref(found);
}
