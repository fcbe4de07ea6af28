/* SPDX-License-Identifier: MIT */
/*
 * Find the configuration from which a segment is to be created, and create the segment if there is
 * none, or replace it if it is from an earlier boot or version (config_source.h).
 */
#include "shm/api/config_source.h"

#include <errno.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include "conf/check/truncation.h"
#include "conf/conf.h"
#include "shm/limits/caps.h"
#include "shm/segment/incompatible.h"
#include "shm/segment/lock.h"

/* ---- the whole file -------------------------------------------------------------------------- */

/* Write all errors of a file, one per line. */
static int fail_with_conf_errors(const char *path, const struct conf_errors *errors,
                                 const struct error_text *error) {
    if (errors->count == 0) { /* out of memory even for the error */
        error_set(error, "%s: no memory to read it", path);
        errno = ENOMEM;
        return SLOTSHARE_ESYSTEM;
    }

    size_t used = 0;
    for (size_t i = 0; i < errors->count && error->text != NULL && used + 1 < error->size; i++) {
        const char *separator = i > 0 ? "\n" : "";
        const int length =
            snprintf(error->text + used, error->size - used, "%s%s", separator, errors->line[i]);
        if (length > 0) {
            used += (size_t)length;
        }
    }
    return SLOTSHARE_ECONFIG;
}

int config_source_load_single_host(const char *path, struct conf **conf,
                                   const struct error_text *error) {
    struct conf_errors errors = {0};
    int result = SLOTSHARE_OK;

    if (conf_load(path, conf, &errors) != 0) {
        result = fail_with_conf_errors(path, &errors, error);
    } else if ((*conf)->clustered) {
        error_set(error,
                  "%s: has a [cluster] section: there slotshare-bridge creates the segment and "
                  "loads the file. Start it",
                  path);
        result = SLOTSHARE_ECONFIG;
    }

    conf_errors_free(&errors);
    return result;
}

#define INCOMPLETE "is empty, so it may just be being saved. If you want no limits, remove it"

/* As config_source_load_single_host(), for a new segment. */
static int load_config_unless_truncated(const char *path, struct conf **conf,
                                        const struct error_text *error) {
    const int result = config_source_load_single_host(path, conf, error);
    if (result != SLOTSHARE_OK || !conf_is_empty(*conf, path)) {
        return result;
    }

    error_set(error, "%s: " INCOMPLETE, path);
    return SLOTSHARE_ECONFIG;
}

/* ---- only the segment's location ------------------------------------------------------------- */

int config_source_locate(const char *path, struct conf **place, bool *whole,
                         const struct error_text *error) {
    struct conf_errors errors = {0};
    struct stat status;

    *whole = stat(path, &status) == 0 && !S_ISREG(status.st_mode);
    if (*whole) {
        return config_source_load_single_host(path, place, error);
    }

    int result = SLOTSHARE_OK;
    if (conf_load_location(path, place, &errors) != 0) {
        result = fail_with_conf_errors(path, &errors, error);
    }
    conf_errors_free(&errors);
    return result;
}

/* ---- no segment ------------------------------------------------------------------------------ */

/* Return whether this file gives the host limits, or may do so.
 * @param advice  if so, gets what to do about the missing segment */
static bool host_has_limits(const char *path, char *advice, size_t size) {
    static const struct conf no_limits;
    struct conf *conf = NULL;
    struct conf_errors errors = {0};
    bool has_limits = true;

    if (access(path, F_OK) != 0 && (errno == ENOENT || errno == ENOTDIR)) {
        return false;
    }

    if (conf_load(path, &conf, &errors) != 0) {
        (void)snprintf(advice, size, "This host has a configuration, but it cannot be used: %s",
                       errors.count > 0 ? errors.line[0] : path);
    } else if (conf->clustered) {
        (void)snprintf(advice, size, "%s is the configuration of a cluster: start slotshare-bridge",
                       path);
    } else if (conf_would_lose_all_limits(conf, &no_limits)) {
        (void)snprintf(advice, size,
                       "%s has limits: name it as the config file to create the segment", path);
    } else if (conf_is_empty(conf, path)) {
        (void)snprintf(advice, size, "%s " INCOMPLETE, path);
    } else {
        has_limits = false;
    }

    conf_free(conf);
    conf_errors_free(&errors);
    return has_limits;
}

