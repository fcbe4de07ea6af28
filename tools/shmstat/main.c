/* SPDX-License-Identifier: MIT */
/*
 * The entry point of shmstat, which shows the counters, slots and processes of a segment. It
 * never writes to the segment. A *reading* copies the segment into a snapshot, and a *view* is
 * one table of that snapshot. There are three modes:
 *
 *   - on a terminal, a live display like top(1) (screen.c)
 *   - plain tables or JSON, once or repeatedly
 *   - metrics for Prometheus, once
 *
 * The subcommands `shmstat check` and `shmstat verify` are in check.c and verify.c.
 */
#include <locale.h>
#include <poll.h>
#include <stddef.h>
#include <string.h>
#include <sysexits.h>
#include <unistd.h>

#include "shm/monitor/format/json.h"
#include "shm/monitor/format/prometheus.h"
#include "shm/monitor/format/tables.h"
#include "shm/monitor/format/view.h"
#include "shm/util/stdio_guard.h"
#include "tools/shmstat/shmstat.h"

static const char program[] = "shmstat";

enum { EXIT_NOT_FOUND = 1 }; /* there is no such counter or host */
enum { INTERVAL_MIN_MS = 50, INTERVAL_MAX_MS = 86400000 };
enum { READINGS_UNLIMITED = 0 }; /* as settings.count is without --count */

#define AT(field) offsetof(struct settings, field)
static const struct option_row option_rows[] = {
    OPTION_ROW_NAME(AT(name)),
    OPTION_ROW_DIRECTORY(AT(directory)),
    {'1', OPTION_FLAG, "once", NULL, AT(once), 0, 0, "print once and exit, also on a terminal"},
    {'j', OPTION_FLAG, "json", NULL, AT(json), 0, 0, "print JSON"},
    {0, OPTION_FLAG, "openmetrics", NULL, AT(openmetrics), 0, 0,
     "print metrics for Prometheus, once; only of the 1000 counters\n"
     "that are most in use"},
    {0, OPTION_FLAG, "prometheus", NULL, AT(prometheus), 0, 0,
     "the same in the classic format, which promtool and the textfile\n"
     "collector of node_exporter read"},
    {0, OPTION_FLAG, "senders", NULL, AT(senders), 0, 0,
     "let metrics name senders, although those are logins"},
    {'i', OPTION_SECONDS, "interval", "SECONDS", AT(interval_ms), INTERVAL_MIN_MS, INTERVAL_MAX_MS,
     "time between readings (default: 1); without a terminal, and\n"
     "without --count, read until interrupted"},
    {'c', OPTION_NUMBER, "count", "N", AT(count), 1, INT32_MAX,
     "exit after N readings (default: 1 without a terminal)"},
    {'a', OPTION_FLAG, "idle", NULL, AT(idle), 0, 0,
     "also show idle counters: those without slots, without waiting\n"
     "threads, and without requests since the last reading"},
    {0, OPTION_TEXT, "counter", "NAME", AT(counter), 0, 0,
     "show one counter, and the processes and hosts that hold its slots"},
    {0, OPTION_TEXT, "from", "HOST", AT(from), 0, 0,
     "show what another host of the cluster held a moment ago; values\n"
     "that only that host knows are '-'"},
    {'e', OPTION_FLAG, "events", NULL, AT(events), 0, 0,
     "print recent events from the log of this host's bridge; with --idle,\n"
     "also those of the level debug"},
    {0, OPTION_FLAG, "ascii", NULL, AT(ascii), 0, 0,
     "draw the live display with ASCII characters (default when the\n"
     "locale has no UTF-8)"},
    {'V', OPTION_FLAG, "version", NULL, AT(version), 0, 0, "print the version and exit"},
    OPTION_ROW_HELP,
};
#undef AT

static void print_extended_help(void) {
    screen_help(stdout);
    snapshot_json_help(stdout);
    fputs("\nMetrics:\n", stdout);
    metrics_print_descriptions(stdout);
    fputs("\nEnvironment:\n"
          "  SLOTSHARE_DIR  where segments are, unless --directory is given\n"
          "  NO_COLOR       when set and not empty: no colours\n",
          stdout);
}

static unsigned view_bit(enum view_name view) {
    return 1U << view;
}

