/* SPDX-License-Identifier: MIT */
/*
 * Read from /proc what Exim's configuration cannot tell about its processes: their options, and
 * whether a delivery has begun before this service. An earlier service may then have refused it
 * hosts, of which this one knows nothing.
 */
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "shm/monitor/health/host.h"
#include "shm/util/text.h"
#include "tools/adapters/exim/service/delivery.h"

bool process_may_only_route(pid_t pid) {
    return host_process_matches(pid, "*", "-qq*") || host_process_matches(pid, "*", "-odqs");
}

bool process_is_beside_daemon(pid_t pid) {
    enum { KEPT_MS = 1000 }; /* a search reads all of /proc */
    static int64_t known_until;
    static struct control_groups known;
    static bool exists;

    const struct control_groups groups = host_control_groups_of(pid);
    if (service_clock() >= known_until || strcmp(groups.text, known.text) != 0) {
        known_until = service_clock() + KEPT_MS;
        known = groups;
        /* A daemon listens, or starts queue runs at an interval, as with -q1m. */
        exists = !host_lacks_process_in(groups.text, "exim*", "-bd*") ||
                 !host_lacks_process_in(groups.text, "exim*", "-q*[0-9][smhdw]");
    }
    return exists;
}

/* @return when a process has started, in ticks since the boot; 0: unknown */
static unsigned long long process_start_time(pid_t pid) {
    enum { FIELDS_AFTER_NAME = 20 }; /* in proc(5), comm is field 2, and starttime 22 */
    char text[1024];
    if (!read_proc_pid_file(pid, "stat", text, sizeof text)) {
        return 0;
    }

    /* The program's name can have blanks, so count the fields from its closing parenthesis. */
    const char *field = strrchr(text, ')');
    for (int i = 0; i < FIELDS_AFTER_NAME; i++) {
        if (field == NULL) {
            return 0;
        }
        field = strchr(field + 1, ' ');
    }
    return field != NULL ? strtoull(field, NULL, 10) : 0;
}

bool process_may_predate_service(const struct service *service, const struct part *part) {
    enum { LONG_DELIVERY_MS = 10 * 60 * 1000 };
    static unsigned long long service_started;
    const unsigned long long started = process_start_time(part->parent);
    if (started == 0) {
        return part->recipients == 0 && service_clock() - service->started_at < LONG_DELIVERY_MS;
    }

    if (service_started == 0) {
        service_started = process_start_time(getpid());
    }
    return started < service_started;
}
