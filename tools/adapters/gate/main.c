/* SPDX-License-Identifier: MIT */
/* slotshare-gate (gate.h): its command line, its start and stop, and the main loop.
 *
 * The process can end in four ways after it has started:
 *
 * - Switched off: after SIGTERM or SIGINT, it removes its firewall rules and files, and mail
 *   passes.
 * - To restart: after SIGHUP, or if another version needs a new segment, it executes itself again,
 *   or exits with EX_TEMPFAIL so that it is started again.
 * - Failed: if it cannot keep its firewall rules loaded, it exits with EX_OSERR.
 * - Killed: it cleans nothing up.
 *
 * Only switching off removes all rules. With --if-ended wait, those that stay hold new connections
 * until the next gate runs. The status file shows the next gate how the previous one has ended. */
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/signalfd.h>
#include <sysexits.h>
#include <unistd.h>

#include "base/macros.h"
#include "conf/base/array.h"
#include "shm/monitor/gate_state.h"
#include "shm/system/clock.h"
#include "shm/util/cmdline.h"
#include "shm/util/sd_notify.h"
#include "shm/util/stdio_guard.h"
#include "shm/util/text.h"
#include "tools/adapters/gate/flows/flow.h"
#include "tools/adapters/gate/keeper.h"

const char service_program[] = "slotshare-gate";
enum {
    HOUR_MS = 3600000,
    SYN_WAIT_MAX_MS = 120000 /* Linux gives up connect() after 127 s */
};

/* The packages set this variable to 1 when they upgrade a gate that is enabled, and so a relay. */
static const char keep_relay_variable[] = "SLOTSHARE_GATE_RELAY";

struct settings settings = {
    .wait_ms = 25000, .listen = 7925, .if_ended = "wait", .mode = &direct_mode};

/* Each row: letter, kind, name, argument, field, lowest and highest value, and help. */
#define AT(field) offsetof(struct settings, field)
static const struct option_row option_rows[] = {
    {0, OPTION_TEXT, "if-ended", "wait|pass", AT(if_ended), 0, 0,
     "what mail does after the gate was killed (default: wait)"},
    {'w', OPTION_SECONDS, "wait", "SECONDS", AT(wait_ms), 0, HOUR_MS,
     "longest wait for a slot; then the program gets a 421 (default: 25);\n"
     "more than 120 implies --relay"},
    {0, OPTION_SECONDS, "idle", "SECONDS", AT(idle_ms), SWEEP_MS, HOUR_MS,
     "end a connection that is idle for so long as soon as others wait for its\n"
     "slot; with TLS, after five times as long (default: 1, but without\n"
     "--relay only when a waiting program is about to be refused)"},
    {0, OPTION_FLAG, "relay", NULL, AT(relay), 0, 0,
     "accept each connection and open another, instead of holding its SYN"},
    {0, OPTION_TEXT, "ports", "LIST", AT(ports), 0, 0, "ports besides 25, 465, 587 and 2525"},
    {0, OPTION_TEXT, "bindings", "LIST", AT(bindings), 0, 0,
     "ADDRESS=NAME: the binding of connections from this address\n"
     "(default: the address)"},
    {0, OPTION_TEXT, "except-from", "LIST", AT(except_from), 0, 0,
     "users, addresses and networks whose connections need no slot of the gate"},
    {0, OPTION_TEXT, "except-to", "LIST", AT(except_to), 0, 0,
     "addresses and networks to which connections need no slot of the gate"},
    {0, OPTION_NUMBER, "listen", "PORT", AT(listen), 1024, UINT16_MAX,
     "the relay's port; this number and the one before are the gate's queues\n"
     "and log groups in netfilter (default: 7925)"},
    OPTION_ROW_NAME(AT(place.name)),
    OPTION_ROW_DIRECTORY(AT(place.directory)),
    {'c', OPTION_TEXT, "config", "FILE", AT(place.config), 0, 0,
     "configuration to create the segment from if there is none; only for a\n"
     "single host (default: the installed slotshare.ini)"},
    {0, OPTION_FLAG, "off", NULL, AT(off), 0, 0,
     "end a gate that runs, remove the rules of one that was killed, and exit"},
    {'V', OPTION_FLAG, "version", NULL, AT(version), 0, 0, "print the version and exit"},
    OPTION_ROW_HELP,
};
#undef AT

static const struct command command = {
    .program = service_program,
    .synopsis = "[OPTION]...",
    .summary = "let each outgoing SMTP connection of this host wait for a slot",
    .details =
        "Firewall rules hold each connection of a program or container until it has a slot.\n"
        "Those of programs that ask slotshare themselves pass. SIGTERM and SIGINT switch it\n"
        "off. SIGHUP restarts it; meanwhile, mail does what --if-ended says. Commas separate\n"
        "the words of a LIST. docs/mta/gate.md describes the gate.",
    .options = option_rows,
    .exits = "  0      switched off\n"
             "  64     wrong usage\n"
             "  71     an error of the operating system\n"
             "  75     start it again: after SIGHUP, or another version needs a new segment",
};

