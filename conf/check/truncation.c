/* SPDX-License-Identifier: MIT */
/*
 * Detect a configuration file that is valid, but has probably been cut off or overwritten. Loading
 * it would silently remove limits, or make a member use the whole limits of its cluster.
 */
#include "conf/check/truncation.h"

#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "conf/base/parser.h"

/* Return whether the file itself sets this limit to a number, whatever an override says. */
static bool is_limited_by_file(const struct conf_limit *limit) {
    if (limit->line == 0) {
        return false;
    }

    const int32_t in_file = limit->overridden ? limit->base : limit->limit;
    return in_file >= 0;
}

bool conf_would_lose_all_limits(const struct conf *current, const struct conf *next) {
    for (size_t i = 0; i < next->limits; i++) {
        if (is_limited_by_file(&next->limit[i])) {
            return false;
        }
    }

    bool has_limits_now = false;
    for (size_t i = 0; i < current->limits; i++) {
        if (!is_limited_by_file(&current->limit[i])) {
            continue;
        }

        /* If `next` still has the option, it has removed this limit on purpose. */
        if (section_find(next, next->limits, &current->limit[i]) != NULL) {
            return false;
        }
        has_limits_now = true;
    }
    return has_limits_now;
}

bool conf_is_empty(const struct conf *conf, const char *path) {
    struct stat status;
    if (conf->limits != 0 || conf->clustered) {
        return false;
    }
    return stat(path, &status) == 0 && S_ISREG(status.st_mode) && status.st_size == 0;
}

/* A host counts as a member if the directory `enrollment` is beside its configuration file, and its
 * state directory has a committed configuration. */
bool conf_lost_cluster_section(const struct conf *conf) {
    char enrollment[PATH_MAX];
    char committed[2 * PATH_MAX];

    const char *slash = strrchr(conf->file, '/');
    const int directory_length = slash != NULL ? (int)(slash + 1 - conf->file) : 0;
    (void)snprintf(enrollment, sizeof enrollment, "%.*senrollment", directory_length, conf->file);
    (void)snprintf(committed, sizeof committed, "%s/%s.committed", conf->state, conf->segment);

    return !conf->clustered && access(enrollment, F_OK) == 0 && access(committed, F_OK) == 0;
}