/* Return the set of views to print, as cluster_fetch_from_bridge() takes it. */
static unsigned selected_views(const struct settings *settings) {
    if (settings->json) {
        return (1U << VIEWS) - 1; /* all of them */
    }
    if (settings->events) {
        return view_bit(VIEW_EVENTS);
    }

    unsigned views = view_bit(VIEW_COUNTERS);
    if (settings->from != NULL) {
        return views;
    }

    if (settings->counter != NULL) {
        views |= view_bit(VIEW_SLOTS) | view_bit(VIEW_NODES);
    } else {
        views |= view_bit(VIEW_OWNERS) | view_bit(VIEW_MEMBERS);
    }
    return views;
}

/* Print a reading as JSON or as tables.
 * @param bridge_error  why the bridge has not answered; "": it has
 * @return false: there is no memory, or the output cannot be written */
static bool print_snapshot(struct snapshot *snapshot, const struct settings *settings,
                           const char *bridge_error) {
    if (settings->json) {
        return snapshot_print_json(stdout, snapshot);
    }
    return tables_show(stdout, snapshot, selected_views(settings), bridge_error);
}

/* Add what only the bridge knows to a reading, and print it. @return the exit status */
static int complete_and_print_snapshot(struct snapshot *snapshot, const struct settings *settings) {
    char bridge_error[1024] = "";
    const enum bridge_result result =
        cluster_fetch_from_bridge(settings, selected_views(settings), settings->counter, snapshot,
                                  bridge_error, sizeof bridge_error);

    /* The segment is shown anyway, unless only data of the bridge was requested. */
    if (result != BRIDGE_ANSWERED && (settings->from != NULL || settings->events)) {
        fprintf(stderr, "shmstat: %s\n", bridge_error);
        return result == BRIDGE_REFUSED ? EXIT_NOT_FOUND : EX_UNAVAILABLE;
    }
    if (settings->counter != NULL && snapshot->counters == 0) {
        fprintf(stderr,
                "shmstat: no counter '%s' in segment '%s'; a counter comes with the first "
                "connection that it counts, 'shmstat --once --idle' lists all\n",
                settings->counter, snapshot->segment.stat.name);
        return EXIT_NOT_FOUND;
    }

    if (!print_snapshot(snapshot, settings, bridge_error)) {
        fprintf(stderr, "shmstat: out of memory, or standard output cannot be written\n");
        return EX_OSERR;
    }
    return command_flush_stdout(program, EX_OK);
}

/* Return how many readings to print, or READINGS_UNLIMITED. */
static int64_t number_of_readings(const struct settings *settings) {
    const bool wants_repetition = settings->count != 0 || settings->interval_ms != 0;
    if (settings->once || settings->events || !wants_repetition) {
        return 1;
    }
    return settings->count;
}

static void sleep_for_interval(const struct settings *settings) {
    const int interval_ms = settings->interval_ms != 0 ? (int)settings->interval_ms : INTERVAL_MS;
    (void)poll(NULL, 0, interval_ms);
}

/* Print the requested number of readings. If the segment disappears, report that once, and keep
 * trying.
 * @return the exit status of the last reading that was printed or reported */
static int print_repeatedly(struct segment_reader *source, const struct settings *settings) {
    struct snapshot_choice choice = {.idle = settings->idle || settings->from != NULL,
                                     .counter = settings->counter};
    struct snapshot snapshot = {0};
    const int64_t count = number_of_readings(settings);
    int status = EX_OK;
    bool is_missing = false;

    for (int64_t i = 0; count == READINGS_UNLIMITED || i < count; i++) {
        if (i > 0) {
            sleep_for_interval(settings);
        }

        const int result = snapshot_read(source, &choice, &snapshot);
        if (result != SLOTSHARE_OK) {
            if (!is_missing) {
                status = command_print_library_error(program, result, source->error);
            }
            is_missing = true;
            continue;
        }
        if (is_missing || source->replaced) {
            fprintf(stderr, "shmstat: the segment was replaced; reading the new one\n");
        }
        is_missing = false;

        if (i > 0 && !settings->json) {
            putchar('\n');
        }
        status = complete_and_print_snapshot(&snapshot, settings);
        if (status == EX_OSERR) {
            break;
        }
    }

    snapshot_free(&snapshot);
    return status;
}

