/* SPDX-License-Identifier: MIT */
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

enum { BYTES_MAX = 1024 * 1024 };

int status_file_publish(const char *segment, const json_t *status_file, int *fd) {
    char path[PATH_MAX];
    char next[PATH_MAX];
    char *text = json_dumps(status_file, JSON_COMPACT);
    path_beside_segment(segment, "bulletin", path);
    path_beside_segment(segment, "bulletin.new", next);
    (void)unlink(next);
    const int new = text != NULL ? open(next, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600) : -1;
    const bool good = new >= 0 && flock(new, LOCK_EX | LOCK_NB) == 0 && fchmod(new, 0644) == 0 &&
                      write(new, text, strlen(text)) == (ssize_t)strlen(text) &&
                      rename(next, path) == 0;
    free(text);
    if (!good) {
        (void)unlink(next);
        (void)unlink(path);
    }
    if (*fd >= 0) {
        close(*fd);
    }
    *fd = new;
    return good || status_file == NULL ? 0 : -1;
}

/* @return a new string; NULL: no bridge runs */
static char *read_text(const char *segment) {
    char path[PATH_MAX];
    char *text = NULL;
    struct stat file = {0};
    path_beside_segment(segment, "bulletin", path);
    /* A file without a name was replaced just now, and has lost its lock for that reason. */
    for (int tries = 0; tries < 3 && text == NULL && file.st_nlink == 0; tries++) {
        const int fd = open(path, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
        if (fd < 0) {
            break;
        }
        const bool locked = flock(fd, LOCK_SH | LOCK_NB) != 0;
        if (fstat(fd, &file) == 0 && locked && file.st_size <= BYTES_MAX) {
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
    const uint64_t before = *hash;
    *hash = text != NULL ? limits_hash_name(text) : 0;
    if (*hash != before) {
        json_decref(*status_file);
        *status_file = text != NULL ? json_loads(text, 0, NULL) : NULL;
    }
    free(text);
}

json_t *status_file_read(const char *segment) {
    json_t *status_file = NULL;
    status_file_refresh(segment, &status_file, &(uint64_t){0});
    return status_file;
}

const json_t *status_file_find_node(const json_t *status_file, const char *name) {
    return find_entry_by_name(json_object_get(status_file, "cluster"), name);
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
