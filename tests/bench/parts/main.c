/* SPDX-License-Identifier: MIT */
/* slot-bench: measure what a slot costs. */
#include <dirent.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sysexits.h>
#include <unistd.h>

#include "shm/util/cmdline.h"
#include "tests/bench/parts/bench.h"

static const char program[] = "slot-bench";

struct settings {
    const char *only, *directory;
    int64_t milliseconds, counters;
    bool json, list;
};

#define AT(field) offsetof(struct settings, field)
static const struct option_row option_rows[] = {
    {0, OPTION_TEXT, "only", "NAME", AT(only), 0, 0, "one case; --list names them"},
    {'s', OPTION_SECONDS, "seconds", "SECONDS", AT(milliseconds), 10, 600000,
     "for each comparison, roughly (default: 1)"},
    {0, OPTION_NUMBER, "counters", "N", AT(counters), 2000, 16000000,
     "of the large table (default: 1000000)"},
    {'j', OPTION_FLAG, "json", NULL, AT(json), 0, 0, "print JSON"},
    {0, OPTION_FLAG, "list", NULL, AT(list), 0, 0, "print the cases and exit"},
    {0, OPTION_TEXT, "directory", "DIR", AT(directory), 0, 0,
     "where to make a folder for the segments, on tmpfs as in /run\n"
     "(default: /dev/shm)"},
    OPTION_ROW_HELP,
};
#undef AT

static const struct bench_case cases[] = {
    {"handle", "acquire and release on a counter handle", case_pairs},
    {"cluster", "the same in a cluster: each take checks the session's end", case_cluster},
    {"contended", "acquire and release, two processes on one counter", case_contended},
    {"several", "acquire and release, when a connection has so many counters", case_several},
    {"name", "acquire by name and release, warm", case_name},
    {"beside-pace", "the same, while another receiver has a pace", case_beside_pace},
    {"delivery", "all calls of smtp.h for a connection with one message", case_delivery},
    {"refusal", "acquire on a full counter", case_refusal},
    {"redis", "acquire and release", case_redis},
    {"counters", "acquire and release on counters at random", case_counters},
    {"insertion", "the first acquire of a name", case_insertion},
    {"scraping", "the statistics of a segment with many counters", case_scraping},
    {"processes", "acquire and release on one counter", case_processes},
    {"handover", "from release to the return of acquire_wait in another process", case_handover},
    {"excess", "which of 50,000 connections must end, the first question", case_excess},
    {"reaping", "a refusal that looks for the dead among 4,000 processes", case_reaping},
    {"reload", "a bridge's main loop beside many counters", case_reload},
    {"rates", "a connection, the last of a million in a day", case_rates},
    {"queue", "the longest slotshare_queue_next() of 300, while 100 connections wait", case_queue},
    {"fairness", "how long the unluckiest waits", case_fairness},
};
enum { CASES = sizeof cases / sizeof cases[0] };

static int make_folder(struct bench *bench, const char *parent) {
    if (parent == NULL) {
        parent = access("/dev/shm", W_OK) == 0 ? "/dev/shm" : "/tmp";
    }
    int length =
        snprintf(bench->directory, sizeof bench->directory, "%s/slot-bench.XXXXXX", parent);
    if (length < 0 || (size_t)length >= sizeof bench->directory ||
        mkdtemp(bench->directory) == NULL) {
        return bench_fail(bench, "%s: cannot make a folder: %s", parent, strerror(errno));
    }
    return 0;
}

static void remove_folder(const struct bench *bench) {
    DIR *folder = opendir(bench->directory);
    const struct dirent *entry;
    while (folder != NULL && (entry = readdir(folder)) != NULL) {
        (void)unlinkat(dirfd(folder), entry->d_name, 0);
    }
    if (folder != NULL) {
        (void)closedir(folder);
    }
    (void)rmdir(bench->directory);
}

static bool is_case(const char *name) {
    for (size_t i = 0; i < CASES; i++) {
        if (strcmp(cases[i].name, name) == 0) {
            return true;
        }
    }
    return false;
}

static int run_cases(struct bench *bench, struct report *report, const char *only) {
    int result = 0;
    for (size_t i = 0; result == 0 && i < CASES; i++) {
        if (only == NULL || strcmp(cases[i].name, only) == 0) {
            result = cases[i].run(bench, report, &cases[i]);
        }
    }
    return result;
}

static int run(const struct settings *settings) {
    struct bench bench = {.milliseconds = settings->milliseconds,
                          .counters = (uint32_t)settings->counters};
    if (make_folder(&bench, settings->directory) != 0) {
        fprintf(stderr, "%s: %s\n", program, bench.error);
        return EX_OSERR;
    }
    struct report *report = report_new(stdout, settings->json);
    int result = report != NULL ? run_cases(&bench, report, settings->only)
                                : bench_fail(&bench, "no memory");
    if (report != NULL && report_end(report, &bench) != 0) {
        result = bench_fail(&bench, "no memory for the report");
    }
    remove_folder(&bench);
    if (result != 0) {
        fprintf(stderr, "%s: %s\n", program, bench.error);
    }
    return command_flush_stdout(program, result == 0 ? EXIT_SUCCESS : EX_OSERR);
}

static const struct command command = {
    .program = program,
    .synopsis = "[OPTION]...",
    .summary = "measure what a slot costs beside what else could count connections",
    .details =
        "Both sides of a comparison run in turns, in the same processes; what is printed is\n"
        "the middle one of many rounds and what the middle half of them lies between.",
    .options = option_rows,
    .exits = "  0      measured, whether what is wanted was met or not\n"
             "  64     wrong usage\n"
             "  71     could not be measured; a message says why",
};

int main(int argc, char **argv) {
    struct settings settings = {.milliseconds = 1000, .counters = 1000000};
    const int parsed = command_parse(&command, argc, argv, &settings, NULL);
    if (parsed >= 0) {
        return parsed;
    }
    if (settings.only != NULL && !is_case(settings.only)) {
        fprintf(stderr, "%s: no such case: %s; '%s --list' names them\n", program, settings.only,
                program);
        return EX_USAGE;
    }
    if (settings.list) {
        for (size_t i = 0; i < CASES; i++) {
            printf("%-12s %s\n", cases[i].name, cases[i].what);
        }
        return command_flush_stdout(program, EXIT_SUCCESS);
    }
    return run(&settings);
}
