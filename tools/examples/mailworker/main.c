/* SPDX-License-Identifier: MIT */
/* mailworker: a small SMTP sender for tests, and an example for authors of mail servers.
 *
 * The parent starts the worker processes, and prints the totals when they have ended. Each worker
 * has one thread for each of its connections. A thread repeatedly chooses a destination, and
 * delivers messages to it in one session. The code that acquires slots is in session.c.
 *
 * There is no real queue. All processes share a count of the messages that are left, and the other
 * totals, in an anonymous mapping. A signal to the parent sets a flag there, which stops the
 * workers. */
#include <fcntl.h>
#include <inttypes.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/random.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "shm/system/clock.h"
#include "shm/util/cmdline.h"
#include "shm/util/stdio_guard.h"
#include "tools/examples/mailworker/session.h"

enum {
    DESTINATIONS_MAX = 64,
    WEIGHT_MAX = 1000000,
    CONNECTIONS_MAX = 1000, /* of each process */
};

#define NO_LIMIT (INT64_MAX / 2) /* for a count or a time; adding to it does not overflow */

/* The command line. */
static struct options {
    const char *name;      /* segment; NULL: the library's default */
    const char *directory; /* of segments; NULL: the library's default */
    const char *config;    /* creates the segment on a single host; NULL: do not create it */
    const char *log;       /* file that gets one line per delivered message; NULL: none */
    struct session_options session;
    struct destination destination[DESTINATIONS_MAX];
    unsigned destinations; /* the entries of `destination` */
    unsigned weight_sum;
    int64_t messages;    /* the number to deliver in total */
    int64_t duration_ms; /* the longest time to run */
    int64_t processes;
    int64_t connections; /* the threads of each process */
    int64_t messages_per_connection;
    int64_t lifetime_ms; /* an older connection takes no further message */
} options = {
    .session = {.sender = "mailworker@mailworker.example", .wait_ms = 1000, .size = 1000},
    .messages = NO_LIMIT,
    .duration_ms = NO_LIMIT,
    .processes = 1,
    .connections = 1,
    .messages_per_connection = 10,
    .lifetime_ms = 10000,
};

/* Shared by all processes, so that the work of a killed process still counts. */
static struct totals {
    int64_t deadline;             /* on CLOCK_MONOTONIC, in milliseconds */
    _Atomic int64_t left;         /* messages that are neither delivered nor being tried */
    _Atomic uint64_t delivered;   /* accepted by the other side (250) */
    _Atomic uint64_t refused;     /* no slot in time */
    _Atomic uint64_t failed;      /* attempts that have failed for another reason */
    _Atomic uint64_t connections; /* sockets that were opened */
    _Atomic int stop;             /* nonzero: finish the current message, then end */
} * totals;

/* ---- a process: its threads, each with one connection at a time ---- */

static int log_fd = -1;                 /* the file of --log */
static _Atomic int has_printed_failure; /* only the first failure is printed */
static _Atomic int broken;              /* nonzero: the segment is not usable any more */

static bool is_running(void) {
    return !atomic_load(&totals->stop) && !atomic_load(&broken) && clock_ms() < totals->deadline;
}

static uint64_t random_number(void) {
    uint64_t number = 0;
    return getrandom(&number, sizeof number, 0) > 0 ? number : (uint64_t)clock_ms();
}

/* Choose a destination at random, in proportion to the weights. */
static const struct destination *choose_destination(void) {
    uint64_t ticket = random_number() % options.weight_sum;
    const struct destination *to = options.destination;
    while (ticket >= to->weight) {
        ticket -= to->weight;
        to++;
    }
    return to;
}

static void record_delivery(const struct destination *to, const char *id) {
    atomic_fetch_add(&totals->delivered, 1);

    /* One write() per line with O_APPEND, so that lines of several processes are not mixed. */
    if (log_fd >= 0 && dprintf(log_fd, "%s %s %s\n", id, to->domain, to->host) < 0) {
        perror("mailworker: --log");
    }
}

/* Count a failed attempt, put its message back, and pause or stop as the failure requires. */
static void record_failure(const struct session *session, enum session_result result) {
    enum { PAUSE_MS = 200 }; /* to limit the load on a failed server */
    const struct destination *to = session->to;

    atomic_fetch_add(&totals->left, 1); /* the message goes back to the queue */
    atomic_fetch_add(result == SESSION_REFUSED ? &totals->refused : &totals->failed, 1);

    if (result != SESSION_REFUSED && !atomic_exchange(&has_printed_failure, 1)) {
        fprintf(stderr, "mailworker: mail for %s by %s (%s:%u) failed: %s\n", to->domain, to->host,
                to->address, to->port, session->error);
    }

    if (result == SESSION_BROKEN) {
        atomic_store(&broken, 1);
    } else if (result == SESSION_FAILED || session->connections > 0) {
        /* A refusal after a connection was opened can come from a limit for messages. */
        (void)poll(NULL, 0, PAUSE_MS);
    }
}

/* Deliver up to messages_per_connection messages on one connection.
 * @return false: no message is left */
