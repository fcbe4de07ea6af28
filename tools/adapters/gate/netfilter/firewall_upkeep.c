/* SPDX-License-Identifier: MIT */
/* Keep the firewall rules current, in a thread. That can block for seconds: reading interfaces
 * needs a lock of the kernel which each starting or ending container holds, users can come from
 * LDAP, and nft waits for other changes of the firewall. Mail must not wait meanwhile. */
#include <errno.h>
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "shm/system/clock.h"
#include "tools/adapters/gate/gate.h"

static pthread_t thread;
static int stop_fd = -1;
static atomic_bool has_failed;

/* The last turn comes after the request to stop, so a restart finds the rules that hold mail. */
static void *keep_rules_current(void *arg) {
    enum { RULES_MS = 2000 };
    int64_t rules_at = clock_ms() + RULES_MS;
    bool good = true;
    for (bool stops = false; good && !stops;) {
        stops = poll(&(struct pollfd){.fd = stop_fd, .events = POLLIN}, 1, SWEEP_MS) > 0;
        good = firewall_reload_if_removed();
        if (good && !stops && clock_ms() >= rules_at) {
            good = firewall_update();
            rules_at = clock_ms() + RULES_MS;
        }
    }
    atomic_store(&has_failed, !good);
    return arg;
}

bool firewall_upkeep_start(void) {
    enum { STACK_BYTES = 1 << 20 }; /* the default of 8 MB would count against RLIMIT_DATA */
    pthread_attr_t attributes;
    (void)pthread_attr_init(&attributes);
    (void)pthread_attr_setstacksize(&attributes, STACK_BYTES);
    stop_fd = eventfd(0, EFD_CLOEXEC);
    const int why =
        stop_fd < 0 ? errno : pthread_create(&thread, &attributes, keep_rules_current, NULL);
    (void)pthread_attr_destroy(&attributes);
    if (why != 0) {
        service_log("cannot start a thread for the firewall rules: %s", strerror(why));
    }
    return why == 0;
}

bool firewall_upkeep_has_failed(void) {
    return atomic_load(&has_failed);
}

void firewall_upkeep_stop(void) {
    (void)eventfd_write(stop_fd, 1);
    (void)pthread_join(thread, NULL);
    (void)close(stop_fd);
}
