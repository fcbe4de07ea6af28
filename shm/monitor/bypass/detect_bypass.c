/* SPDX-License-Identifier: MIT */
/* Sample the host's SMTP connections and slots, and report a difference that several samples
 * confirm. The header explains why the comparison is sound. */
#include "shm/monitor/bypass/detect_bypass.h"

#include <dirent.h>
#include <errno.h>
#include <libgen.h>
#include <poll.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "base/macros.h"
#include "conf/base/array.h"
#include "shm/monitor/bridge_reply.h"
#include "shm/monitor/bypass/socket_owners.h"
#include "shm/monitor/snapshot.h"
#include "shm/system/clock.h"
#include "shm/util/periodic.h"
#include "shm/util/text.h"

enum {
    SAMPLES = 16,      /* the latest samples, which decide together */
    CONFIRMATIONS = 3, /* so many of them must have found a number of connections without a slot */
    PER_PROCESS_EVERY = 4, /* one of so many samples compares each process, which reads /proc */
    IDLE_MS = 30000,       /* `idle_ms` on a single host, or without a configuration */
    STUCK_FACTOR = 10, /* after so many times as long, its process is not expected to release it */
    ONCE_SAMPLES = 10, /* bypass_detect_once() takes so many samples */
    ONCE_PAUSE_MS = 100, /* with this pause between them */
    SAMPLE_MS = 250,     /* between the samples of the thread */
    CALM_EVERY = 4, /* while nothing is suspect, the thread takes only one of so many samples */
};

struct bypass_detector {
    /* Only the sampling thread uses these. */
    struct segment_reader segment; /* the one that the caller named; its path tells the directory */
    struct connections connections; /* listed before the slots are counted */
    struct connections later;       /* listed after that */
    struct ignored sample_ignored;  /* this sample's copy of `ignored`, for both lists */
    struct ports further_ports;     /* further SMTP ports, for both lists */
    uint64_t sample_idle_ms;        /* this sample's copy of `idle_ms` */
    uint32_t found[SAMPLES];        /* a ring: the connections without a slot in each sample */
    uint32_t samples;
    uint32_t ticks;    /* of the thread, also those without a sample */
    json_t *holders;   /* the result of the last search for holders */
    json_t *idle;      /* as in the result; NULL: none */
    int64_t was_idle;  /* the slots that were idle at the search before */
    uint32_t slots;    /* the slots in use at the last sample */
    char reason[1024]; /* why the last sample has failed */
    struct periodic_task repeat;

    pthread_mutex_t lock; /* guards what follows */
    json_t *latest;
    struct ignored ignored;
    uint64_t idle_ms; /* a slot without a connection is idle after this time */
};

static struct bypass_detector *create_detector(const char *name, const char *directory,
                                               const struct conf *conf) {
    struct bypass_detector *detector = calloc(1, sizeof *detector);
    if (detector == NULL) {
        return NULL;
    }

    (void)pthread_mutex_init(&detector->lock, NULL);
    detector->segment = (struct segment_reader){.name = name, .directory = directory};
    detector->holders = json_array();
    detector->connections.ignored = detector->later.ignored = &detector->sample_ignored;
    detector->connections.further = detector->later.further = &detector->further_ports;
    detector->idle_ms = IDLE_MS;
    bypass_detector_set_ignored_networks(detector, conf);
    return detector;
}

void bypass_detector_set_ignored_networks(struct bypass_detector *detector,
                                          const struct conf *conf) {
    if (detector == NULL || conf == NULL) {
        return;
    }

    (void)pthread_mutex_lock(&detector->lock);
    memcpy(detector->ignored.network, conf->ignored, sizeof conf->ignored);
    detector->ignored.count = conf->ignored_count;
    detector->idle_ms = conf->clustered ? conf->drain_ms : IDLE_MS;
    (void)pthread_mutex_unlock(&detector->lock);
}

static void destroy_detector(struct bypass_detector *detector) {
    connections_free(&detector->connections);
    connections_free(&detector->later);
    json_decref(detector->holders);
    json_decref(detector->idle);
    json_decref(detector->latest);
    segment_reader_close(&detector->segment);
    (void)pthread_mutex_destroy(&detector->lock);
    free(detector);
}

/* ---- the slots of all segments ---- */