static bool run_session(struct session *session) {
    /* The lifetime starts at the first delivery, after the wait for a slot. */
    int64_t lifetime_end = INT64_MAX;

    for (int sent = 0;
         sent < options.messages_per_connection && is_running() && clock_ms() < lifetime_end;
         sent++) {
        char id[32]; /* unique across processes, threads and time */

        /* Take a message from those that all processes share, or undo that if none is left. */
        if (atomic_fetch_sub(&totals->left, 1) <= 0) {
            atomic_fetch_add(&totals->left, 1);
            return false;
        }

        snprintf(id, sizeof id, "%016" PRIx64, random_number());
        const enum session_result result = session_send(session, id);
        if (result != SESSION_DELIVERED) {
            record_failure(session, result);
            break;
        }
        record_delivery(session->to, id);

        if (slotshare_excess(options.session.segment, session->slot, NULL) == SLOTSHARE_EXCESS) {
            break; /* other hosts wait; the next session waits until it is this host's turn */
        }
        if (sent == 0) {
            lifetime_end = clock_ms() + options.lifetime_ms;
        }
    }
    return true;
}

static void *run_thread(void *arg) {
    bool goes_on = true;
    while (goes_on && is_running()) {
        struct session session;
        if (session_begin(&session, &options.session, choose_destination())) {
            goes_on = run_session(&session);
        } else {
            fprintf(stderr, "mailworker: out of memory\n");
            goes_on = false;
        }

        session_end(&session);
        atomic_fetch_add(&totals->connections, session.connections);
    }
    return arg;
}

/* Run the threads to their end.
 * @return false: one could not be started, or the segment is broken */
static bool run_threads(void) {
    pthread_t thread[CONNECTIONS_MAX];
    int64_t started = 0;

    while (started < options.connections &&
           pthread_create(&thread[started], NULL, run_thread, NULL) == 0) {
        started++;
    }
    if (started < options.connections) {
        fprintf(stderr, "mailworker: only %d of %d threads could be started\n", (int)started,
                (int)options.connections);
    }

    for (int64_t i = 0; i < started; i++) {
        pthread_join(thread[i], NULL);
    }
    return started == options.connections && !atomic_load(&broken);
}

/* @return the process's exit status. */
static int run_worker(void) {
    char error[4096] = "";
    const struct slotshare_options open_options = {.size = sizeof open_options,
                                                   .directory = options.directory,
                                                   .config = options.config,
                                                   .error = error,
                                                   .error_size = sizeof error};
    const int result = slotshare_open(&options.session.segment, options.name, &open_options);
    if (result != SLOTSHARE_OK) {
        fprintf(stderr, "mailworker: %s\n", error[0] ? error : slotshare_strerror(result));
        return 1;
    }

    if (options.log != NULL) {
        log_fd = open(options.log, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0644);
        if (log_fd < 0) {
            perror(options.log);
            return 1;
        }
    }

    const bool succeeded = curl_global_init(CURL_GLOBAL_DEFAULT) == CURLE_OK && run_threads();
    slotshare_close(options.session.segment);
    return succeeded ? 0 : 1;
}

/* ---- the parent ---- */

static void on_stop_signal(int signal) {
    (void)signal;
    atomic_store(&totals->stop, 1);
}

/* Start a process. It ends with the parent, even if that is killed. Signals are for the parent.
 * Workers check totals->stop between two messages, so that none is interrupted. */
static bool start_worker(void) {
    const pid_t parent = getpid();
    const pid_t pid = fork();
    if (pid == 0) {
        signal(SIGTERM, SIG_IGN);
        signal(SIGINT, SIG_IGN);
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        exit(getppid() == parent ? run_worker() : 1); /* the parent may have died before prctl() */
    }

    if (pid < 0) {
        perror("mailworker: fork");
        on_stop_signal(0); /* stop the workers that have started */
    }
    return pid > 0;
}

/* Start the processes, wait for them, and print the totals. @return the exit status */
static int run_parent(void) {
    const int64_t start = clock_ms();
    bool failed = false;
    unsigned killed = 0;
    int status = 0;

    totals->left = options.messages;
    totals->deadline = start + options.duration_ms;
    signal(SIGTERM, on_stop_signal);
    signal(SIGINT, on_stop_signal);

    for (int64_t i = 0; i < options.processes; i++) {
        if (!start_worker()) {
            failed = true;
            break;
        }
    }

    while (wait(&status) > 0) {
        if (WIFSIGNALED(status)) {
            killed++;
        }
        if (status != 0) {
            failed = true;
        }
    }

    printf("{\"delivered\": %" PRIu64 ", \"refused\": %" PRIu64 ", \"failed\": %" PRIu64
           ", \"connections\": %" PRIu64 ", \"killed\": %u, \"seconds\": %.3f}\n",
           totals->delivered, totals->refused, totals->failed, totals->connections, killed,
           (double)(clock_ms() - start) / 1000);
    return failed || totals->failed != 0;
}

/* ---- the command line ---- */

#define AT(field) offsetof(struct options, field)
/* Each row has: short form (0: none), kind, long form, argument, field, lowest and highest value,
 * and the text for --help. */
