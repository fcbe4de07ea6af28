/* SPDX-License-Identifier: MIT */
/*
 * Usage: watcher_day [-v] FIRST_SEED [LAST_SEED]
 *
 * Run each day in a process and a directory of its own, and print the seeds that fail. -v prints
 * all that happens.
 */
#include <ftw.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <sysexits.h>
#include <syslog.h>
#include <unistd.h>

#include "tests/adapters/postfix/watcher/day.h"
#include "tests/adapters/postfix/watcher/part.h"
#include "tools/adapters/lib/service/service.h"
#include "tools/adapters/postfix/watcher/base/settings.h"
#include "tools/adapters/postfix/watcher/watcher.h"

#define CONFIG "slotshare.ini"

const char service_program[] = "watcher_day";

static bool is_verbose;
static slotshare *handle; /* the operator's */

static void print_line(const char *format, va_list arguments) {
    printf("%8.3f ", (double)day_ms / 1000);
    /* NOLINTNEXTLINE(clang-analyzer-valist.Uninitialized): the callers have va_start() */
    vprintf(format, arguments);
    putchar('\n');
}

void trace(const char *format, ...) {
    va_list arguments;
    va_start(arguments, format);
    if (is_verbose) {
        print_line(format, arguments);
    }
    va_end(arguments);
}

void fail(const char *format, ...) {
    va_list arguments;
    va_start(arguments, format);
    print_line(format, arguments);
    va_end(arguments);
    _exit(EXIT_FAILURE);
}

/* ---- one day ---- */

static void reload_limits(void) {
    char error[1024];
    plan_change_limits();
    plan_write_limits(CONFIG);
    if (slotshare_reload(handle, CONFIG, error, sizeof error) != SLOTSHARE_OK) {
        fail("%s", error);
    }
}

/* It takes all that is left of a busy host's rates, and so also what the watcher has booked. */
static void let_neighbour_send(void) {
    enum { UNTIL_MS = 120000, BURST = 60 };
    for (enum host_id host = 0; host < HOST_DEAD && day_ms < UNTIL_MS; host++) {
        const struct slotshare_connection names = {.host = host_names[host]};
        if (wires_open_to(host) == 0 || !chance(25)) {
            continue;
        }

        trace("a neighbour sends to %s", names.host);
        for (int i = 0; i < BURST; i++) {
            (void)slotshare_count(handle, &names, 1, SLOTSHARE_COUNT_MESSAGE, NULL);
        }
    }
}

static int count_sockets(void) {
    enum { DESCRIPTORS = 256 };
    int count = 0;
    for (int fd = 0; fd < DESCRIPTORS; fd++) {
        struct stat file;
        count += fstat(fd, &file) == 0 && S_ISSOCK(file.st_mode);
    }
    return count;
}

static int sockets_at_dawn;

static _Noreturn void end_day(void) {
    check_nothing_is_held(handle);
    if (count_sockets() != sockets_at_dawn) {
        fail("leak: %d sockets stay open", count_sockets() - sockets_at_dawn);
    }
    trace("the day ends after %d messages", plan.messages);
    exit(EXIT_SUCCESS); /* a sanitizer looks for lost memory */
}

void day_step(void) {
    enum { LOOK_EVERY_MS = 2000, EVENING_MS = 10000 };
    static int64_t look_at, ends_at;

    check_holdings();
    wires_step();
    if (ends_at != 0) {
        if (day_ms >= ends_at) {
            end_day();
        }
        return;
    }

    smtp_step();
    postfix_step();
    if (day_ms < look_at) {
        return;
    }

    look_at = day_ms + LOOK_EVERY_MS;
    part_check_bystanders();
    if (plan.has_neighbour) {
        let_neighbour_send();
    }
    if (check_progress()) {
        smtp_end_all();
        ends_at = day_ms + EVENING_MS;
    } else if (chance(plan.reload_percent)) {
        reload_limits();
    }
}

static void create_segment(void) {
    char error[1024];
    const struct slotshare_options options = {.size = sizeof options,
                                              .directory = ".",
                                              .config = CONFIG,
                                              .error = error,
                                              .error_size = sizeof error};
    plan_write_limits(CONFIG);
    if (slotshare_open(&handle, NULL, &options) != SLOTSHARE_OK) {
        fail("%s", error);
    }
}

static _Noreturn void run_day(unsigned seed, const char *directory) {
    enum { ENDLESS_LOOP_S = 120 }; /* of processor time */
    (void)setrlimit(RLIMIT_CPU, &(struct rlimit){ENDLESS_LOOP_S, ENDLESS_LOOP_S});
    (void)setrlimit(RLIMIT_CORE, &(struct rlimit){0, 0});
    (void)setlogmask(LOG_MASK(LOG_EMERG));
    NEED(chdir(directory) == 0 && mkdir(WATCHER_DIRECTORY, 0700) == 0);

    plan_choose(seed);
    if (seed >= PART_FIRST_SEED) {
        part_choose(seed);
    }
    day_ms = -70000; /* without a bridge, a new segment waits out each quota, which is an alarm */
    create_segment();
    day_ms = 0;
    events_use_clock(&simulated_clock);

    const int listener = server_listen();
    NEED(listener >= 0 && settings_load());
    sockets_at_dawn = count_sockets();
    fail("the watcher has ended with status %d", server_run(listener, 0, -1));
}

/* ---- many days ---- */

static int remove_file(const char *path, const struct stat *file, int kind, struct FTW *walk) {
    (void)file;
    (void)kind;
    (void)walk;
    return remove(path);
}

static bool try_seed(unsigned seed) {
    char directory[] = "/dev/shm/slotshare-day-XXXXXX";
    NEED(mkdtemp(directory) != NULL);

    const pid_t child = fork();
    if (child == 0) {
        run_day(seed, directory);
    }
    int status = -1;
    NEED(child > 0 && wait4(child, &status, 0, NULL) == child);

    (void)nftw(directory, remove_file, 4, FTW_DEPTH | FTW_PHYS);
    return status == 0;
}

int main(int argc, char **argv) {
    is_verbose = argc > 1 && strcmp(argv[1], "-v") == 0;
    const int seeds = argc - 1 - is_verbose;
    const unsigned first = seeds > 0 ? (unsigned)strtoul(argv[1 + is_verbose], NULL, 10) : 0;
    const unsigned last = (unsigned)strtoul(argv[argc - 1], NULL, 10);
    if (seeds > 2 || first == 0 || last < first) {
        fprintf(stderr, "Usage: watcher_day [-v] FIRST_SEED [LAST_SEED]; seeds begin at 1\n");
        return EX_USAGE;
    }

    unsigned failed = 0;
    setlinebuf(stdout);
    for (unsigned seed = first; seed <= last; seed++) {
        if (!try_seed(seed)) {
            printf("seed %u fails; see: %s -v %u\n", seed, argv[0], seed);
            failed++;
        }
    }
    printf("%u days passed, %u failed\n", last - first + 1 - failed, failed);
    return failed == 0 ? EXIT_SUCCESS : EXIT_FAILURE;
}