/* Add up the slots in use of a segment.
 * @return false: it cannot be read, so it may have any number of them */
static bool count_slots_of_segment(struct bypass_detector *detector, const char *name,
                                   const char *directory, struct holders *owners) {
    struct segment_reader source = {.name = name, .directory = directory};
    struct slotshare_segment_stat stat;

    const int code = segment_reader_stat(&source, &stat);
    if (code == SLOTSHARE_OK) {
        detector->slots += stat.slots_used;
        if (owners != NULL) {
            slot_holders_read(owners, source.handle);
        }
    } else if (code != SLOTSHARE_ENOSEGMENT) { /* else it was removed just now */
        (void)snprintf(detector->reason, sizeof detector->reason,
                       "the slots of segment %s are not known: %.*s", name,
                       (int)strcspn(source.error, "\n"), source.error);
    }

    segment_reader_close(&source);
    return code == SLOTSHARE_OK || code == SLOTSHARE_ENOSEGMENT;
}

/* Handle a file of the segments' directory: count a segment's slots, or note an SMTP port. */
static bool scan_file(struct bypass_detector *detector, char *name, const char *directory,
                      struct holders *owners) {
    static const char segment_ending[] = ".seg";

    char *dot = strrchr(name, '.');
    if (dot == NULL) {
        return true;
    }

    if (dot - name <= SLOTSHARE_NAME_MAX && strcmp(dot, segment_ending) == 0) {
        *dot = '\0';
        return count_slots_of_segment(detector, name, directory, owners);
    }
    if (strcmp(dot, PORT_FILE_ENDING) == 0) {
        (void)smtp_ports_add(&detector->further_ports, strtoul(name, NULL, 10));
    }
    return true;
}

/* Add up the slots in use, and find the further ports for the next list of connections.
 * @param owners  add the processes that hold them; NULL: not wanted
 * @return false: detector->reason says why they are unknown */
static bool count_slots_of_all_segments(struct bypass_detector *detector, struct holders *owners) {
    struct slotshare_segment_stat stat;
    if (segment_reader_stat(&detector->segment, &stat) != SLOTSHARE_OK) {
        (void)snprintf(detector->reason, sizeof detector->reason, "%.*s",
                       (int)strcspn(detector->segment.error, "\n"), detector->segment.error);
        return false;
    }

    struct gate_report gate;
    gate_report_read(stat.path, &gate);
    const bool gate_holds_syns = gate.state == GATE_RUNS && gate.mode == GATE_DIRECT;
    detector->connections.omits_connecting = detector->later.omits_connecting = gate_holds_syns;

    const char *directory = dirname(stat.path);
    DIR *files = opendir(directory);
    if (files == NULL) {
        (void)snprintf(detector->reason, sizeof detector->reason, "cannot read %s: %s", directory,
                       strerror(errno));
        return false;
    }

    detector->further_ports.count = 0;
    detector->slots = 0;

    bool ok = true;
    struct dirent *file;
    while (ok && (file = readdir(files)) != NULL) {
        ok = scan_file(detector, file->d_name, directory, owners);
    }
    (void)closedir(files);
    return ok;
}

/* ---- the comparison ---- */

static bool list_connections(struct bypass_detector *detector, struct connections *out) {
    return connections_list_from_kernel(out, detector->reason, sizeof detector->reason);
}

/* List the connections, and count the slots. Unless the totals already show that all is well, keep
 * only the connections that were open all the time while the slots were counted.
 * @param owners     as for count_slots_of_all_segments()
 * @param with_slot  set to how many of all connections the slots are enough for. These include the
 *                   ones that have ended meanwhile, which on a slow machine can be all */
static bool compare_socket_and_slot_totals(struct bypass_detector *detector, struct holders *owners,
                                           size_t *with_slot) {
    if (!list_connections(detector, &detector->connections) ||
        !count_slots_of_all_segments(detector, owners)) {
        return false;
    }

    const size_t connections = detector->connections.count;
    *with_slot = MIN(connections, detector->slots);

    /* A comparison of each process can find a connection without a slot whatever the totals are. */
    const size_t harmless = owners != NULL ? 0 : detector->slots;
    if (connections <= harmless) {
        return true;
    }

    if (!list_connections(detector, &detector->later)) {
        return false;
    }
    connections_intersect(&detector->connections, &detector->later);
    return true;
}

