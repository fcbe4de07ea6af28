/* SPDX-License-Identifier: MIT */
/* Read the report of `slotshare notify`: see notifier_report.h. */
#include "shm/monitor/notifier_report.h"

#include <fcntl.h>
#include <unistd.h>

#include "include/private/pauses.h"
#include "shm/util/text.h"

void notifier_report_read(slotshare *handle, const char *segment, struct notifier_report *out) {
    char path[PATH_MAX];
    struct flock lock = {.l_type = F_RDLCK};

    *out = (struct notifier_report){.is_needed = slotshare_private_needs_notifier(handle)};
    if (!out->is_needed) {
        return;
    }

    path_beside_segment(segment, NOTIFIER_REPORT_ENDING, path);
    const int fd = open(path, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0) {
        return;
    }

    out->runs = fcntl(fd, F_GETLK, &lock) == 0 && lock.l_type != F_UNLCK;
    if (out->runs && read(fd, out->error, sizeof out->error - 1) < 0) {
        out->error[0] = '\0';
    }
    (void)close(fd);
}
