/* SPDX-License-Identifier: MIT */
/*
 * Small helpers for paths, which text.h declares: make the path of a configuration file
 * absolute, name a file beside a segment, and read what /proc shows about a process.
 */
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "shm/util/text.h"

const char *text_full_path(const char *path) {
    static char absolute[PATH_MAX];
    if (path == NULL || path[0] == '/' || getcwd(absolute, sizeof absolute) == NULL) {
        return path;
    }

    const size_t used = strlen(absolute);
    const int length = snprintf(absolute + used, sizeof absolute - used, "/%s", path);
    const bool fits = length > 0 && (size_t)length < sizeof absolute - used;
    return fits ? absolute : path;
}

bool read_proc_pid_file(pid_t pid, const char *name, char *out, size_t size) {
    char path[64];
    (void)snprintf(path, sizeof path, "/proc/%d/%s", (int)pid, name);

    /* If open() fails, so does read(). */
    const int fd = open(path, O_RDONLY | O_CLOEXEC);
    const ssize_t length = read(fd, out, size - 1);
    (void)close(fd);

    out[length > 0 ? length : 0] = '\0';
    return length > 0;
}

uint32_t read_socket_inode_link(int directory, const char *path) {
    static const char prefix[] = "socket:["; /* a link reads "socket:[12345]" */
    char link[64] = "";

    if (readlinkat(directory, path, link, sizeof link - 1) <= 0 ||
        strncmp(link, prefix, strlen(prefix)) != 0) {
        return 0;
    }
    return (uint32_t)strtoul(link + strlen(prefix), NULL, 10);
}

void path_beside_segment(const char *segment, const char *ending, char out[PATH_MAX]) {
    /* Replace the ending: DIR/NAME.seg becomes DIR/NAME.ENDING. */
    const char *dot = strrchr(segment, '.');
    const int stem_length = dot != NULL ? (int)(dot - segment) : 0;

    (void)snprintf(out, PATH_MAX, "%.*s.%s", stem_length, segment, ending);
}

unsigned long long read_proc_pid_stat(pid_t pid, enum proc_stat_field wanted) {
    enum { NAME_FIELD = 2 };
    char text[1024];
    if (!read_proc_pid_file(pid, "stat", text, sizeof text)) {
        return 0;
    }

    /* The program's name can have blanks, so count the fields from its closing parenthesis. */
    const char *field = strrchr(text, ')');
    for (int i = NAME_FIELD; i < (int)wanted && field != NULL; i++) {
        field = strchr(field + 1, ' ');
    }
    return field != NULL ? strtoull(field, NULL, 10) : 0;
}