/* Return the highest number that CONFIRMATIONS of the last samples have reached. */
static uint32_t sustained_bypass_count(const struct bypass_detector *detector) {
    uint32_t found[SAMPLES];

    memcpy(found, detector->found, sizeof found);
    qsort(found, SAMPLES, sizeof *found, array_compare_numbers);
    return found[SAMPLES - CONFIRMATIONS];
}

static bool holder_pid_is_known(const json_t *holders) {
    return field_number(json_array_get(holders, 0), "pid") != 0;
}

static json_t *idle_slots_json(const struct holders_found *found, int64_t count,
                               const struct holders *owners) {
    const int64_t since = (clock_read_ms(CLOCK_REALTIME) - found->oldest_ms) / 1000;
    const bool is_stuck = (uint64_t)found->oldest_ms > STUCK_FACTOR * owners->old_ms;

    return json_pack("{s:I, s:I, s:b, s:O}", "count", (json_int_t)count, "since", (json_int_t)since,
                     "stuck", is_stuck, "holders", found->idlers);
}

/* @return the number of connections without a slot */
static uint32_t compare_sockets_with_slots_per_process(struct bypass_detector *detector,
                                                       struct holders *owners) {
    const struct holders_found found =
        match_connections_to_slot_holders(owners, &detector->connections);

    /* Connections that are not in the list can have slots, too. */
    const int64_t idle =
        found.idle - (int64_t)(detector->connections.local + detector->connections.omitted);

    /* A short connection may end before its process is found, so keep an earlier result that names
     * a process rather than only a user. */
    if (holder_pid_is_known(found.holders) ||
        (found.without_slot > 0 && !holder_pid_is_known(detector->holders))) {
        json_decref(detector->holders);
        detector->holders = json_incref(found.holders);
    }

    json_decref(detector->idle);
    /* Idle slots count only if the search before has found some, too. */
    if (idle > 0 && detector->was_idle > 0) {
        detector->idle = idle_slots_json(&found, idle, owners);
    } else {
        detector->idle = NULL;
    }
    detector->was_idle = idle;

    json_decref(found.holders);
    json_decref(found.idlers);
    return (uint32_t)found.without_slot;
}

/* Compare each process at intervals, and also when the last sample has found something that is not
 * confirmed yet. */
static bool should_compare_processes(const struct bypass_detector *detector) {
    if (detector->samples % PER_PROCESS_EVERY == 0) {
        return true;
    }

    const uint32_t last_found = detector->found[(detector->samples - 1) % SAMPLES];
    return last_found > 0 && sustained_bypass_count(detector) == 0;
}

/* Take one sample. @return as bypass_detect_once() */
static json_t *compare_sockets_with_slots(struct bypass_detector *detector) {
    struct holders owners = {.old_ms = detector->sample_idle_ms};
    const bool per_process = should_compare_processes(detector);

    size_t with_slot = 0;
    if (!compare_socket_and_slot_totals(detector, per_process ? &owners : NULL, &with_slot)) {
        free(owners.row);
        memset(detector->found, 0, sizeof detector->found);
        return json_pack("{s:o}", "unknown", text_to_json_string(detector->reason));
    }

    const size_t connections = detector->connections.count;
    const uint32_t slots = detector->slots;
    const uint32_t by_sums = connections > slots ? (uint32_t)connections - slots : 0;
    uint32_t by_process = 0;
    if (per_process) {
        by_process = compare_sockets_with_slots_per_process(detector, &owners);
    }
    free(owners.row);

    detector->found[detector->samples++ % SAMPLES] = MAX(by_process, by_sums);
    const uint32_t count = sustained_bypass_count(detector);
    if (count == 0 && by_process == 0) {
        json_decref(detector->holders);
        detector->holders = json_array();
    }

    /* clang-format off */
    return json_pack("{s:I, s:I, s:I, s:I, s:o, s:O*}",
                     "count", (json_int_t)count,
                     "connections", (json_int_t)with_slot + by_sums,
                     "slots", (json_int_t)slots,
                     "local", (json_int_t)detector->connections.local,
                     "holders", count > 0 ? json_incref(detector->holders) : json_array(),
                     "idle", detector->idle);
    /* clang-format on */
}

