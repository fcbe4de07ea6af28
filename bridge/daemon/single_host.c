/* SPDX-License-Identifier: MIT */
/*
 * Convert the segment of a cluster member into that of a single host, for `slotshare leave`.
 *
 * The command runs this as a process of its own, after the bridge has stopped. Errors go to
 * standard error, and the exit status is one of sysexits(3). The only output is the word "known" or
 * "unknown": whether the single host knows what was sent under its rate limits.
 */
#include "bridge/daemon/single_host.h"

#include <stdio.h>
#include <string.h>
#include <sysexits.h>

#include "shm/control/control.h"

int daemon_make_single_host(const char *path, const char *usage) {
    char error[1024];
    struct conf_errors errors = {0};
    struct conf *conf = NULL;
    struct control *control = NULL;
    bool usage_known = strcmp(usage, "known") == 0;
    const bool is_single = conf_load(path, &conf, &errors) == 0 && !conf->clustered;

    conf_errors_free(&errors);
    if (!is_single) {
        (void)fprintf(stderr, "%s: is not a valid configuration of a single host\n", path);
        conf_free(conf);
        return EX_CONFIG;
    }

    /* The lock shows that no bridge runs. */
    int result =
        control_take_bridge_lock(&control, conf->segment, conf->directory, error, sizeof error);
    if (result == SLOTSHARE_OK) {
        result = control_convert_to_single_host(control, conf, &usage_known, error, sizeof error);
    }

    control_close(control);
    conf_free(conf);
    if (result != SLOTSHARE_OK) {
        (void)fprintf(stderr, "%s\n", error);
        return result == SLOTSHARE_EBUSY ? EX_TEMPFAIL : EX_OSERR;
    }

    if (puts(usage_known ? "known" : "unknown") < 0) {
        return EX_OSERR;
    }
    return EX_OK;
}