/* ---- the loop ---- */

static int signal_fd;
static bool must_leave_loop; /* SIGHUP, SIGTERM or SIGINT has come */
static bool must_switch_off; /* one of them was not SIGHUP, so the gate does not restart */

static void read_signal(struct watcher *self, uint32_t events) {
    struct signalfd_siginfo info;
    (void)self;
    (void)events;

    if (read(signal_fd, &info, sizeof info) != sizeof info) {
        return;
    }

    if (!must_switch_off && info.ssi_signo != SIGHUP) {
        must_switch_off = true;
    }
    must_leave_loop = true;
}

/* @return the exit status, unless the gate is switched off */
static int run_event_loop(void) {
    if (!firewall_upkeep_start()) {
        return EX_OSERR;
    }

    gate_after_event = invariants_check_flows;
    do {
        gate_handle_events(SWEEP_MS);
        flows_sweep();
        invariants_check_flows();
        status_expire_old_notes();
    } while (gate_segment_maintain() && !must_leave_loop && !firewall_upkeep_has_failed());

    firewall_upkeep_stop();
    return firewall_upkeep_has_failed() ? EX_OSERR : EX_TEMPFAIL;
}

/* ---- switching on and off ---- */

static void publish_extra_ports(bool are_limited) {
    for (uint32_t i = 0; i < settings.further.count; i++) {
        publish_limited_port(settings.segment, settings.further.port[i], are_limited);
    }
}

/* Child processes keep this mask, so they outlive a signal to the whole service. */
static sigset_t block_signals(void) {
    sigset_t signals;
    (void)sigemptyset(&signals);
    (void)sigaddset(&signals, SIGTERM);
    (void)sigaddset(&signals, SIGINT);
    (void)sigaddset(&signals, SIGHUP);
    (void)pthread_sigmask(SIG_BLOCK, &signals, NULL);
    return signals;
}

/* @return false, after a message */
static bool start_gate(enum gate_mode chosen) {
    static struct watcher watcher = {read_signal};
    const sigset_t signals = block_signals();

    (void)signal(SIGPIPE, SIG_IGN);
    (void)signal(SIGCHLD, SIG_IGN); /* no zombies, also after a restart */

    keeper_receive_previous_slots();
    local_socket_probe_kernel();
    signal_fd = signalfd(-1, &signals, SFD_CLOEXEC);
    if (!slot_owner_start() || !gate_watch_fd(signal_fd, EPOLLIN, &watcher)) {
        service_log("cannot start: %s", strerror(errno));
        return false;
    }

    /* The mode must be ready before the firewall leads connections to it. */
    if (!reverse_names_start() || !settings.mode->start() || !firewall_update()) {
        return false;
    }
    if (!status_publish(chosen) || !gate_segment_maintain()) {
        return false;
    }
    return settings.mode->check_path == NULL || settings.mode->check_path();
}

static int remove_rules_and_files(void) {
    static const char *const endings[] = {"gate", "keep", "flows"};
    char path[PATH_MAX];

    if (!firewall_remove()) {
        return EX_OSERR;
    }

    keeper_stop_previous();
    for (size_t i = 0; i < ARRAY_SIZE(endings); i++) {
        gate_file_path(endings[i], path);
        (void)unlink(path);
    }
    publish_extra_ports(/* are_limited = */ false);

    const char *saved = gate_find_saved_firewall_file();
    if (saved != NULL) {
        service_log("%s has a copy of the gate's rules, which can fail to load, or stop all "
                    "outgoing mail if it is from 0.2.0; delete the tables slotshare_* from it",
                    saved);
    }
    return EX_OK;
}

/* After a failed restart, the rules of the previous gate still hold mail. systemd runs no command
 * to stop a service that has no process, so stay, and let `systemctl stop` remove the rules.
 * @return the exit status */
static int await_stop(int status) {
    const struct timespec retry = {.tv_sec = 10};

    if (getenv("NOTIFY_SOCKET") == NULL || getenv("INVOCATION_ID") == NULL) {
        return status;
    }
    const sigset_t signals = block_signals();
    if (status == EX_USAGE) { /* another start would fail in the same way */
        service_log("mail waits; correct the options and restart the gate, or stop it");
        notify_systemd_blocking("READY=1\nSTATUS=Wrong options, so mail waits: see the log",
                                /* fd = */ -1);
    }

    int signal_number;
    do {
        signal_number = sigtimedwait(&signals, NULL, status == EX_USAGE ? NULL : &retry);
    } while (signal_number < 0 && errno == EINTR);

    if (signal_number == SIGTERM || signal_number == SIGINT) {
        return remove_rules_and_files();
    }
    return signal_number == SIGHUP ? EX_TEMPFAIL : status;
}

