/* SPDX-License-Identifier: MIT */
/* A bridge that kills itself after a chosen write of its state. Each write ends with a sync of the
 * directory. If that has a file "fuse", each sync takes a byte off it, and the last byte kills. */
#include <fcntl.h>
#include <signal.h>
#include <sys/stat.h>
#include <unistd.h>

/* The linker defines these names, by --wrap.
 * NOLINTBEGIN(bugprone-reserved-identifier) */
int __real_fsync(int fd);
int __wrap_fsync(int fd);

int __wrap_fsync(int fd) {
    struct stat status;
    const int fuse = openat(fd, "fuse", O_WRONLY | O_CLOEXEC);
    if (fuse >= 0) {
        if (fstat(fuse, &status) == 0 && ftruncate(fuse, status.st_size - 1) == 0 &&
            status.st_size == 1) {
            (void)raise(SIGKILL);
        }
        close(fuse);
    }
    return __real_fsync(fd);
}
/* NOLINTEND(bugprone-reserved-identifier) */
