/* SPDX-License-Identifier: MIT */
/*
 * Open a segment, and create it if there is none that can be used. On a single host, the first
 * worker does that from a configuration file; in a cluster, the bridge supplies the
 * configuration.
 *
 * config_source_open_segment() first maps the file at the segment's path without a lock, and
 * classifies it (enum segment_state). If a new segment is needed, it takes LOCK_CREATE and looks
 * again, because another process may have created one meanwhile. An old segment is replaced only
 * if no process uses it.
 *
 * If no segment can be had, the result decides about the caller's mail: SLOTSHARE_ENOSEGMENT
 * says that this host has no limits, so mail may go. After any other error, mail must wait.
 */
#include "shm/api/config_source.h"

#include <errno.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include "conf/check/closed_hours.h"
#include "conf/check/truncation.h"
#include "conf/conf.h"
#include "shm/limits/caps.h"
#include "shm/segment/incompatible.h"
#include "shm/segment/lock.h"

enum { WAIT_REASON_BYTES = 256 }; /* for the members that a starting bridge waits for */

/* ---- the whole file -------------------------------------------------------------------------- */

/* Write the errors of a file into `error`, one per line, as far as they fit.
 * @return SLOTSHARE_ECONFIG; SLOTSHARE_ESYSTEM: the list is empty for lack of memory */