/* Carry out --off. @return the exit status */
static int stop_gate_and_remove_rules(void) {
    pid_t pid = 0;

    if (gate_state_read(settings.segment, &pid) == GATE_RUNS &&
        (pid == 0 || kill(pid, SIGTERM) != 0)) {
        service_log(
            "cannot end the gate that runs: %s; run this as root, where that one was started",
            pid == 0 ? "it is in another container" : strerror(errno));
        return EX_OSERR;
    }

    while (gate_state_read(settings.segment, NULL) == GATE_RUNS) {
        (void)poll(NULL, 0, SWEEP_MS);
    }
    return remove_rules_and_files();
}

/* ---- the settings ---- */

/* Add a word of --ports to the `struct ports` in `arg`. Return false if it is invalid. */
static bool add_port(void *arg, const char *word) {
    char *end;
    const unsigned long port = strtoul(word, &end, 10);
    return *end == '\0' && port != (unsigned long)settings.listen && smtp_ports_add(arg, port);
}

/* Add a word of --bindings, ADDRESS=NAME, to the array that `arg` points to. Return false if it
 * is invalid. */
static bool add_binding(void *arg, const char *word) {
    struct in6_addr bytes;
    int length = 0;

    _Static_assert(INET6_ADDRSTRLEN > 45 && SLOTSHARE_BINDING_MAX >= 128, "the widths in sscanf()");
    struct binding *entry =
        array_add(arg, &settings.binding_count, &settings.binding_capacity, sizeof *entry);
    if (entry == NULL ||
        sscanf(word, "%45[^=]=%128[!-~]%n", entry->address, entry->name, &length) != 2) {
        return false;
    }

    /* Store the address as inet_ntop() writes it, so that it can be compared as text. */
    const int family = ip_family(entry->address);
    return word[length] == '\0' && inet_pton(family, entry->address, &bytes) == 1 &&
           inet_ntop(family, &bytes, entry->address, sizeof entry->address) != NULL;
}

enum { KEEP_RUNNING = -1 }; /* in place of an exit status, as from command_parse() */

/* Fill in `settings`. Return KEEP_RUNNING, or the status with which to exit. `settings.segment` is
 * set even after an error, because main() must then look for the previous gate. */
static int gate_settings_read(int argc, char **argv) {
    enum { DEFAULT_IDLE_MS = 1000 };

    const int parsed = command_parse(&command, argc, argv, &settings, NULL);
    bridge_socket_path(settings.segment, settings.place.name, settings.place.directory);
    if (parsed >= 0) {
        return parsed;
    }
    if (settings.version) {
        printf("%s %s\n", service_program, slotshare_version());
        return command_flush_stdout(service_program, EX_OK);
    }

    settings.place.config = text_full_path(settings.place.config);
    settings.holds = strcmp(settings.if_ended, "wait") == 0;
    settings.ends_idle_early = settings.idle_ms != 0;
    if (!settings.ends_idle_early) {
        settings.idle_ms = DEFAULT_IDLE_MS;
    }

    if (!settings.holds && strcmp(settings.if_ended, "pass") != 0) {
        return command_print_usage_error(&command, "--if-ended takes wait or pass");
    }
    if (!gate_parse_option_list("ports", settings.ports, "one of at most 64 ports for mail",
                                add_port, &settings.further) ||
        !gate_parse_option_list("bindings", settings.bindings, "a pair such as 192.0.2.1=bulk",
                                add_binding, &settings.binding)) {
        return EX_USAGE;
    }
    if (settings.segment[0] == '\0') {
        return command_print_usage_error(&command, "the path of the segment is too long");
    }
    if (!settings.off && !firewall_check_settings()) {
        return EX_USAGE;
    }
    return KEEP_RUNNING;
}

/* Refuse a connection before connect() gives up, which is after 2^(retries + 1) - 1 seconds. */
static void cap_wait_below_connect_timeout(void) {
    enum { RETRIES_DEFAULT = 6 };
    char text[16] = "";

    const int fd = open("/proc/sys/net/ipv4/tcp_syn_retries", O_RDONLY | O_CLOEXEC);
    const long retries = read(fd, text, sizeof text - 1) > 0 ? strtol(text, NULL, 10) : 0;
    (void)close(fd);
    if (retries <= 0 || retries >= RETRIES_DEFAULT) {
        return;
    }

    const int64_t longest_wait_ms = ((INT64_C(2) << retries) - 2) * 1000;
    if (settings.wait_ms > longest_wait_ms) {
        settings.slot_wait_ms = longest_wait_ms;
        service_log("programs wait for at most %d s, because net.ipv4.tcp_syn_retries is %ld; "
                    "raise that, or use --relay",
                    (int)(settings.slot_wait_ms / 1000), retries);
    }
}