/* Return the result if there is no segment, and it cannot be created. It is SLOTSHARE_ENOSEGMENT
 * only if this host has no configuration with limits; otherwise mail must wait.
 * @param config  the file that the caller has named, or NULL
 * @param stale   there is one from before a reboot, so there were limits */
static int fail_no_segment(const struct segment *segment, const char *config, bool stale,
                           const struct error_text *error) {
    char advice[1024] = "In a cluster, start slotshare-bridge; on a single host, name the config "
                        "file to create it from";
    char awaited[256];

    if (segment_read_wait_reason(segment, awaited, sizeof awaited)) {
        error_set(error,
                  "%s: there is no such segment yet: slotshare-bridge waits until all members of "
                  "the cluster have started with the same file; now for %s",
                  segment->path, awaited);
        return SLOTSHARE_EGONE;
    }

    bool has_limits = config != NULL && host_has_limits(config, advice, sizeof advice);
    for (size_t i = 0; !has_limits && i < CONF_USUAL_FILES; i++) {
        const char *usual = conf_usual_file[i];

        /* A process that has changed its root directory can reach the host's files only by relative
         * paths, so also try the path without its first slash. */
        has_limits = host_has_limits(usual, advice, sizeof advice) ||
                     (segment->path[0] != '/' && host_has_limits(usual + 1, advice, sizeof advice));
    }

    error_set(error, "%s: %s. %s", segment->path,
              stale ? "is from before the last boot of this host" : "there is no such segment",
              advice);
    return has_limits || stale ? SLOTSHARE_EGONE : SLOTSHARE_ENOSEGMENT;
}

/* ---- creating -------------------------------------------------------------------------------- */

/* What was found at the segment's path, and so what a new segment replaces. */
enum state {
    USABLE, /* or failed in a way that a new segment cannot mend */
    MISSING,
    STALE,        /* from before the last boot */
    OTHER_LAYOUT, /* of another version of slotshare */
    OTHER_CONF,   /* the caller wants another configuration */
};

/* Return whether a configuration is in force, or pending. A segment that a bridge was about to
 * replace has none. */
static bool segment_has_config(const struct segment *segment, const struct conf *conf) {
    const uint64_t digest = conf_digest(conf);
    const struct ruleset rules = segment_rules(segment, NULL);
    const struct ruleset pending = caps_pending_rules(segment);

    return !segment_is_closed(segment) &&
           (ruleset_summary(&rules).digest == digest || ruleset_summary(&pending).digest == digest);
}

static enum state classify_segment(const struct segment *segment,
                                   const struct config_source *source, int map_result) {
    if (map_result == SLOTSHARE_ENOSEGMENT) {
        return MISSING;
    }
    if (map_result == SLOTSHARE_ELAYOUT && segment->header != NULL) {
        return OTHER_LAYOUT;
    }
    if (map_result != SLOTSHARE_OK) {
        return USABLE;
    }
    if (segment_from_other_boot(segment)) {
        return STALE;
    }
    if (source->replaces && !segment_has_config(segment, source->conf)) {
        return OTHER_CONF;
    }
    return USABLE;
}

/* Map what is there, and find out whether a new segment must replace it.
 * @return as segment_map(); with USABLE, that is final */
static int map_existing_segment(struct segment *segment, const struct config_source *source,
                                bool read_only, enum state *state, const struct error_text *error) {
    const int result = segment_map(segment, read_only, error);

    *state = classify_segment(segment, source, result);
    return result;
}

/* Find the configuration of a new segment on a single host. A segment of another version keeps its
 * limits until somebody reloads, as every segment does. After a reboot, a config file comes first.
 */
static int find_config_for_new_segment(const struct segment *segment, const struct segment *old,
                                       enum state state, const char *config, struct conf **out,
                                       const struct error_text *error) {
    char awaited[256];

    if (state == OTHER_LAYOUT && incompatible_segment_read_config(old, true, out)) {
        return SLOTSHARE_OK;
    }

    if (config != NULL) {
        const int result = load_config_unless_truncated(config, out, error);
        if (result == SLOTSHARE_ECONFIG &&
            segment_read_wait_reason(segment, awaited, sizeof awaited)) {
            return fail_no_segment(segment, NULL, false, error); /* the bridge will create it */
        }
        return result;
    }

    if (state == STALE && incompatible_segment_read_config(old, false, out)) {
        return SLOTSHARE_OK;
    }

    if (state == OTHER_LAYOUT) {
        error_set(error,
                  "%s: is of another version of slotshare, and no process uses it any more. Start "
                  "slotshare-bridge, which replaces it; on a single host, name the config file",
                  segment->path);
        return SLOTSHARE_EGONE;
    }
    return fail_no_segment(segment, config, state == STALE, error);
}

