/* SPDX-License-Identifier: MIT */
/*
 * The entry point of slotshare-bridge, the daemon that connects this host's segment to those of the
 * other members. This file parses the command line, starts the log and the watchdog, opens the
 * daemon (daemon/daemon.h) and runs its main loop. The way in which that loop ends, an
 * enum daemon_end, becomes the exit status.
 */
#include <errno.h>
#include <signal.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sysexits.h>
#include <syslog.h>
#include <unistd.h>

#include "bridge/daemon/daemon.h"
#include "bridge/daemon/single_host.h"
#include "bridge/daemon/watchdog.h"
#include "bridge/log/ring.h"
#include "shm/util/cmdline.h"
#include "shm/util/sd_notify.h"
#include "shm/util/stdio_guard.h"
#include "shm/util/text.h"

enum { FLUSH_MS = 1000 }; /* how long the exit waits for each remaining line of the log */

/* Exit statuses, beside those of enum daemon_end. */
enum { EXIT_START = 1, EXIT_USAGE = 2 };

/* A result of parse_arguments() that is no exit status. */
enum { KEEP_RUNNING = -1 };

/* The command line, and what lives as long as the process. */
struct program {
    struct daemon_options options;
    const char *level, *sink; /* the values of --log-level and --log; NULL: not given */
    bool foreground, version;

    struct log log;
    struct writer writer;
    struct watchdog watchdog; /* never freed, because it also watches the end of the process */
};

#define AT(field) offsetof(struct program, field)
static const struct option_row option_rows[] = {
    {.letter = 'c',
     .kind = OPTION_TEXT,
     .name = "config",
     .argument = "FILE",
     .offset = AT(options.config),
     .help = "the configuration (default: this host's slotshare.ini)"},
    {.letter = 'n',
     .kind = OPTION_TEXT,
     .name = "name",
     .argument = "NAME",
     .offset = AT(options.name),
     .help = "name of the segment, instead of the configured one"},
    {.letter = 'd',
     .kind = OPTION_TEXT,
     .name = "directory",
     .argument = "DIR",
     .offset = AT(options.directory),
     .help = "directory of segments, instead of the configured one\n"
             "(default: $SLOTSHARE_DIR, else /run/slotshare)"},
    {.kind = OPTION_FLAG,
     .name = "found",
     .offset = AT(options.found),
     .help = "found a new cluster with this file: do not wait until all members\n"
             "have started with the same file. Only on one host: two that are\n"
             "founded with different files can exceed limits. On a single host: it\n"
             "has sent nothing yet, so rate limits need not wait"},
    {.kind = OPTION_FLAG,
     .name = "restore",
     .offset = AT(options.only_restores),
     .help = "on a single host, put the stored pauses, overrides and drain in force,\n"
             "and exit. Run this early in a boot, before any program can send"},
    {.letter = 'l',
     .kind = OPTION_TEXT,
     .name = "log-level",
     .argument = "L",
     .offset = AT(level),
     .help = "error, warning, notice, info or debug; overrides log_level in FILE\n"
             "(default: info)"},
    {.kind = OPTION_TEXT,
     .name = "log",
     .argument = "WHERE",
     .offset = AT(sink),
     .help = "stderr or syslog; overrides FILE"},
    {.kind = OPTION_FLAG,
     .name = "foreground",
     .offset = AT(foreground),
     .help = "accepted; there is no other mode"},
    {.letter = 'V',
     .kind = OPTION_FLAG,
     .name = "version",
     .offset = AT(version),
     .help = "show the version and exit"},
    OPTION_ROW_HELP,
};

static const struct command command = {
    .program = "slotshare-bridge",
    .synopsis = "[--config FILE] [OPTION]...",
    .summary = "connect this host's segment to those of the other members",
    .details =
        "All members together keep to the limits in FILE. Runs in the foreground; logs to "
        "standard\n"
        "error or to syslog.\n"
        "\n"
        "On a single host, it stores the usage of rate limits with a window of more than a minute\n"
        "and what operators have set, and serves the status page. Other limits hold without it.\n"
        "\n"
        "SIGTERM, SIGINT: hand back unused shares and exit.\n"
        "SIGHUP: read FILE and the certificates again, and propose the file to the other members.\n"
        "'slotshare reload' does the same and prints the result.\n"
        "SIGPWR, before SIGTERM: the host shuts down, so the stored usage has no margin for\n"
        "workers that go on sending.\n"
        "SIGUSR1, SIGUSR2: ignored.\n"
        "\n"
        "If FILE has errors, or a reload would refuse it, the bridge starts with the text that\n"
        "was loaded last, and reports that as a problem.\n"
        "\n"
        "If this host's address, its name or port, or the time of its certificate is not "
        "available\n"
        "yet, the bridge logs that and retries. If its main loop hangs for a minute, the bridge "
        "logs\n"
        "that and ends itself by SIGABRT. Run it under a service manager that restarts it "
        "(systemd,\n"
        "runit, s6, Docker, ...).",
    .options = option_rows,
    .exits = "  0  ended by SIGTERM or SIGINT\n"
             "  1  could not start: see the log\n"
             "  2  wrong usage\n"
             "  3  the segment was removed or replaced while the bridge ran\n"
             "  4  the network library is stuck: restart the bridge\n"
             "  5  a committed configuration could not be stored: see the log\n"
             "  78  the configuration has errors, and no good one is stored: correct it",
};