static int fail_with_conf_errors(const char *path, const struct conf_errors *errors,
                                 const struct error_text *error) {
    if (errors->count == 0) { /* out of memory even for the error */
        error_set(error, "%s: no memory to read it", path);
        errno = ENOMEM;
        return SLOTSHARE_ESYSTEM;
    }

    size_t used = 0;
    for (size_t i = 0; i < errors->count; i++) {
        if (error->text == NULL || used + 1 >= error->size) {
            break;
        }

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

int config_source_check_hours(const struct conf *conf, const struct error_text *error) {
    struct conf_errors errors = {0};
    int result = SLOTSHARE_OK;

    if (conf_hours_close_mail(conf, &errors)) {
        result = fail_with_conf_errors(conf->file, &errors, error);
    }
    conf_errors_free(&errors);
    return result;
}

#define EMPTY_FILE_ADVICE                                                                          \
    "is empty, so it may just be being saved. If you want no limits, remove it"

/* As config_source_load_single_host(), but refuse an empty file, which an editor may be saving. */
static int load_config_unless_empty(const char *path, struct conf **conf,
                                    const struct error_text *error) {
    const int result = config_source_load_single_host(path, conf, error);
    if (result != SLOTSHARE_OK || !conf_is_empty(*conf, path)) {
        return result;
    }

    error_set(error, "%s: " EMPTY_FILE_ADVICE, path);
    return SLOTSHARE_ECONFIG;
}

/* ---- only the segment's location ------------------------------------------------------------- */

int config_source_locate(const char *path, struct conf **location, bool *is_whole_file,
                         const struct error_text *error) {
    struct conf_errors errors = {0};
    struct stat status;

    *is_whole_file = stat(path, &status) == 0 && !S_ISREG(status.st_mode);
    if (*is_whole_file) {
        return config_source_load_single_host(path, location, error);
    }

    int result = SLOTSHARE_OK;
    if (conf_load_location(path, location, &errors) != 0) {
        result = fail_with_conf_errors(path, &errors, error);
    }
    conf_errors_free(&errors);
    return result;
}

/* ---- no segment ------------------------------------------------------------------------------ */

/* Load a file to find out whether it gives this host limits. A file that is invalid or empty
 * counts as one with limits, and a missing file does not.
 * @param advice  gets what to do about the missing segment, if the result is true */
static bool check_file_for_limits(const char *path, char *advice, size_t size) {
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
        (void)snprintf(advice, size, "%s " EMPTY_FILE_ADVICE, path);
    } else {
        has_limits = false;
    }

    conf_free(conf);
    conf_errors_free(&errors);
    return has_limits;
}

/* As check_file_for_limits(), for the files in which a host usually has its configuration. */
static bool check_usual_files_for_limits(const struct segment *segment, char *advice, size_t size) {
    for (size_t i = 0; i < CONF_USUAL_FILES; i++) {
        const char *usual = conf_usual_file[i];
        if (check_file_for_limits(usual, advice, size)) {
            return true;
        }

        /* A process that has changed its root directory can reach the host's files only by relative
         * paths, so also try the path without its first slash. */
        if (segment->path[0] != '/' && check_file_for_limits(usual + 1, advice, size)) {
            return true;
        }
    }
    return false;
}

/* Report that there is no segment, and that none can be created.
 * @param config    the file that the caller has named, or NULL
 * @param is_stale  there is a segment from before a reboot, so this host had limits
 * @return SLOTSHARE_ENOSEGMENT: this host has no limits; SLOTSHARE_EGONE: mail must wait */
static int fail_no_segment(const struct segment *segment, const char *config, bool is_stale,
                           const struct error_text *error) {
    char advice[1024] = "In a cluster, start slotshare-bridge; on a single host, name the config "
                        "file to create it from";
    char awaited[WAIT_REASON_BYTES];

    if (segment_read_wait_reason(segment, awaited, sizeof awaited)) {
        error_set(error,
                  "%s: there is no such segment yet: slotshare-bridge waits until all members of "
                  "the cluster have started with the same file; now for %s",
                  segment->path, awaited);
        return SLOTSHARE_EGONE;
    }

    bool has_limits = config != NULL && check_file_for_limits(config, advice, sizeof advice);
    if (!has_limits) {
        has_limits = check_usual_files_for_limits(segment, advice, sizeof advice);
    }

    error_set(error, "%s: %s. %s", segment->path,
              is_stale ? "is from before the last boot of this host" : "there is no such segment",
              advice);
    return has_limits || is_stale ? SLOTSHARE_EGONE : SLOTSHARE_ENOSEGMENT;
}

/* ---- creating -------------------------------------------------------------------------------- */

/* What was found at the segment's path, and so what a new segment replaces. */
enum segment_state {
    KEEP, /* usable, or mapping it has failed in a way that a new segment would not correct */
    MISSING,
    STALE,        /* from before the last boot */
    OTHER_LAYOUT, /* of another version of slotshare */
    OTHER_CONF,   /* the caller wants another configuration */
};

/* Return whether `conf` is in force or pending in the segment. A closed segment, which a bridge
 * was about to replace, has no configuration. */
static bool segment_has_config(const struct segment *segment, const struct conf *conf) {
    const uint64_t digest = conf_digest(conf);
    const struct ruleset rules = segment_rules(segment, NULL);
    const struct ruleset pending = caps_pending_rules(segment);

    return !segment_is_closed(segment) &&
           (ruleset_summary(&rules).digest == digest || ruleset_summary(&pending).digest == digest);
}

static enum segment_state classify_segment(const struct segment *segment,
                                           const struct config_source *source, int map_result) {
    if (map_result == SLOTSHARE_ENOSEGMENT) {
        return MISSING;
    }
    if (map_result == SLOTSHARE_ELAYOUT && segment->header != NULL) {
        return OTHER_LAYOUT;
    }
    if (map_result != SLOTSHARE_OK) {
        return KEEP;
    }
    if (segment_from_other_boot(segment)) {
        return STALE;
    }
    if (source->replaces && !segment_has_config(segment, source->conf)) {
        return OTHER_CONF;
    }
    return KEEP;
}

/* Map the file at the segment's path, and find out whether a new segment must replace it.
 * @return as segment_map(). It is the result of the whole opening if *state is KEEP */
static int map_existing_segment(struct segment *segment, const struct config_source *source,
                                bool read_only, enum segment_state *state,
                                const struct error_text *error) {
    const int result = segment_map(segment, read_only, error);

    *state = classify_segment(segment, source, result);
    return result;
}

/* Find the configuration of a new segment on a single host. The first of these is used:
 *   1. that of an old segment of another version, because limits change only by a reload
 *   2. the file `config`, if the caller has named one
 *   3. that of an old segment from before the last boot, without its overrides and drains
 * @param old  the segment that will be replaced; not used if `state` is MISSING */
static int find_config_for_new_segment(const struct segment *segment, const struct segment *old,
                                       enum segment_state state, const char *config,
                                       struct conf **out, const struct error_text *error) {
    char awaited[WAIT_REASON_BYTES];

    if (state == OTHER_LAYOUT &&
        incompatible_segment_read_config(old, /* with_changes = */ true, out)) {
        return SLOTSHARE_OK;
    }

    if (config != NULL) {
        const int result = load_config_unless_empty(config, out, error);
        if (result == SLOTSHARE_ECONFIG &&
            segment_read_wait_reason(segment, awaited, sizeof awaited)) {
            /* A bridge is starting, and will create the segment. */
            return fail_no_segment(segment, /* config = */ NULL, /* is_stale = */ false, error);
        }
        return result;
    }

    if (state == STALE && incompatible_segment_read_config(old, /* with_changes = */ false, out)) {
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
static int fail_segment_in_use(const struct segment *old, enum segment_state state,
                               const struct conf *conf, uint32_t users,
                               const struct error_text *error) {
    enum { UNWANTED_MS = 10000 }; /* for so long, the segment says that it awaits replacement */

    if (state == OTHER_CONF) {
        error_set(error,
                  "%s: was created from another configuration than %s, and processes use it. End "
                  "them (shmstat lists them) and start the bridge again",
                  old->path, conf->file);
        return SLOTSHARE_EBUSY;
    }

    if (old->owner_max > 0) {
        /* Ask its users to let go of the segment.
         * relaxed: only a hint, which each further attempt to open the segment renews */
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

/* Create the segment, unless another process has done so meanwhile. The caller holds LOCK_CREATE
 * on `lock_fd`.
 * @param loaded  the configuration that the caller has loaded. If both it and source->conf are
 * NULL, it gets one, which the caller frees */
static int create_if_missing(struct segment *segment, const struct config_source *source,
                             struct conf **loaded, int lock_fd, const struct error_text *error) {
    enum segment_state state;
    int result = map_existing_segment(segment, source, /* read_only = */ false, &state, error);
    if (state == KEEP) {
        return result;
    }

    /* Move the mapping and its lock descriptor from `segment` to `old`. They stay until the end,
     * because the old configuration may be needed. */
    struct segment old = *segment;
    segment->header = NULL;
    segment->ask = (struct lock_descriptor){0};

    uint32_t users = 0;
    if (state != MISSING) {
        users = incompatible_segment_close_if_unused(&old, lock_fd);
    }

    result = SLOTSHARE_OK;
    if (users > 0) {
        result = fail_segment_in_use(&old, state, source->conf, users, error);
    }
    if (result == SLOTSHARE_OK && source->conf == NULL && *loaded == NULL) {
        result = find_config_for_new_segment(segment, &old, state, source->config, loaded, error);
    }
    if (result == SLOTSHARE_OK) {
        const struct conf *new_conf = *loaded != NULL ? *loaded : source->conf;
        result = segment_create(segment, new_conf, source->pending, lock_fd, error);
    }

    segment_unmap(&old);
    return result;
}

static int lock_and_create(struct segment *segment, const struct config_source *source,
                           struct conf **loaded, const struct error_text *error) {
    const int lock_fd = lock_file_open(segment->lock_path, /* create = */ true);
    int result;

    if (lock_fd < 0) {
        result = segment_describe_errno(segment->lock_path, "open the lock file", error);
    } else if (lock_range_is_held(lock_fd, LOCK_CREATE, /* count = */ 1) < 0) {
        /* That query only checks that the file system has such locks. */
        result = segment_describe_errno(segment->lock_path, "use open-file-description locks there",
                                        error);
    } else if (lock_byte_with_timeout(lock_fd, LOCK_CREATE) != 0) {
        result = segment_describe_errno(segment->lock_path, "lock", error);
    } else {
        result = create_if_missing(segment, source, loaded, lock_fd, error);
    }

    close_keeping_errno(lock_fd);
    return result;
}

int config_source_open_segment(struct segment *segment, const struct config_source *source,
                               bool read_only, const struct error_text *error) {
    struct conf *loaded = NULL;
    enum segment_state state;

    int result = map_existing_segment(segment, source, read_only, &state, error);
    if (state == KEEP || (read_only && state == OTHER_LAYOUT)) {
        return result;
    }

    segment_unmap(segment);
    if (read_only) {
        return fail_no_segment(segment, source->config, state == STALE, error);
    }

    /* Find the configuration first, so that not even a lock file is created without one. */
    result = SLOTSHARE_OK;
    if (state == MISSING && source->conf == NULL) {
        result =
            find_config_for_new_segment(segment, NULL, MISSING, source->config, &loaded, error);
    }
    if (result == SLOTSHARE_OK) {
        result = lock_and_create(segment, source, &loaded, error);
    }

    conf_free(loaded);
    return result;
}