/* Report that processes still use the segment that must be replaced. */
static int fail_segment_in_use(const struct segment *old, enum state state, const struct conf *conf,
                               uint32_t users, const struct error_text *error) {
    enum { UNWANTED_MS = 10000 };

    if (state == OTHER_CONF) {
        error_set(error,
                  "%s: was created from another configuration than %s, and processes use it. End "
                  "them (shmstat lists them) and start the bridge again",
                  old->path, conf->file);
        return SLOTSHARE_EBUSY;
    }

    if (old->owner_max > 0) {
        /* relaxed: a hint. A process that waits for the end of the segment repeats it. */
        atomic_store_explicit(&old->header->unwanted, clock_boot() + UNWANTED_MS,
                              memory_order_relaxed);
    }

    error_set(error,
              "%s: processes of %s version of slotshare still use it: %u. Mail waits until they "
              "have ended; or restart them (grep -l %s.seg /proc/[0-9]*/maps lists them)",
              old->path, old->header->layout > LAYOUT_VERSION ? "a later" : "an earlier", users,
              old->name);
    return SLOTSHARE_EBUSY;
}

/* Create the segment, unless another process has done so meanwhile. The caller holds LOCK_CREATE.
 * @param conf  points to the configuration, or to NULL if it is not loaded yet */
static int create_if_missing(struct segment *segment, const struct config_source *source,
                             struct conf **conf, int lock, const struct error_text *error) {
    enum state state;
    int result = map_existing_segment(segment, source, false, &state, error);
    if (state == USABLE) {
        return result;
    }

    /* Keep the old mapping until the end, because its configuration may be needed. */
    struct segment old = *segment;
    segment->header = NULL;
    segment->ask = (struct lock_descriptor){0};

    uint32_t users = 0;
    if (state != MISSING) {
        users = incompatible_segment_close_if_unused(&old, lock);
    }

    result = SLOTSHARE_OK;
    if (users > 0) {
        result = fail_segment_in_use(&old, state, source->conf, users, error);
    }
    if (result == SLOTSHARE_OK && source->conf == NULL && *conf == NULL) {
        result = find_config_for_new_segment(segment, &old, state, source->config, conf, error);
    }
    if (result == SLOTSHARE_OK) {
        const struct conf *new_conf = *conf != NULL ? *conf : source->conf;
        result = segment_create(segment, new_conf, source->pending, lock, error);
    }

    segment_unmap(&old);
    return result;
}

static int lock_and_create(struct segment *segment, const struct config_source *source,
                           struct conf **conf, const struct error_text *error) {
    const int fd = lock_file_open(segment->lock_path, true);
    int result;

    if (fd < 0) {
        result = segment_describe_errno(segment->lock_path, "open the lock file", error);
    } else if (lock_range_is_held(fd, LOCK_CREATE, 1) < 0) {
        result = segment_describe_errno(segment->lock_path, "use open-file-description locks there",
                                        error);
    } else if (lock_byte_with_timeout(fd, LOCK_CREATE) != 0) {
        result = segment_describe_errno(segment->lock_path, "lock", error);
    } else {
        result = create_if_missing(segment, source, conf, fd, error);
    }

    close_keeping_errno(fd);
    return result;
}

int config_source_open_segment(struct segment *segment, const struct config_source *source,
                               bool read_only, const struct error_text *error) {
    struct conf *conf = NULL;
    enum state state;

    int result = map_existing_segment(segment, source, read_only, &state, error);
    if (state == USABLE || (read_only && state == OTHER_LAYOUT)) {
        return result;
    }

    segment_unmap(segment);
    if (read_only) {
        return fail_no_segment(segment, source->config, state == STALE, error);
    }

    /* Find the configuration first, so that not even a lock file is created without one. */
    result = SLOTSHARE_OK;
    if (state == MISSING && source->conf == NULL) {
        result = find_config_for_new_segment(segment, NULL, MISSING, source->config, &conf, error);
    }
    if (result == SLOTSHARE_OK) {
        result = lock_and_create(segment, source, &conf, error);
    }

    conf_free(conf);
    return result;
}