static const struct option_row option_rows[] = {
    {0, OPTION_TEXT, "binding", "NAME", AT(session.binding), 0, 0, "the sending identity"},
    {0, OPTION_TEXT, "source", "ADDRESS", AT(session.source), 0, 0,
     "local IP address to send from"},
    {0, OPTION_TEXT, "sender", "MAILBOX", AT(session.sender), 0, 0,
     "envelope sender (default: mailworker@mailworker.example)"},
    {0, OPTION_NUMBER, "messages", "N", AT(messages), 1, 1000000000,
     "exit after N messages (default: no limit)"},
    {0, OPTION_SECONDS, "seconds", "S", AT(duration_ms), 1, 1000000000,
     "exit after S seconds (default: no limit; SIGTERM works, too)"},
    {0, OPTION_NUMBER, "size", "BYTES", AT(session.size), 0, 100000000,
     "of a message's body (default: 1000)"},
    {0, OPTION_NUMBER, "processes", "N", AT(processes), 1, 1000, "worker processes (default: 1)"},
    {0, OPTION_NUMBER, "connections", "N", AT(connections), 1, CONNECTIONS_MAX,
     "simultaneous connections per process (default: 1)"},
    {0, OPTION_NUMBER, "per-connection", "N", AT(messages_per_connection), 1, 1000000,
     "messages on one connection before it is closed (default: 10)"},
    {0, OPTION_NUMBER, "lifetime", "MS", AT(lifetime_ms), 1, 86400000,
     "maximum age of a connection (default: 10000): the cluster relies\n"
     "on connections to end, so that their slots can move"},
    OPTION_ROW_NAME(AT(name)),
    OPTION_ROW_DIRECTORY(AT(directory)),
    {0, OPTION_TEXT, "config", "FILE", AT(config), 0, 0,
     "create the segment from this file if there is none (single host)"},
    {0, OPTION_NUMBER, "wait", "MS", AT(session.wait_ms), 0, 1000000,
     "longest wait for a slot (default: 1000)"},
    {0, OPTION_TEXT, "log", "FILE", AT(log), 0, 0,
     "append 'ID DOMAIN MXHOST' for each message that was delivered"},
    OPTION_ROW_HELP,
};
#undef AT

static const struct command command = {
    .program = "mailworker",
    .synopsis = "--binding NAME [OPTION]... DOMAIN,MXHOST,ADDRESS:PORT[,WEIGHT]...",
    .summary = "deliver test messages by SMTP, each connection under a slot of slotshare",
    .details =
        "Mail for DOMAIN goes to MXHOST, which listens at ADDRESS. WEIGHT (default 1) is the\n"
        "relative frequency of a destination. The last line of output is JSON: messages "
        "delivered,\n"
        "refused (no slot in time) and failed.",
    .options = option_rows,
    .exits = "  0      nothing failed (refused messages do not count)\n"
             "  1      something failed\n"
             "  64     wrong usage",
};

/* Parse a decimal number from 1 to `max`. */
static bool read_number(const char *text, unsigned long max, unsigned *out) {
    char *end = NULL;
    const unsigned long value = strtoul(text, &end, 10);
    *out = (unsigned)value;

    /* strtoul() also accepts spaces and a sign. */
    const bool is_only_digits = *text >= '0' && *text <= '9' && *end == '\0';
    return is_only_digits && value > 0 && value <= max;
}

/* Parse DOMAIN,MXHOST,ADDRESS:PORT[,WEIGHT]. Modifies the text. */
static bool read_destination(char *text) {
    if (options.destinations == DESTINATIONS_MAX) {
        return false;
    }

    struct destination *to = &options.destination[options.destinations++];
    to->domain = strsep(&text, ",");
    to->host = strsep(&text, ",");
    char *address = strsep(&text, ",");
    to->address = address;

    char *colon = address != NULL ? strrchr(address, ':') : NULL;
    if (colon == NULL || colon == to->address) {
        return false;
    }
    if (*to->domain == '\0' || *to->host == '\0') {
        return false;
    }
    *colon = '\0';

    const bool is_valid = read_number(colon + 1, UINT16_MAX, &to->port) &&
                          read_number(text != NULL ? text : "1", WEIGHT_MAX, &to->weight);
    options.weight_sum += to->weight;
    return is_valid;
}

int main(int argc, char **argv) {
    stdio_guard_open();

    const int first_operand = command_parse_or_exit(&command, argc, argv, &options);
    if (options.session.binding == NULL || first_operand == argc) {
        return command_print_usage_error(&command, "--binding and a destination are needed");
    }
    for (int i = first_operand; i < argc; i++) {
        if (!read_destination(argv[i])) {
            return command_print_usage_error(
                &command, "a destination is DOMAIN,MXHOST,ADDRESS:PORT[,WEIGHT]; at most 64");
        }
    }

    totals = mmap(NULL, sizeof *totals, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (totals == MAP_FAILED) {
        perror("mailworker: mmap");
        return 1;
    }
    return run_parent();
}
