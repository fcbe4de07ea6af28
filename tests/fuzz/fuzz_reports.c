/* SPDX-License-Identifier: MIT */
/* The JSON that a member sends for monitoring: reports of what is wrong (health_reports.c), and its
 * audit log. A real bridge without its main loop receives each input as both, and makes all lists
 * of it. */
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "bridge/daemon/audit/write.h"
#include "bridge/daemon/base/members.h"
#include "bridge/daemon/status/health_reports.h"
#include "bridge/daemon/status/publish.h"
#include "shm/monitor/bridge_reply.h"
#include "tests/fuzz/input.h"
#include "tests/fuzz/place.h"

static struct daemon *bridge;

/* Reserve a port of loopback. Nothing accepts connections there. @param fd  holds it */
static unsigned reserve_port(int *fd) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t size = sizeof address;
    *fd = socket(AF_INET, SOCK_STREAM, 0);
    must(bind(*fd, (struct sockaddr *)&address, size) == 0 &&
             getsockname(*fd, (struct sockaddr *)&address, &size) == 0,
         "no port");
    return ntohs(address.sin_port);
}

static void start(void) {
    static char path[PATH_MAX];
    static struct log log = {.fd = STDERR_FILENO, .level = LOG_LEVEL_ERROR, .fixed_level = true};
    struct conf_errors errors = {0};
    const char *folder = place_make();
    int fd[3];
    (void)snprintf(path, sizeof path, "%s/a.ini", folder);
    FILE *file = fopen(path, "we");
    must(file != NULL, "no file");
    fprintf(file,
            "[node]\nname = a\ndirectory = %s\nstate = %s\ncounters = 64\nslots = 64\nowners = 8\n"
            "[host \"h\"]\ncluster_max_outbound_connections = 9\n"
            "[cluster]\ntls = off\nreplicate = outbound_domains\n",
            folder, folder);
    for (int i = 0; i < 3; i++) {
        fprintf(file, "member %c = tcp://127.0.0.1:%u\n", 'a' + i, reserve_port(&fd[i]));
    }
    close(fd[0]); /* the bridge listens there */
    must(fclose(file) == 0 &&
             daemon_open(&bridge, &(struct daemon_options){.config = path, .found = true}, &log,
                         &errors) == 0,
         "the bridge does not start");
    daemon_audit_tick(bridge);
    status_publish(bridge);
}

/* Check that the list is as displays expect it, and safe for a terminal. */
static void check_posted(void) {
    static struct problem_list problems;
    char line[PROBLEM_TEXT_MAX];
    const json_t *list = json_object_get(bridge->published, "trouble");
    must(json_is_array(list) && json_array_size(list) <= PROBLEMS_MAX, "no list, or a long one");
    must(json_array_size(json_object_get(bridge->published, "cluster")) == 3, "a node is missing");
    problem_list_init(&problems, "a");
    for (size_t i = 0; i < json_array_size(list); i++) {
        problem_add_json(&problems, json_array_get(list, i), PROBLEM_WAIT_MS);
    }
    for (size_t i = 0; i < problems.count; i++) {
        problem_format(&problems.row[i], line);
        must(strpbrk(line, "\033\n\r") == NULL, "a control character");
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    if (bridge == NULL) {
        start();
    }
    char *text = strndup((const char *)data, size);
    must(text != NULL, "out of memory");

    health_reports_receive(bridge, daemon_member(bridge, name_hash("b", 1)), text);
    status_publish(bridge);
    check_posted();
    free(health_reports_serialize(bridge));

    daemon_audit_receive(bridge, text);
    json_t *changes = daemon_audit_query(bridge, 0, "");
    must(json_is_array(json_object_get(changes, "changes")), "no list of changes");
    json_decref(changes);
    free(audit_log_next_gossip_message(&bridge->auditor->audit_log));

    audit_log_free(&bridge->auditor->audit_log);
    for (struct member *member = bridge->member; member < bridge->member + 3; member++) {
        if (!member->self) {
            json_decref(member->report);
            member->report = NULL;
            mail_reports_clear(&member->mail);
        }
    }
    free(text);
    return 0;
}