static int print_metrics(struct segment_reader *source, const struct settings *settings) {
    const enum metrics_format format = settings->openmetrics ? METRICS_OPEN : METRICS_TEXT;
    const struct snapshot_choice choice = {
        .idle = true, .anonymous = !settings->senders, .max_counters = METRICS_COUNTERS};
    struct snapshot snapshot = {.checks_host = true};
    const int result = snapshot_read(source, &choice, &snapshot);

    if (result == SLOTSHARE_OK) {
        metrics_write(stdout, format, &snapshot);
        fputs(format == METRICS_OPEN ? "# EOF\n" : "", stdout);
    }
    snapshot_free(&snapshot);

    if (result != SLOTSHARE_OK) {
        return command_print_library_error(program, result, source->error);
    }
    return command_flush_stdout(program, EX_OK);
}

static bool wants_metrics(const struct settings *settings) {
    return settings->openmetrics || settings->prometheus;
}

static bool wants_live_display(const struct settings *settings) {
    if (settings->once || settings->events || settings->json) {
        return false;
    }
    return isatty(STDIN_FILENO) && isatty(STDOUT_FILENO);
}

/* Return whether an option cannot be combined with metrics, which are a single reading of all
 * of this host's counters, in a format of their own. */
static bool conflicts_with_metrics(const struct settings *settings) {
    if (settings->json || settings->counter != NULL || settings->count > 1) {
        return true;
    }
    return settings->from != NULL || settings->events;
}

static int run_selected_mode(const struct settings *settings) {
    struct segment_reader source = {.name = settings->name, .directory = settings->directory};
    struct slotshare_segment_stat stat;
    const int result = segment_reader_stat(&source, &stat);
    int status;

    if (result != SLOTSHARE_OK) {
        status = command_print_library_error(program, result, source.error);
    } else if (wants_metrics(settings)) {
        status = print_metrics(&source, settings);
    } else if (wants_live_display(settings)) {
        status = screen_run(&source, settings);
    } else {
        status = print_repeatedly(&source, settings);
    }

    segment_reader_close(&source);
    return status;
}

static int run_command(const struct command *self, int argc, char **argv) {
    struct settings settings = {.bridge_timeout_ms = BRIDGE_ANSWER_MS};
    const int status = command_parse(self, argc, argv, &settings, NULL);

    if (status >= 0) {
        return status; /* after --help or an error */
    }
    if (settings.version) {
        printf("shmstat %s (libslotshare %s)\n", SLOTSHARE_VERSION, slotshare_version());
        return command_flush_stdout(program, EX_OK);
    }

    if (wants_metrics(&settings) && conflicts_with_metrics(&settings)) {
        return command_print_usage_error(self,
                                         "metrics go with neither --json, --counter, --count, "
                                         "--from nor --events");
    }
    if (settings.once && settings.count > 1) {
        return command_print_usage_error(self, "--once and --count exclude each other");
    }
    return run_selected_mode(&settings);
}

static const struct command command_show = {
    .program = program,
    .synopsis = "[OPTION]...\nshmstat check [OPTION]...\nshmstat verify [OPTION]...",
    .summary = "show what is in a slotshare segment: counters, who holds slots, and the cluster",
    .details =
        "On a terminal, shows a live display. Otherwise prints once, as text or JSON. Writes\n"
        "nothing to the segment. If the segment is removed or replaced, reports this and\n"
        "continues with the new one.\n"
        "\n"
        "'shmstat check' tells a monitoring system how full the limits are. 'shmstat verify'\n"
        "compares counts with records. Each has its own --help.",
    .options = option_rows,
    .more_help = print_extended_help,
    .exits = "  0      shown\n"
             "  1      there is no such counter (--counter), or no such host (--from)\n"
             "  64     wrong usage\n"
             "  69     the segment is missing, removed, damaged, or of another version; or the\n"
             "         bridge, which --from and --events need, does not answer\n"
             "  71     an error of the operating system",
    .run = run_command,
};

static const struct command *find_command(const char *word) {
    if (strcmp(word, "check") == 0) {
        return &command_check;
    }
    if (strcmp(word, "verify") == 0) {
        return &command_verify;
    }
    return &command_show;
}

int main(int argc, char **argv) {
    stdio_guard_open();

    const struct command *command = find_command(argc > 1 ? argv[1] : "");
    const int command_words = command != &command_show ? 1 : 0;

    (void)setlocale(LC_ALL, "");
    (void)setlocale(LC_NUMERIC, "C"); /* the command line and JSON use '.' in numbers */
    return command->run(command, argc - command_words, argv + command_words);
}
