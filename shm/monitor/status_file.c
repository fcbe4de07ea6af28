/* SPDX-License-Identifier: MIT */
/*
 * Publish and read the bridge's status file.
 *
 * The bridge writes each version to NAME.bulletin.new, locks it with flock(), and renames it to
 * NAME.bulletin, so a reader never sees half a text. Only then does it close the old version, which
 * releases that lock. A reader that cannot get a shared lock therefore knows that a bridge runs. A
 * reader that gets one has found either the file of a dead bridge, or a version that was just
 * replaced.
 */
#include "shm/monitor/status_file.h"

#include <fcntl.h>
#include <limits.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "shm/monitor/bridge_reply.h"
#include "shm/monitor/mail/limits.h"
#include "shm/util/text.h"

enum {
    BYTES_MAX = 1024 * 1024, /* a larger file is ignored */
    READ_TRIES = 3,          /* how often a reader opens a file that is replaced meanwhile */
};

/* The lock comes first, because readers ignore a file without one. */
static bool lock_and_write(int fd, const char *text) {
    if (flock(fd, LOCK_EX | LOCK_NB) != 0 || fchmod(fd, 0644) != 0) {
        return false;
    }
    return write(fd, text, strlen(text)) == (ssize_t)strlen(text);
}

int status_file_publish(const char *segment, const json_t *status_file, int *fd) {
    char path[PATH_MAX];
    char new_path[PATH_MAX];
    char *text = json_dumps(status_file, JSON_COMPACT);

    path_beside_segment(segment, "bulletin", path);
    path_beside_segment(segment, "bulletin.new", new_path);
    (void)unlink(new_path);

    int new_fd = -1;
    if (text != NULL) {
        new_fd = open(new_path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    }
    const bool is_published =
        new_fd >= 0 && lock_and_write(new_fd, text) && rename(new_path, path) == 0;
    free(text);
    if (!is_published) { /* leave no outdated version behind */
        (void)unlink(new_path);
        (void)unlink(path);
    }

    if (*fd >= 0) {
        close(*fd);
    }
    *fd = new_fd;
    return is_published || status_file == NULL ? 0 : -1;
}

/* Return the file's text, which the caller frees. Return NULL if no bridge runs, or if the file
 * cannot be read. */
static char *read_text(const char *segment) {
    char path[PATH_MAX];
    char *text = NULL;
    struct stat file = {0};

    path_beside_segment(segment, "bulletin", path);

    for (int tries = 0; tries < READ_TRIES; tries++) {
        /* A file without a link was replaced just now, and has lost its lock for that reason. Only
         * then try again, with its successor. Before the first try, `file` is zeroed. */
        if (text != NULL || file.st_nlink != 0) {
            break;
        }

        const int fd = open(path, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
        if (fd < 0) {
            break;
        }

        const bool bridge_holds_lock = flock(fd, LOCK_SH | LOCK_NB) != 0;
        if (fstat(fd, &file) == 0 && bridge_holds_lock && file.st_size <= BYTES_MAX) {
            text = malloc((size_t)file.st_size + 1);
        }
        if (text != NULL) {
            const ssize_t size = read(fd, text, (size_t)file.st_size);
            text[size > 0 ? size : 0] = '\0';
        }
        close(fd);
    }
    return text;
}

void status_file_refresh(const char *segment, json_t **status_file, uint64_t *hash) {
    char *text = read_text(segment);
    const uint64_t old_hash = *hash;

    *hash = text != NULL ? limits_hash_name(text) : 0;
    if (*hash != old_hash) {
        json_decref(*status_file);
        *status_file = text != NULL ? json_loads(text, 0, NULL) : NULL;
    }
    free(text);
}

json_t *status_file_read(const char *segment) {
    json_t *status_file = NULL;
    uint64_t hash = 0;

    status_file_refresh(segment, &status_file, &hash);
    return status_file;
}

const json_t *status_file_find_node(const json_t *status_file, const char *name) {
    return field_find_by_name(json_object_get(status_file, "cluster"), name);
}

bool status_file_has_witness(const json_t *status_file, const char *name) {
    return field_equals(status_file_find_node(status_file, name), "role", "witness");
}

const json_t *status_file_find_problem(const json_t *status_file, const char *kind,
                                       const char *about) {
    size_t i;
    json_t *entry;

    json_array_foreach(json_object_get(status_file, "trouble"), i, entry) {
        if (field_equals(entry, "kind", kind) &&
            (about == NULL || field_equals(entry, "about", about))) {
            return entry;
        }
    }
    return NULL;
}
