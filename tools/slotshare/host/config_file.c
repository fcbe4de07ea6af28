/* SPDX-License-Identifier: MIT */
/*
 * Find, load and replace a configuration file for the commands, and print what is wrong with it.
 *
 * The "active" file is the one from which the segment has its limits. The segment records its
 * path. Before there is a segment, only the bridge knows it. A quota is a rate limit whose
 * window is longer than CONF_SECONDS_STORED, so that a bridge must store its usage.
 */
#include "tools/slotshare/host/config_file.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <limits.h>
#include <stdlib.h>
#include <unistd.h>

#include "include/private/pauses.h"
#include "tools/slotshare/base/commands.h"
#include "tools/slotshare/host/live_members.h"

/* Set the owner first, because that may clear bits of the mode. */
static bool copy_owner_and_mode(int fd, const struct stat *like) {
    if (like == NULL) {
        return fchmod(fd, 0644) == 0;
    }
    return fchown(fd, like->st_uid, like->st_gid) == 0 && fchmod(fd, like->st_mode & ALLPERMS) == 0;
}

static bool write_and_sync(int fd, const char *text) {
    return dprintf(fd, "%s", text) >= 0 && fsync(fd) == 0;
}

bool replace_file(const char *path, const char *text, const struct stat *like) {
    char temporary[PATH_MAX + sizeof ".XXXXXX"];
    (void)snprintf(temporary, sizeof temporary, "%s.XXXXXX", path);
    const int fd = mkostemp(temporary, O_CLOEXEC);
    if (fd < 0) {
        return false;
    }

    const bool is_replaced =
        copy_owner_and_mode(fd, like) && write_and_sync(fd, text) && rename(temporary, path) == 0;

    const int saved_errno = errno;
    close(fd);
    (void)unlink(temporary);
    errno = saved_errno;
    return is_replaced;
}

bool write_public_file(const char *path, const char *text) {
    char copy[PATH_MAX];
    (void)snprintf(copy, sizeof copy, "%s", path);
    if (mkdir(dirname(copy), 0755) != 0 && errno != EEXIST) {
        return false;
    }
    return replace_file(path, text, NULL);
}

bool config_file_create(const char *path) {
    (void)umask(022);
    return write_public_file(path, "; Your own limits go here: see slotshare.ini(5).\n");
}

/* Return the quota with the longest window; NULL: the file has no quota. */
static const struct conf_limit *find_longest_quota(const struct conf *conf) {
    const struct conf_limit *longest = NULL;
    for (size_t i = 0; i < conf->limits; i++) {
        const uint32_t longest_seconds = longest != NULL ? longest->seconds : CONF_SECONDS_STORED;
        if (conf->limit[i].seconds > longest_seconds) {
            longest = &conf->limit[i];
        }
    }
    return longest;
}

static bool config_implies_bridge(const struct conf *conf) {
    return conf->clustered || conf->http[0] != '\0' || conf->follow;
}

/* Warn if the file has a quota, but no bridge runs or is implied by its settings. Only a bridge
 * remembers across a boot what the host has sent. */
static void warn_if_quota_needs_bridge(const struct conf *conf) {
    const struct conf_limit *longest = find_longest_quota(conf);
    if (longest == NULL || config_implies_bridge(conf)) {
        return;
    }

    struct slotshare_segment_stat stat;
    if (read_segment_stat(conf->segment, conf->directory, &stat) && stat.bridge_alive) {
        return;
    }

    char position[4096];
    conf_format_position(conf->file, conf->files, longest->line, position, sizeof position);
    fprintf(stderr,
            "warning: %s: after each boot, nothing is sent there for %u s, unless "
            "slotshare-bridge runs on this host. 'slotshare postfix on' starts it, and so does "
            "'systemctl start slotshare-bridge'\n",
            position, longest->seconds);
}

void print_conf_warnings(const struct conf *conf) {
    struct conf *live = load_config_with_live_members(conf);
    const struct conf_errors *warnings = live != NULL ? &live->warnings : &conf->warnings;
    for (size_t i = 0; i < warnings->count; i++) {
        fprintf(stderr, "warning: %s\n", warnings->line[i]);
    }
    conf_free(live);

    warn_if_quota_needs_bridge(conf);
}

void print_conf_errors(struct conf_errors *errors) {
    for (size_t i = 0; i < errors->count; i++) {
        fprintf(stderr, "%s\n", errors->line[i]);
    }
    conf_errors_free(errors);
}

void config_file_find_active(const struct bridge_client *client, char *path, size_t size) {
    struct segment_reader source = {.name = client->name, .directory = client->directory};
    struct slotshare_segment_stat stat;

    path[0] = '\0';
    if (segment_reader_stat(&source, &stat) == SLOTSHARE_OK) {
        (void)slotshare_file(source.handle, path, size);
    }
    segment_reader_close(&source);

    if (path[0] != '/') { /* there is no segment yet */
        json_t *status = ask_bridge_status_quietly(client);
        (void)snprintf(path, size, "%s", field_text(status, "file"));
        json_decref(status);
    }
}

struct conf *load_file(const char *path) {
    struct conf *conf = NULL;
    (void)conf_load(path, &conf, /* errors = */ NULL);
    return conf;
}

struct conf *config_file_load_active(const struct bridge_client *client) {
    char path[PATH_MAX];
    config_file_find_active(client, path, sizeof path);
    return path[0] != '\0' ? load_file(path) : NULL;
}

struct conf *config_read_in_force(const struct bridge_client *client) {
    struct segment_reader source = {.name = client->name, .directory = client->directory};
    struct slotshare_segment_stat stat;

    const bool has_segment = segment_reader_stat(&source, &stat) == SLOTSHARE_OK;
    struct conf *conf = has_segment ? slotshare_private_read_config(source.handle) : NULL;
    segment_reader_close(&source);
    return has_segment ? conf : config_file_load_active(client);
}

bool config_has_limits_by_host(const struct conf *conf) {
    for (size_t i = 0; i < conf->limits; i++) {
        const struct conf_limit *limit = &conf->limit[i];
        if (limit->scope == SLOTSHARE_SCOPE_HOST || (limit->listed & CONF_PART_HOST) != 0) {
            return true;
        }
    }
    return false;
}
