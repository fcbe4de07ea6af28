/* SPDX-License-Identifier: MIT */
#include "shm/monitor/bulletin.h"

#include <fcntl.h>
#include <limits.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

const char *bulletin_word(enum bulletin_kind kind) {
    static const char *const words[BULLETIN_KINDS] = {"file-refused", "files-differ", "twin",
                                                      "start-waits"};
    return words[kind];
}

static void write_path(const char *segment, const char *suffix, char out[PATH_MAX]) {
    const char *dot = strrchr(segment, '.');
    (void)snprintf(out, PATH_MAX, "%.*s.bulletin%s", dot != NULL ? (int)(dot - segment) : 0,
                   segment, suffix);
}

int bulletin_post(const char *segment, const struct bulletin *bulletin, int *fd) {
    char path[PATH_MAX];
    char next[PATH_MAX];
    bool any = false;
    write_path(segment, "", path);
    write_path(segment, ".new", next);
    for (size_t i = 0; i < BULLETIN_KINDS; i++) {
        any = any || bulletin->text[i][0] != '\0';
    }
    (void)unlink(any ? next : path);
    const int new = any ? open(next, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600) : -1;
    bool good = new >= 0 && flock(new, LOCK_EX | LOCK_NB) == 0 && fchmod(new, 0644) == 0;
    for (size_t i = 0; good && i < BULLETIN_KINDS; i++) {
        good = dprintf(new, "%.*s\n", (int)strcspn(bulletin->text[i], "\n"), bulletin->text[i]) > 0;
    }
    good = good && rename(next, path) == 0;
    if (*fd >= 0) {
        close(*fd);
    }
    *fd = new;
    return good || !any ? 0 : -1;
}

void bulletin_read(const char *segment, struct bulletin *out) {
    char path[PATH_MAX];
    char all[sizeof *out + 1] = "";
    write_path(segment, "", path);
    const int fd = open(path, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (fd >= 0) {
        (void)!read(fd, all, flock(fd, LOCK_SH | LOCK_NB) != 0 ? sizeof all - 1 : 0);
        close(fd);
    }
    char *rest = all;
    for (size_t i = 0; i < BULLETIN_KINDS; i++) {
        const char *line = strsep(&rest, "\n");
        (void)snprintf(out->text[i], sizeof out->text[i], "%s", line != NULL ? line : "");
    }
}
