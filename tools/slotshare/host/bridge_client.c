/* SPDX-License-Identifier: MIT */
/*
 * Open the segment of a command, and exchange JSON with its bridge.
 *
 * The segment is the shared memory with this host's limits and counters. The bridge is the
 * daemon that connects it to the other members of a cluster; a single host need not have one.
 * The bridge takes one JSON request at a time on its admin socket, a Unix socket beside the
 * segment:
 *   {"command": "status"}
 * If the bridge refuses a request, its answer has an array "errors" of lines to print.
 */
#include "tools/slotshare/host/bridge_client.h"

#include <fcntl.h>
#include <string.h>
#include <sysexits.h>
#include <unistd.h>

#include "tools/lib/safe_call.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/host/config_file.h"

int open_segment(const struct bridge_client *client, bool read_only, slotshare **out) {
    char error[ERROR_TEXT_SIZE] = "";
    const struct segment_location place = {client->name, client->directory, .read_only = read_only};

    const int result = open_segment_at(&place, out, error, sizeof error);
    if (result != SLOTSHARE_OK) {
        return command_print_library_error(client->program, result, error);
    }
    return EX_OK;
}

bool read_segment_stat(const char *name, const char *directory,
                       struct slotshare_segment_stat *out) {
    struct segment_reader source = {.name = name, .directory = directory};
    const int result = segment_reader_stat(&source, out);
    segment_reader_close(&source);
    return result == SLOTSHARE_OK;
}

/* If no segment is named and the default one does not exist, use the segment that the usual
 * configuration file names, provided that it exists. */
static void choose_segment_of_usual_file(struct bridge_client *client) {
    static char name[SLOTSHARE_NAME_MAX + 1]; /* static, because client->name will point to it */
    struct slotshare_segment_stat stat;
    const char *path = conf_find_usual_file();
    if (client->name != NULL || path == NULL || read_segment_stat(NULL, client->directory, &stat)) {
        return;
    }

    struct conf *conf = load_file(path);
    if (conf != NULL && read_segment_stat(conf->segment, client->directory, &stat)) {
        (void)snprintf(name, sizeof name, "%s", conf->segment);
        client->name = name;
    }
    conf_free(conf);
}

void bridge_client_init(struct bridge_client *client, const struct command *command) {
    struct slotshare_segment_stat stat;

    client->program = command->program;
    choose_segment_of_usual_file(client);
    bridge_socket_path(client->path, client->name, client->directory);
    client->is_single_host =
        read_segment_stat(client->name, client->directory, &stat) && !stat.clustered;
}

bool bridge_client_may_ask(const struct bridge_client *client) {
    return faccessat(AT_FDCWD, client->path, W_OK, AT_EACCESS) == 0;
}

bool cluster_bridge_has_run(const struct bridge_client *client) {
    return !client->is_single_host && access(client->path, F_OK) == 0;
}

bool print_if_single_host_lacks_bridge(const struct bridge_client *client) {
    struct slotshare_segment_stat stat;
    if (!read_segment_stat(client->name, client->directory, &stat) || stat.clustered ||
        stat.bridge_alive) {
        return false;
    }

    fprintf(stderr,
            "%s: only the bridge records this, and none runs on this host.\n"
            "'slotshare postfix on' starts it, as do 'exim on' and 'haraka on'. Or run:\n"
            "    systemctl start slotshare-bridge\n",
            client->program);
    return true;
}

int ask_bridge_with_timeout(const struct bridge_client *client, int timeout_ms, json_t *request,
                            json_t **answer) {
    char error[1024] = "";
    size_t i;
    json_t *line;

    switch (bridge_ask(client->path, request, timeout_ms, answer, error, sizeof error)) {
    case BRIDGE_ANSWERED:
        return EX_OK;
    case BRIDGE_REFUSED:
        json_array_foreach(json_object_get(*answer, "errors"), i, line) {
            print_line(stderr, "%s", json_is_string(line) ? json_string_value(line) : "?");
        }
        json_decref(*answer);
        *answer = NULL;
        return EX_CONFIG;
    default:
        fprintf(stderr, "%s: %s\n", client->program, error);
        return EX_UNAVAILABLE;
    }
}

int ask_bridge(const struct bridge_client *client, json_t *request, json_t **answer) {
    return ask_bridge_with_timeout(client, BRIDGE_ANSWER_MS, request, answer);
}

int ask_bridge_status(const struct bridge_client *client, json_t **answer) {
    return ask_bridge(client, json_pack("{s:s}", "command", "status"), answer);
}

json_t *ask_bridge_status_quietly(const struct bridge_client *client) {
    if (!cluster_bridge_has_run(client)) {
        return NULL;
    }
    return bridge_ask_quietly(client->path, json_pack("{s:s}", "command", "status"));
}
