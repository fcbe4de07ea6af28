/* SPDX-License-Identifier: MIT */
/*
 * Open, lock and write the report of a *holder*, a service that holds slots for a mail server.
 *
 * The file lies in the segment's directory, to which other users can write. One of them could
 * put a symbolic link, a hard link or a FIFO at its path. So the path is opened without
 * following links and without blocking, and whatever is not this user's own regular file is
 * removed and created again.
 */
#include "shm/util/report_file.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

/* Close a descriptor, but keep errno. @return -1 */
static int close_after_error(int fd) {
    const int error = errno;
    (void)close(fd);
    errno = error;
    return -1;
}

/* Return whether this is a regular file of this user, with this mode and no other link. */
static bool is_own_file(const struct stat *file, mode_t mode) {
    return file->st_uid == geteuid() && file->st_nlink == 1 && file->st_mode == (S_IFREG | mode);
}

int report_open_owned_file(const char *path, mode_t mode) {
    enum { FLAGS = O_RDWR | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC };
    struct stat file;

    int fd = open(path, FLAGS);
    if (fd < 0 || fstat(fd, &file) != 0 || !is_own_file(&file, mode)) {
        (void)close(fd);
        (void)unlink(path);
        fd = open(path, FLAGS | O_CREAT | O_EXCL, mode);
    }

    /* The umask may have removed bits from the mode of a new file. */
    if (fd >= 0 && fchmod(fd, mode) != 0) {
        return close_after_error(fd);
    }
    return fd;
}

int report_open(const char *path, enum report_lock kind) {
    const int command = kind == REPORT_LOCK_OF_FILE ? F_OFD_SETLK : F_SETLK;
    const struct flock lock = {.l_type = F_WRLCK}; /* of the whole file */

    const int fd = report_open_owned_file(path, S_IRUSR | S_IWUSR | S_IRGRP | S_IROTH);
    if (fd >= 0 && fcntl(fd, command, &lock) != 0) {
        return close_after_error(fd);
    }
    return fd;
}

bool report_write(int fd, const char *text, size_t size) {
    return pwrite(fd, text, size, 0) == (ssize_t)size && ftruncate(fd, (off_t)size) == 0;
}
