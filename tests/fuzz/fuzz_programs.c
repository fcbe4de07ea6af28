/* SPDX-License-Identifier: MIT */
/* Command lines of shmstat and slotshare-bridge, up to the point where they would open something.
 * The first byte selects one. The rest are words, each with a NUL. */
#include <setjmp.h>
#include <string.h>
#include <sysexits.h>
#include <unistd.h>

#include "bridge/daemon/daemon.h"
#include "bridge/daemon/single_host.h"
#include "bridge/log/ring.h"
#include "shm/monitor/snapshot.h"
#include "tests/fuzz/input.h"

enum { WORDS_MAX = 24, ROOM = 4096 };

/* Their main() functions, as the build names them, and replacements for functions that they
 * call. */
int shmstat_main(int argc, char **argv);
int bridge_main(int argc, char **argv);
_Noreturn void bridge_exit(int status);
struct event_ring *bridge_events(void);
/* NOLINTNEXTLINE(bugprone-reserved-identifier): a name of the linker's --wrap. */
int __wrap_slotshare_open(slotshare **out, const char *name,
                          const struct slotshare_options *options);

static sigjmp_buf ended;
static int end_status;

/* Restore the signal mask, because the bridge blocks some signals. */
void bridge_exit(int status) {
    end_status = status;
    siglongjmp(ended, 1);
}

struct event_ring *bridge_events(void) {
    return NULL;
}

/* No thread for each input. Nothing is logged before the bridge is open. */
bool log_writer_start(struct writer *writer) {
    return writer != NULL;
}

bool log_writer_put(struct writer *writer, const struct writer_line *line) {
    return writer != NULL && line != NULL;
}

void log_writer_flush(struct writer *writer, int timeout_ms) {
    must(writer != NULL && timeout_ms > 0, "the wait for the log");
}

int daemon_open(struct daemon **out, const struct daemon_options *options, struct log *log,
                struct conf_errors *errors) {
    must(options->config != NULL, "a bridge without a configuration");
    must(log->level >= LOG_LEVEL_ERROR && log->level <= LOG_LEVEL_DEBUG, "a log level");
    *out = NULL;
    (void)errors;
    return -1;
}

enum daemon_end daemon_run(struct daemon *daemon, struct watchdog *dog) {
    must(daemon != NULL && dog != NULL, "a bridge that was not opened runs");
    return DAEMON_STOPPED;
}

void daemon_close(struct daemon *daemon) {
    must(daemon != NULL, "a bridge that was not opened is closed");
}

int daemon_make_single_host(const char *path, const char *usage) {
    must(path != NULL && usage != NULL, "a conversion without its files");
    return 1;
}

/* There is no segment. */
int __wrap_slotshare_open(slotshare **out, const char *name,
                          const struct slotshare_options *options) {
    must(name == NULL || strlen(name) < ROOM, "a name");
    must(options->directory == NULL || strlen(options->directory) < ROOM, "a directory");
    *out = NULL;
    return SLOTSHARE_ENOSEGMENT;
}

static void bridge(int argc, char **argv) {
    optind = 0; /* GNU: start again */
    if (sigsetjmp(ended, 1) == 0) {
        end_status = bridge_main(argc, argv);
    }
    must(end_status >= 0 && end_status <= 2, "the bridge's exit status");
}

static void shmstat(int argc, char **argv) {
    int status = shmstat_main(argc, argv);
    /* 3 means UNKNOWN for monitoring systems. */
    must(status == EX_OK || status == 3 || status == EX_USAGE || status == EX_UNAVAILABLE,
         "shmstat's exit status");
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    static char words[ROOM + 1], name[] = "program";
    struct input input = {data, size};
    char *argv[WORDS_MAX + 2] = {name};
    int argc = 1;

    uint8_t choice = input_byte(&input);
    size_t length = input.left < ROOM ? input.left : ROOM;
    if (length > 0) {
        memcpy(words, input.at, length);
    }
    words[length] = '\0';
    for (size_t at = 0; at < length && argc <= WORDS_MAX; at += strlen(words + at) + 1) {
        argv[argc++] = words + at;
    }
    argv[argc] = NULL;
    if (choice % 2 == 0) {
        bridge(argc, argv);
    } else {
        shmstat(argc, argv);
    }
    return 0;
}
