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

/* The thread's function. It checks for removed rules once more after the request to stop, so
 * that the rules which hold mail are in place during a restart. */
static void *keep_rules_current(void *arg) {
    enum { UPDATE_INTERVAL_MS = 2000 };
    int64_t update_at = clock_ms() + UPDATE_INTERVAL_MS;
    bool is_loaded = true;
    bool must_stop = false;

    while (is_loaded && !must_stop) {
        must_stop = poll(&(struct pollfd){.fd = stop_fd, .events = POLLIN}, 1, SWEEP_MS) > 0;

        is_loaded = firewall_reload_if_removed();
        if (is_loaded && !must_stop && clock_ms() >= update_at) {
            is_loaded = firewall_update();
            update_at = clock_ms() + UPDATE_INTERVAL_MS;
        }
    }

    atomic_store(&has_failed, !is_loaded);
    return arg;
}

bool firewall_upkeep_start(void) {
    enum { STACK_BYTES = 1 << 20 }; /* the default of 8 MB would count against RLIMIT_DATA */
    pthread_attr_t attributes;

    (void)pthread_attr_init(&attributes);
    (void)pthread_attr_setstacksize(&attributes, STACK_BYTES);

    stop_fd = eventfd(0, EFD_CLOEXEC);
    int error;
    if (stop_fd < 0) {
        error = errno;
    } else {
        error = pthread_create(&thread, &attributes, keep_rules_current, NULL);
    }
    (void)pthread_attr_destroy(&attributes);

    if (error != 0) {
        service_log("cannot start a thread for the firewall rules: %s", strerror(error));
        return false;
    }
    return true;
}

bool firewall_upkeep_has_failed(void) {
    return atomic_load(&has_failed);
}

void firewall_upkeep_stop(void) {
    (void)eventfd_write(stop_fd, 1);
    (void)pthread_join(thread, NULL);
    (void)close(stop_fd);
}
