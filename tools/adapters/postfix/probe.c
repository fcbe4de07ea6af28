/* SPDX-License-Identifier: MIT */
/*
 * Find a Postfix that runs without its adapter (server_probe.h), for the instance in /etc/postfix.
 *
 * Postfix needs the *shim*, a library in its SMTP client, and the *watcher*, which holds the slots.
 * The *starter* starts the watcher. The kernel cuts the name of a process to 15 bytes, so the
 * watcher appears as "slotshare-watch".
 */
#include <errno.h>
#include <stdio.h>

#include "shm/monitor/health/server_probe.h"

#define MAIN_CF "/etc/postfix/main.cf"
#define WATCHERS_DIRECTORY "/var/spool/postfix/slotshare" /* `postfix off` leaves it behind */

static bool has_our_line(void) {
    return probe_count_lines(MAIN_CF, "slotshare_environment*") > 0;
}

static bool main_cf_loads_shim(void) {
    return has_our_line() && probe_count_lines(MAIN_CF, "*$slotshare_environment*") > 0;
}

/* The watcher's directory shows that slotshare was turned on, even if main.cf was replaced
 * since. */
static bool is_on(void) {
    return has_our_line() || (probe_exists(WATCHERS_DIRECTORY) &&
                              !probe_exists(WATCHERS_DIRECTORY "/off") && errno == ENOENT);
}

/* Only the shim runs the starter. If that was killed, root can still see the shim in the queue
 * manager. A watcher proves nothing: master.cf can run one without the shim, and one can outlast
 * Postfix. */
static bool running_postfix_has_shim(void) {
    char maps[32];

    if (!host_lacks_process("slotshare-start", ANY_ARGUMENT)) {
        return true;
    }
    (void)snprintf(maps, sizeof maps, "/proc/%d/maps", (int)host_find_process("*qmgr"));
    return probe_count_lines(maps, "*/libslotshare-postfix.so*") > 0;
}

/* The drop-in restores the lines of main.cf at each start. */
static bool stopped_postfix_will_have_shim(void) {
    return main_cf_loads_shim() ||
           (host_has_systemd() &&
            probe_exists("/etc/systemd/system/postfix.service.d/slotshare.conf"));
}

static bool look(struct server_state *out) {
    if (!probe_exists("/usr/sbin/postfix")) {
        return false;
    }

    *out = (struct server_state){.program = "postfix",
                                 .is_on = is_on(),
                                 .is_local_only =
                                     probe_count_lines(MAIN_CF, "default_transport*=*error*") > 0};
    out->relay = probe_read_relay(MAIN_CF, "relayhost");
    if (!out->is_on) {
        return true;
    }

    const bool runs = !host_lacks_process("master", ANY_ARGUMENT);
    out->obeys = runs ? running_postfix_has_shim() : stopped_postfix_will_have_shim();
    if (runs && !out->obeys) {
        out->may_be_starting = main_cf_loads_shim(); /* only the daemons load the shim */
        out->fault = (struct server_fault){
            .what = "Postfix runs without slotshare",
            .cost = "mail leaves without limits, or not at all",
            .about = "/etc/postfix",
            .level = PROBLEM_CRITICAL,
            /* A watcher without the starter may be about to replace it. */
            .awaits_warning =
                host_lacks_process("slotshare-watch", ANY_ARGUMENT) ? NULL : "presence"};
    }
    return true;
}

/* An SMTP client stays for max_idle after its last delivery. */
static bool seems_forgotten(bool is_member) {
    (void)is_member;
    return !probe_exists(WATCHERS_DIRECTORY) && !host_lacks_process("smtp", "unix");
}

const struct server_probe postfix_probe = {.name = "Postfix",
                                           .command = "postfix",
                                           .daemon = "master",
                                           .start_arguments = "start",
                                           .users = {"postfix"},
                                           .look = look,
                                           .seems_forgotten = seems_forgotten};
