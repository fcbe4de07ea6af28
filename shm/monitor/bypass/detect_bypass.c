/* SPDX-License-Identifier: MIT */
/*
 * Detect SMTP connections without a slot, and slots without a connection. The header explains why
 * the comparison is sound.
 *
 * A *sample* lists the connections, counts the slots of all segments, and lists the connections
 * again. Each sample compares the totals, and some also compare each process (socket_owners.h). A
 * single sample can be wrong, so a number is reported only when CONFIRMATIONS of the last SAMPLES
 * have reached it.
 *
 * A long-running program takes samples in a thread, and reads the latest result under the
 * detector's lock. Other programs take a few samples themselves.
 */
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
    struct connections connections;  /* listed before the slots are counted */
    struct connections later;        /* listed after that */
    struct ignored sample_ignored;   /* this sample's copy of `ignored`, for both lists */
    struct ports further_ports;      /* further SMTP ports, for both lists */
    uint64_t sample_idle_ms;         /* this sample's copy of `idle_ms` */
    uint32_t recent_counts[SAMPLES]; /* a ring: the connections without a slot in each sample */
    uint32_t sample_count;           /* modulo SAMPLES, the next place in that ring */
    uint32_t ticks;                  /* the wake-ups of the thread, also those without a sample */
    json_t *bypassers;   /* "holders" of the result, from a comparison of each process */
    json_t *idle_report; /* "idle" of the result; NULL: no slot is idle */
    int64_t
        last_idle_count; /* idle slots at the last comparison of each process; can be negative */
    uint32_t slots;      /* the slots in use at the last sample */
    char reason[1024];   /* why the last sample has failed */
    struct periodic_task repeat;

    pthread_mutex_t lock; /* guards what follows */
    json_t *latest;       /* the result of the last sample */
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
    detector->bypassers = json_array();
    detector->later.ignored = &detector->sample_ignored;
    detector->connections.ignored = &detector->sample_ignored;
    detector->later.further = &detector->further_ports;
    detector->connections.further = &detector->further_ports;
    detector->idle_ms = IDLE_MS;
    bypass_detector_configure(detector, conf);
    return detector;
}

void bypass_detector_configure(struct bypass_detector *detector, const struct conf *conf) {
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
    json_decref(detector->bypassers);
    json_decref(detector->idle_report);
    json_decref(detector->latest);
    segment_reader_close(&detector->segment);
    (void)pthread_mutex_destroy(&detector->lock);
    free(detector);
}

/* ---- the slots of all segments ---- */

/* Add the slots in use of a segment to detector->slots, and its processes to `owners`, unless
 * that is NULL. Return false, and set detector->reason, if the segment cannot be read. */
static bool count_slots_of_segment(struct bypass_detector *detector, const char *name,
                                   const char *directory, struct slot_owners *owners) {
    struct segment_reader source = {.name = name, .directory = directory};
    struct slotshare_segment_stat stat;

    const int code = segment_reader_stat(&source, &stat);
    if (code == SLOTSHARE_OK) {
        detector->slots += stat.slots_used;
        if (owners != NULL) {
            socket_owners_add_segment(owners, source.handle);
        }
    } else if (code != SLOTSHARE_ENOSEGMENT) { /* a segment that was just removed has no slots */
        (void)snprintf(detector->reason, sizeof detector->reason,
                       "the slots of segment %s are not known: %.*s", name,
                       (int)strcspn(source.error, "\n"), source.error);
    }

    segment_reader_close(&source);
    return code == SLOTSHARE_OK || code == SLOTSHARE_ENOSEGMENT;
}

/* Handle one file of the segments' directory. For NAME.seg, count the slots of that segment, and
 * cut the ending off `name`. For NUMBER.port, note a further SMTP port. Return false if a
 * segment cannot be read. */