/* ---- sampling ---- */

static void run_detector(void *arg) {
    struct bypass_detector *detector = arg;

    (void)pthread_mutex_lock(&detector->lock);
    detector->sample_ignored = detector->ignored;
    detector->sample_idle_ms = detector->idle_ms;
    (void)pthread_mutex_unlock(&detector->lock);

    json_t *found = compare_sockets_with_slots(detector);

    (void)pthread_mutex_lock(&detector->lock);
    json_decref(detector->latest);
    detector->latest = found;
    (void)pthread_mutex_unlock(&detector->lock);
}

static void run_detector_if_due(void *arg) {
    static const uint32_t none[SAMPLES];
    struct bypass_detector *detector = arg;
    const bool calm = detector->was_idle <= 0 && memcmp(detector->found, none, sizeof none) == 0;

    const uint32_t tick = ++detector->ticks;
    if (tick % CALM_EVERY == 0 || !calm) {
        run_detector(detector);
    }
}

struct bypass_detector *bypass_detector_start(const char *name, const char *directory,
                                              const struct conf *conf) {
    struct bypass_detector *detector = create_detector(name, directory, conf);
    if (detector == NULL) {
        return NULL;
    }

    run_detector(detector); /* the result is known from now on */
    if (!periodic_start(&detector->repeat, run_detector_if_due, detector, SAMPLE_MS)) {
        destroy_detector(detector);
        return NULL;
    }
    return detector;
}

json_t *bypass_detector_read(struct bypass_detector *detector) {
    if (detector == NULL) {
        return json_pack("{s:s}", "unknown", "no thread could be started");
    }

    (void)pthread_mutex_lock(&detector->lock);
    json_t *out = json_deep_copy(detector->latest);
    (void)pthread_mutex_unlock(&detector->lock);
    return out;
}

bool bypass_is_suspected(const char *name, const char *directory, const struct conf *conf) {
    struct bypass_detector *detector = create_detector(name, directory, conf);
    if (detector == NULL) {
        return false;
    }

    run_detector(detector);
    const bool is_suspected = detector->found[0] > 0 || detector->was_idle > 0 ||
                              bypass_connection_count(detector->latest) < 0;
    destroy_detector(detector);
    return is_suspected;
}

json_t *bypass_detect_once(const char *name, const char *directory, const struct conf *conf) {
    struct bypass_detector *detector = create_detector(name, directory, conf);
    if (detector == NULL) {
        return NULL;
    }

    run_detector(detector);
    for (int i = 1; i < ONCE_SAMPLES && bypass_connection_count(detector->latest) >= 0; i++) {
        (void)poll(NULL, 0, ONCE_PAUSE_MS);
        run_detector(detector);
    }

    json_t *found = json_incref(detector->latest);
    destroy_detector(detector);
    return found;
}

/* ---- the result for monitoring ---- */

int bypass_connection_count(const json_t *found) {
    const json_t *count = json_object_get(found, "count");
    return json_is_integer(count) ? (int)json_integer_value(count) : -1;
}

static void write_holder(FILE *out, const json_t *holder) {
    if (field_number(holder, "pid") != 0) {
        (void)fprintf(out, "%s (PID %d, user %s)", field_text(holder, "program"),
                      (int)field_number(holder, "pid"), field_text(holder, "user"));
    } else {
        (void)fprintf(out, "user %s", field_text(holder, "user"));
    }

    size_t i;
    json_t *address;
    json_array_foreach(json_object_get(holder, "to"), i, address) {
        const char *to = json_string_value(address);
        (void)fprintf(out, "%s%s", i == 0 ? " to " : ", ", to != NULL ? to : "?");
    }
}

void bypass_format_processes(const json_t *found, char *out, size_t size) {
    FILE *text = fmemopen(out, size, "w");
    size_t i;
    json_t *holder;

    out[0] = '\0';
    json_array_foreach(text != NULL ? json_object_get(found, "holders") : NULL, i, holder) {
        (void)fputs(i > 0 ? "; " : "", text);
        write_holder(text, holder);
    }

    if (text != NULL) {
        (void)fclose(text);
    }
    out[size - 1] = '\0';
}
