/* SPDX-License-Identifier: MIT */
#include "conf/check/truncation.h"

#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "conf/base/parser.h"

/* Return whether the file limits something here. */
static bool config_still_has_limit(const struct conf_limit *limit) {
    return limit->line != 0 && (limit->overridden ? limit->base : limit->limit) >= 0;
}

bool conf_would_lose_all_limits(const struct conf *now, const struct conf *next) {
    bool any = false;
    for (size_t i = 0; i < next->limits; i++) {
        if (config_still_has_limit(&next->limit[i])) {
            return false;
        }
    }
    for (size_t i = 0; i < now->limits; i++) {
        const bool limited = config_still_has_limit(&now->limit[i]);
        if (limited && section_find(next, next->limits, &now->limit[i]) != NULL) {
            return false;
        }
        any = any || limited;
    }
    return any;
}

bool conf_is_empty(const struct conf *conf, const char *path) {
    struct stat status;
    return conf->limits == 0 && !conf->clustered && stat(path, &status) == 0 &&
           S_ISREG(status.st_mode) && status.st_size == 0;
}

bool conf_lost_cluster_section(const struct conf *conf) {
    char enrollment[PATH_MAX];
    char committed[2 * PATH_MAX];
    const char *slash = strrchr(conf->file, '/');
    (void)snprintf(enrollment, sizeof enrollment, "%.*senrollment",
                   slash != NULL ? (int)(slash + 1 - conf->file) : 0, conf->file);
    (void)snprintf(committed, sizeof committed, "%s/%s.committed", conf->state, conf->segment);
    return !conf->clustered && access(enrollment, F_OK) == 0 && access(committed, F_OK) == 0;
}