static bool read_directory_entry(struct bypass_detector *detector, char *name,
                                 const char *directory, struct slot_owners *owners) {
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

static void omit_connecting_if_gate_holds_syns(struct bypass_detector *detector,
                                               const struct gate_report *gate) {
    const bool gate_holds_syns = gate->state == GATE_RUNS && gate->mode == GATE_DIRECT;
    detector->later.omits_connecting = gate_holds_syns;
    detector->connections.omits_connecting = gate_holds_syns;
}

/* Add up the slots in use, and update the settings for the next list of connections: the further
 * ports, and whether a gate holds back SYNs. So the first list of a sample has the settings that
 * the previous sample has read, or none.
 * @param owners  add the processes that hold them; NULL: not wanted
 * @return false: detector->reason says why they are unknown */
static bool read_slots_and_list_settings(struct bypass_detector *detector,
                                         struct slot_owners *owners) {
    struct slotshare_segment_stat stat;
    if (segment_reader_stat(&detector->segment, &stat) != SLOTSHARE_OK) {
        (void)snprintf(detector->reason, sizeof detector->reason, "%.*s",
                       (int)strcspn(detector->segment.error, "\n"), detector->segment.error);
        return false;
    }

    struct gate_report gate;
    gate_report_read(stat.path, &gate);
    omit_connecting_if_gate_holds_syns(detector, &gate);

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
    while (ok) {
        struct dirent *file = readdir(files);
        if (file == NULL) {
            break;
        }
        ok = read_directory_entry(detector, file->d_name, directory, owners);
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
 * @param owners     as for read_slots_and_list_settings()
 * @param with_slot  set to how many of all connections the slots are enough for. These include the
 *                   ones that have ended meanwhile, which on a slow machine can be all */
static bool read_connections_and_slots(struct bypass_detector *detector, struct slot_owners *owners,
                                       size_t *with_slot) {
    if (!list_connections(detector, &detector->connections) ||
        !read_slots_and_list_settings(detector, owners)) {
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
    uint32_t sorted[SAMPLES];

    memcpy(sorted, detector->recent_counts, sizeof sorted);
    qsort(sorted, SAMPLES, sizeof *sorted, array_compare_numbers);
    return sorted[SAMPLES - CONFIRMATIONS];
}

static bool first_pid_is_known(const json_t *processes) {
    return field_number(json_array_get(processes, 0), "pid") != 0;
}

static json_t *idle_slots_json(const struct socket_match *match, int64_t count,
                               const struct slot_owners *owners) {
    const int64_t since = (clock_read_ms(CLOCK_REALTIME) - match->oldest_ms) / 1000;
    const bool is_stuck = (uint64_t)match->oldest_ms > STUCK_FACTOR * owners->idle_after_ms;

    /* clang-format off */
    return json_pack("{s:I, s:I, s:b, s:O}",
                     "count", (json_int_t)count,
                     "since", (json_int_t)since,
                     "stuck", is_stuck,
                     "holders", match->idle_owners);
    /* clang-format on */
}

/* Only these two functions replace detector->bypassers. A short connection may end before its
 * process is found, so keep an earlier result that names a process rather than only a user. */
static void update_bypassers(struct bypass_detector *detector, const struct socket_match *match) {
    if (first_pid_is_known(match->bypassers) ||
        (match->without_slot > 0 && !first_pid_is_known(detector->bypassers))) {
        json_decref(detector->bypassers);
        detector->bypassers = json_incref(match->bypassers);
    }
}

static void forget_bypassers(struct bypass_detector *detector) {
    json_decref(detector->bypassers);
    detector->bypassers = json_array();
}

static void update_idle_report(struct bypass_detector *detector, const struct socket_match *match,
                               int64_t idle, const struct slot_owners *owners) {
    json_decref(detector->idle_report);
    /* Idle slots count only if the comparison before has found some, too. */
    if (idle > 0 && detector->last_idle_count > 0) {
        detector->idle_report = idle_slots_json(match, idle, owners);
    } else {
        detector->idle_report = NULL;
    }
    detector->last_idle_count = idle;
}

/* Match the connections against the slots of each process, and update `bypassers`, `idle_report`
 * and `last_idle_count`. Return the number of connections without a slot. */
static uint32_t compare_sockets_with_slots_per_process(struct bypass_detector *detector,
                                                       struct slot_owners *owners) {
    const struct socket_match match = socket_owners_match(owners, &detector->connections);

    /* Connections that are not in the list can have slots, too. */
    const int64_t idle =
        match.idle_slots - (int64_t)(detector->connections.local + detector->connections.omitted);

    update_bypassers(detector, &match);
    update_idle_report(detector, &match, idle, owners);

    json_decref(match.bypassers);
    json_decref(match.idle_owners);
    return (uint32_t)match.without_slot;
}

/* Compare each process at intervals, and also when the last sample has found something that is not
 * confirmed yet. */
static bool should_compare_processes(const struct bypass_detector *detector) {
    if (detector->sample_count % PER_PROCESS_EVERY == 0) {
        return true;
    }

    const uint32_t last_found = detector->recent_counts[(detector->sample_count - 1) % SAMPLES];
    return last_found > 0 && sustained_bypass_count(detector) == 0;
}

/* Compare once, and enter the count into the ring. Return a new result, as bypass_detect_once()
 * does. A failure discards the earlier counts. */
static json_t *compare_sockets_with_slots(struct bypass_detector *detector) {
    struct slot_owners owners = {.idle_after_ms = detector->sample_idle_ms};
    const bool per_process = should_compare_processes(detector);

    size_t with_slot = 0;
    if (!read_connections_and_slots(detector, per_process ? &owners : NULL, &with_slot)) {
        free(owners.row);
        memset(detector->recent_counts, 0, sizeof detector->recent_counts);
        return json_pack("{s:o}", "unknown", text_to_json_string(detector->reason));
    }

    const size_t connections = detector->connections.count;
    const uint32_t slots = detector->slots;
    const uint32_t beyond_slots = connections > slots ? (uint32_t)connections - slots : 0;
    uint32_t by_process = 0;
    if (per_process) {
        by_process = compare_sockets_with_slots_per_process(detector, &owners);
    }
    free(owners.row);

    const uint32_t place = detector->sample_count % SAMPLES;
    detector->sample_count++;
    detector->recent_counts[place] = MAX(by_process, beyond_slots);

    const uint32_t count = sustained_bypass_count(detector);
    if (count == 0 && by_process == 0) {
        forget_bypassers(detector);
    }

    /* `connections` can lack those that have ended during the sample, but `with_slot` has them. */
    const json_int_t all_connections = (json_int_t)with_slot + beyond_slots;

    /* clang-format off */
    return json_pack("{s:I, s:I, s:I, s:I, s:o, s:O*}",
                     "count", (json_int_t)count,
                     "connections", all_connections,
                     "slots", (json_int_t)slots,
                     "local", (json_int_t)detector->connections.local,
                     "holders", count > 0 ? json_incref(detector->bypassers) : json_array(),
                     "idle", detector->idle_report);
    /* clang-format on */
}

/* ---- sampling ---- */

/* Compare with the current settings, and replace detector->latest by the result. */
static void take_sample(void *arg) {
    struct bypass_detector *detector = arg;

    (void)pthread_mutex_lock(&detector->lock);
    detector->sample_ignored = detector->ignored;
    detector->sample_idle_ms = detector->idle_ms;
    (void)pthread_mutex_unlock(&detector->lock);

    json_t *result = compare_sockets_with_slots(detector);

    (void)pthread_mutex_lock(&detector->lock);
    json_decref(detector->latest);
    detector->latest = result;
    (void)pthread_mutex_unlock(&detector->lock);
}

/* The periodic task of the thread. It skips most samples while the recent ones have found
 * nothing. */
static void take_sample_if_due(void *arg) {
    static const uint32_t none[SAMPLES];
    struct bypass_detector *detector = arg;
    const bool calm =
        detector->last_idle_count <= 0 && memcmp(detector->recent_counts, none, sizeof none) == 0;

    const uint32_t tick = ++detector->ticks;
    if (tick % CALM_EVERY == 0 || !calm) {
        take_sample(detector);
    }
}

struct bypass_detector *bypass_detector_start(const char *name, const char *directory,
                                              const struct conf *conf) {
    struct bypass_detector *detector = create_detector(name, directory, conf);
    if (detector == NULL) {
        return NULL;
    }

    take_sample(detector); /* the result is known from now on */
    if (!periodic_start(&detector->repeat, take_sample_if_due, detector, SAMPLE_MS)) {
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

    take_sample(detector);
    const bool is_suspected = detector->recent_counts[0] > 0 || detector->last_idle_count > 0 ||
                              bypass_connection_count(detector->latest) < 0;
    destroy_detector(detector);
    return is_suspected;
}

json_t *bypass_detect_once(const char *name, const char *directory, const struct conf *conf) {
    struct bypass_detector *detector = create_detector(name, directory, conf);
    if (detector == NULL) {
        return NULL;
    }

    /* Stop early if the result is unknown. */
    take_sample(detector);
    for (int i = 1; i < ONCE_SAMPLES && bypass_connection_count(detector->latest) >= 0; i++) {
        (void)poll(NULL, 0, ONCE_PAUSE_MS);
        take_sample(detector);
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

static void write_process(FILE *out, const json_t *process) {
    if (field_number(process, "pid") != 0) {
        (void)fprintf(out, "%s (PID %d, user %s)", field_text(process, "program"),
                      (int)field_number(process, "pid"), field_text(process, "user"));
    } else {
        (void)fprintf(out, "user %s", field_text(process, "user"));
    }

    size_t i;
    json_t *address;
    json_array_foreach(json_object_get(process, "to"), i, address) {
        const char *to = json_string_value(address);
        (void)fprintf(out, "%s%s", i == 0 ? " to " : ", ", to != NULL ? to : "?");
    }
}

void bypass_format_processes(const json_t *found, char *out, size_t size) {
    FILE *text = fmemopen(out, size, "w");
    size_t i;
    json_t *process;

    out[0] = '\0';
    json_array_foreach(text != NULL ? json_object_get(found, "holders") : NULL, i, process) {
        (void)fputs(i > 0 ? "; " : "", text);
        write_process(text, process);
    }

    if (text != NULL) {
        (void)fclose(text);
    }
    out[size - 1] = '\0';
}
