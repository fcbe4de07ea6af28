/* SPDX-License-Identifier: MIT */
/* Create the segment of a cluster with the data that a bridge would store, and serve it until the
 * end of standard input. Usage: cluster_segment CONFIG DIRECTORY COUNTER [SHARE]. The members are
 * sorted by name: the first is this node, the second the coordinator, and the third has been silent
 * for long. */
#include "tests/kit/c/control_open.h"
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

enum { SESSION_MS = 3600000, LONG_AGO_MS = 10000, SHARE = 1, IN_CLUSTER = 2, GRANT = 5 };

static int store(struct control *control, const char *counter, int share) {
    struct core_persistent memory;
    uint32_t index = 0;
    uint64_t now = control_now();

    control_load_protocol_state(control, &memory);
    memory.session.number = 1;
    memory.session_end = now + SESSION_MS;
    control_store_protocol_state(control, &memory);
    if (control_counter_find_or_create(control, counter, &index) != SLOTSHARE_OK ||
        control_share_set(control, index, share, GRANT) < 0) {
        fprintf(stderr, "cluster_segment: cannot set the share of '%s'\n", counter);
        return EXIT_FAILURE;
    }
    control_set_cluster_in_use(control, index, IN_CLUSTER);
    control_set_contended(control, index, true);
    control_set_member_contact(control, 1, now + SESSION_MS); /* so that it stays connected */
    control_set_member_contact(control, 2, now > LONG_AGO_MS ? now - LONG_AGO_MS : 1);
    control_set_coordinator(control, 1);
    return EXIT_SUCCESS;
}

int main(int argc, char **argv) {
    struct conf_errors errors = {0};
    struct conf *conf = NULL;
    struct control *control = NULL;
    char error[1024] = "";
    char end;

    if (argc < 4 || argc > 5 || conf_load(argv[1], &conf, &errors) != 0) {
        fputs("usage: cluster_segment CONFIG DIRECTORY COUNTER [SHARE], with a good CONFIG\n",
              stderr);
        return EXIT_FAILURE;
    }
    conf_errors_free(&errors);
    int result = control_open(&control, conf, NULL, argv[2], error, sizeof error);
    conf_free(conf);
    if (result != SLOTSHARE_OK) {
        fprintf(stderr, "cluster_segment: %s\n", error);
        return EXIT_FAILURE;
    }
    int status = store(control, argv[3], argc == 5 ? (int)strtol(argv[4], NULL, 10) : SHARE);
    if (status == EXIT_SUCCESS) {
        puts("ready");
        (void)fflush(stdout);
        while (read(STDIN_FILENO, &end, 1) > 0) {
        }
    }
    control_close(control);
    return status;
}