static int report_invalid_option(const char *option, const char *choices, const char *value) {
    (void)fprintf(stderr, "slotshare-bridge: --%s is %s, not '%s'\n", option, choices, value);
    return EXIT_USAGE;
}

/* Map a status of command_parse() to those that the bridge documents. */
static int exit_status_of_parser(int status) {
    if (status == EX_USAGE) {
        return EXIT_USAGE;
    }
    return status == EX_OK ? 0 : EXIT_START;
}

/* Apply --log-level and --log, which take precedence over the configuration.
 * @return KEEP_RUNNING, or the exit status */
static int apply_log_options(struct program *program) {
    struct log *log = &program->log;

    log->fixed_level = program->level != NULL;
    if (log->fixed_level && !log_level_parse(program->level, &log->level)) {
        return report_invalid_option("log-level", "error, warning, notice, info or debug",
                                     program->level);
    }

    log->fixed_sink = program->sink != NULL;
    log->to_syslog = log->fixed_sink && strcmp(program->sink, "syslog") == 0;
    if (log->fixed_sink && !log->to_syslog && strcmp(program->sink, "stderr") != 0) {
        return report_invalid_option("log", "stderr or syslog", program->sink);
    }
    return KEEP_RUNNING;
}

/* Parse the command line, and answer --help and --version.
 * @return KEEP_RUNNING, or the exit status */
static int parse_arguments(int argc, char **argv, struct program *program) {
    const int status = command_parse(&command, argc, argv, program, /* first_operand = */ NULL);
    if (status >= 0) { /* after --help, or an error */
        return exit_status_of_parser(status);
    }
    if (program->version) {
        (void)puts("slotshare-bridge " SLOTSHARE_VERSION);
        return fflush(stdout) == 0 ? 0 : EXIT_START;
    }

    if (program->options.config == NULL) {
        program->options.config = conf_find_usual_file();
    }
    if (program->options.config == NULL) {
        (void)command_print_usage_error(&command, "--config FILE is missing");
        return EXIT_USAGE;
    }
    program->options.config = text_full_path(program->options.config);

    return apply_log_options(program);
}

/* Block the signals that the daemon fetches by itself, and ignore others that would end it.
 * @return 0; -1: errno says why */
static int set_up_signals(void) {
    sigset_t signals = watchdog_termination_signals_with(SIGHUP);
    sigaddset(&signals, SIGPWR); /* checkpoint_write_final() looks for it */

    (void)signal(SIGPIPE, SIG_IGN);
    (void)signal(SIGUSR1, SIG_IGN); /* scripts that rotate logs send these to daemons */
    (void)signal(SIGUSR2, SIG_IGN);
    return sigprocmask(SIG_BLOCK, &signals, NULL);
}

/* Open the daemon, and run it until it ends. @return the exit status */
static int run_bridge(struct program *program) {
    struct conf_errors errors = {0};
    struct daemon *daemon = NULL;

    openlog("slotshare-bridge", LOG_PID, LOG_DAEMON);
    const int open_result = daemon_open(&daemon, &program->options, &program->log, &errors);
    for (size_t i = 0; i < errors.count; i++) {
        (void)fprintf(stderr, "%s%s\n", journal_prefix(STDERR_FILENO, LOG_ERR), errors.line[i]);
    }
    conf_errors_free(&errors);
    if (open_result != 0) {
        return open_result == DAEMON_MISCONFIGURED ? EX_CONFIG : EXIT_START;
    }

    if (program->options.only_restores) {
        daemon_close(daemon);
        return 0;
    }

    const int watchdog_error =
        watchdog_start(&program->watchdog, WATCHDOG_TICKS, WATCHDOG_TICK_MS, program->log.fd);
    if (watchdog_error != 0) {
        (void)fprintf(stderr, "slotshare-bridge: cannot start the watchdog: %s\n",
                      strerror(watchdog_error));
        return EXIT_START;
    }

    notify_systemd("READY=1");
    enum daemon_end end = daemon_run(daemon, &program->watchdog);
    notify_systemd("STOPPING=1");

    daemon_close(daemon);
    log_event(&program->log, LOG_LEVEL_NOTICE, "stopped", NULL);
    return (int)end;
}

int main(int argc, char **argv) {
    struct log_limits limits = {0};
    struct program program = {
        .log = {.fd = STDERR_FILENO, .level = LOG_LEVEL_INFO, .limits = &limits}};

    stdio_guard_open();

    /* An internal command, by which `slotshare leave` turns a member into a single host:
     * slotshare-bridge __single PATH USAGE */
    if (argc == 4 && strcmp(argv[1], "__single") == 0) {
        return daemon_make_single_host(argv[2], argv[3]);
    }

    /* Block signals first, so that an early SIGHUP does not end the process. */
    if (set_up_signals() != 0) {
        (void)fprintf(stderr, "slotshare-bridge: cannot block signals: %s\n", strerror(errno));
        return EXIT_START;
    }

    const int early_status = parse_arguments(argc, argv, &program);
    if (early_status >= 0) { /* not KEEP_RUNNING */
        return early_status;
    }

    program.log.events = event_ring_create(); /* never freed; NULL: no events are kept */
    if (!log_writer_start(&program.writer)) {
        (void)fprintf(stderr, "slotshare-bridge: too little memory, or no thread for the log: %s\n",
                      strerror(errno));
        return EXIT_START;
    }
    program.log.writer = &program.writer;

    const int status = run_bridge(&program);
    log_writer_flush(&program.writer, FLUSH_MS);

    /* Not exit(), because threads of the network library still run. */
    _exit(status);
}