/* A unit or a container that was written for 0.2.0 does not grant CAP_NET_RAW. */
static bool can_forge_packets(void) {
    const int raw = socket(AF_INET, SOCK_RAW | SOCK_CLOEXEC, IPPROTO_RAW);
    if (raw < 0) {
        service_log("cannot open a raw socket: %s; so the gate is a relay. Grant it CAP_NET_RAW to "
                    "leave connections alone, or confirm the relay with --relay",
                    strerror(errno));
        return false;
    }
    (void)close(raw);
    return true;
}

/* Until here, `relay` and `ends_idle_early` say what the options ask for. From here on, they say
 * what the gate does. */
static void complete_settings_for_mode(enum gate_mode chosen) {
    settings.relay = chosen != GATE_DIRECT;
    settings.mode = settings.relay ? &relay_mode : &direct_mode;
    settings.slot_wait_ms = settings.wait_ms;
    if (settings.relay) {
        settings.ends_idle_early = true;
    } else {
        cap_wait_below_connect_timeout();
    }
}

/* Choose the mode, and complete `settings` for it. The gate is direct unless the options need a
 * relay, it was a relay before an upgrade, or it may not open a raw socket. */
static enum gate_mode gate_settings_choose_mode(const struct gate_report *previous) {
    const char *variable = getenv(keep_relay_variable);
    const bool was_kept_relay =
        previous->state != GATE_OFF &&
        (previous->mode == GATE_MODE_UNKNOWN || previous->mode == GATE_RELAY_KEPT);
    const bool keeps_relay = variable != NULL ? strcmp(variable, "1") == 0 : was_kept_relay;

    enum gate_mode chosen = GATE_RELAY;
    if (!settings.relay && settings.wait_ms <= SYN_WAIT_MAX_MS) {
        if (keeps_relay) {
            chosen = GATE_RELAY_KEPT;
        } else if (can_forge_packets()) {
            chosen = GATE_DIRECT;
        }
    }

    complete_settings_for_mode(chosen);
    return chosen;
}

/* ---- main ---- */

/* Undo a start that has failed. `was_holding`: the previous gate's rules make mail wait.
 * @return the exit status */
static int clean_up_failed_start(const struct gate_report *previous, bool was_holding) {
    status_withdraw();
    if (previous->state == GATE_OFF && firewall_is_loaded()) {
        supervisor_close(&gate_segment);
        (void)remove_rules_and_files();
    }

    if (was_holding) {
        return await_stop(EX_OSERR);
    }
    return EX_OSERR;
}

static bool connections_outlive_gate(void) {
    return settings.mode->take_over != NULL;
}

/* After the event loop, switch the gate off, or leave the rest to the next gate.
 * @return the exit status */
static int switch_off_or_restart(int status, char **argv) {
    settings.mode->stop(must_switch_off);
    if (must_switch_off || !connections_outlive_gate()) {
        supervisor_close(&gate_segment);
    } else {
        gate_segment_hand_over();
    }

    if (must_switch_off) {
        status = remove_rules_and_files();
        service_log("off");
    } else if (status == EX_TEMPFAIL && geteuid() == 0 && getenv("NOTIFY_SOCKET") == NULL) {
        firewall_keep_only_hold_table();
        (void)execvp(argv[0], argv); /* only root gets all its rights back this way */
    }
    return status;
}

int main(int argc, char **argv) {
    struct gate_report previous;

    stdio_guard_open();
    const int status = gate_settings_read(argc, argv);

    /* Even with wrong options, the rules of the previous gate may hold mail: see await_stop(). */
    gate_report_read(settings.segment, &previous);
    const bool was_holding = previous.state == GATE_ENDED_WAITS && !settings.off;
    if (status >= 0) { /* an exit status, and not KEEP_RUNNING */
        if (status == EX_USAGE && was_holding) {
            return await_stop(status);
        }
        return status;
    }

    if (settings.off) {
        return stop_gate_and_remove_rules();
    }
    if (previous.state == GATE_RUNS) {
        service_log("another gate runs, as process %d; end it with: slotshare-gate --off",
                    (int)previous.pid);
        return EX_OSERR;
    }

    if (!start_gate(gate_settings_choose_mode(&previous))) {
        return clean_up_failed_start(&previous, was_holding);
    }
    publish_extra_ports(/* are_limited = */ true);
    notify_systemd_blocking("READY=1", /* fd = */ -1);
    service_log("on; %sif this process is killed, mail %s", settings.relay ? "it is a relay; " : "",
                settings.holds ? "waits" : "passes");

    const int loop_status = run_event_loop();
    return switch_off_or_restart(loop_status, argv);
}
