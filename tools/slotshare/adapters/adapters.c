/* SPDX-License-Identifier: MIT */
/* Find the adapters in share/slotshare of this program's prefix: see adapters.h. */
#include "tools/slotshare/adapters/adapters.h"

#include <glob.h>
#include <libgen.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "shm/monitor/health/server_probe.h"
#include "shm/monitor/status_file.h"
#include "shm/util/json_fields.h"
#include "tools/slotshare/adapters/server_query.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/base/subprocess.h"

void adapters_find_file(const char *name, char path[PATH_MAX]) {
    char own_path[PATH_MAX];

    subprocess_find_own_program(own_path);
    (void)snprintf(path, PATH_MAX, "%s/../share/slotshare/%s", dirname(own_path), name);
}

const json_t *adapters_all(void) {
    static json_t *all;
    if (all != NULL) {
        return all;
    }

    char pattern[PATH_MAX];
    glob_t files = {0};
    adapters_find_file("adapters/*.json", pattern);
    (void)glob(pattern, 0, NULL, &files);

    all = json_array();
    for (size_t i = 0; i < files.gl_pathc; i++) {
        (void)json_array_append_new(all, json_load_file(files.gl_pathv[i], 0, NULL));
    }
    globfree(&files);
    return all;
}

const json_t *adapter_named(const char *server) {
    return field_find_by_name(adapters_all(), server);
}

/* @param directories  separated by colons; can be NULL */
static bool has_program(const char *directories, const char *program) {
    char path[PATH_MAX];

    for (const char *rest = directories; rest != NULL && *rest != '\0'; rest += strspn(rest, ":")) {
        const size_t length = strcspn(rest, ":");
        (void)snprintf(path, sizeof path, "%.*s/%s", (int)length, rest, program);
        if (access(path, X_OK) == 0) {
            return true;
        }
        rest += length;
    }
    return false;
}

bool adapter_is_present(const json_t *adapter) {
    size_t i;
    const json_t *program;

    json_array_foreach(json_object_get(adapter, "programs"), i, program) {
        const char *name = json_string_value(program);
        if (name != NULL && (has_program(getenv("PATH"), name) || has_program("/usr/sbin", name))) {
            return true;
        }
    }

    const struct server_probe *probe = probe_named(field_text(adapter, "name"));
    struct server_state unused;
    return probe != NULL && probe->look(&unused);
}

bool adapter_serves_directory(const json_t *adapter, const char *directory) {
    const bool is_usual =
        (directory == NULL || *directory == '\0') && getenv("SLOTSHARE_DIR") == NULL;
    return is_usual && *field_text(adapter, "command") != '\0' && adapter_is_present(adapter);
}

json_t *adapter_ask(const json_t *adapter, const char *verb, const json_t *question,
                    enum adapter_patience patience) {
    char own_path[PATH_MAX];
    char script[2 * PATH_MAX];
    const char *const arguments[] = {script, verb, NULL};

    subprocess_find_own_program(own_path);
    (void)snprintf(script, sizeof script, "%s-%s", own_path, field_text(adapter, "command"));
    if (patience == ADAPTER_IN_TIME) {
        return server_query_program(field_text(adapter, "name"), arguments, question);
    }
    return subprocess_ask(&(struct subprocess_program){arguments, question});
}

json_t *adapters_question_on_logins(const struct bridge_client *client) {
    json_t *status_file = status_file_read(client->path);
    json_t *question = json_pack("{s:O*}", "trouble", json_object_get(status_file, "trouble"));

    json_decref(status_file);
    return question;
}

/* Ask each adapter, and show the lines that it has for the operator. */
static void print_lines_of_adapters(const struct bridge_client *client, const char *verb,
                                    json_t *(*make_question)(const struct bridge_client *),
                                    enum adapter_patience patience) {
    size_t i;
    const json_t *adapter;

    json_array_foreach(adapters_all(), i, adapter) {
        if (!adapter_serves_directory(adapter, client->directory)) {
            continue;
        }

        json_t *question = make_question(client);
        json_t *lines = adapter_ask(adapter, verb, question, patience);
        size_t k;
        const json_t *line;
        json_array_foreach(lines, k, line) {
            if (json_is_string(line)) {
                fprintf(stderr, "%s\n", json_string_value(line));
            }
        }
        json_decref(lines);
        json_decref(question);
    }
}

void adapters_follow_limits(const struct bridge_client *client) {
    print_lines_of_adapters(client, "__follow", describe_limits_in_force, ADAPTER_TO_ITS_END);
}

void adapters_warn_of_lost_logins(const struct bridge_client *client) {
    print_lines_of_adapters(client, "__lost_logins", adapters_question_on_logins, ADAPTER_IN_TIME);
}
