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

bool process_may_predate_service(const struct service *service, const struct part *part) {
    enum { LONG_DELIVERY_MS = 10 * 60 * 1000 };
    static unsigned long long service_started;
    const unsigned long long started = read_proc_pid_stat(part->parent, PROC_STAT_START_TIME);
    if (started == 0) {
        return part->recipients == 0 && service_clock() - service->started_at < LONG_DELIVERY_MS;
    }

    if (service_started == 0) {
        service_started = read_proc_pid_stat(getpid(), PROC_STAT_START_TIME);
    }
    return started < service_started;
}
