/* SPDX-License-Identifier: MIT */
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

#include "conf/base/array.h"
#include "shm/monitor/bridge_reply.h"
#include "shm/monitor/bypass/socket_owners.h"
#include "shm/monitor/snapshot.h"
#include "shm/system/clock.h"
#include "shm/util/periodic.h"
#include "shm/util/text.h"

enum {
    SAMPLES = 16,      /* the latest samples, which decide together */
    FOUND = 3,         /* so many of them must have found as many connections */
    EACH = 4,          /* each so many samples, compare per process, which reads /proc */
    OLD_MS = 30000,    /* without a configuration: when a slot without a connection is idle */
    STUCK = 10,        /* after so many times of that, its process is not expected to release it */
    FIND_SAMPLES = 10, /* of bypass_detect_once() */
    FIND_PAUSE_MS = 100, /* between these */
    SAMPLE_MS = 250,     /* between the samples of the thread */
    CALM_EACH = 4, /* while nothing is suspect, the thread takes only one of so many samples */
};

struct bypass_detector {
    struct segment_reader own; /* the segment that the caller named; its path tells the directory */
    struct connections connections, later;
    struct ignored now;   /* the ignored networks, shared by `connections` and `later` */
    struct ports further; /* extra ports, also shared by them */
    uint64_t old_now;
    uint32_t found[SAMPLES];
    uint32_t samples;
    uint32_t ticks;    /* of the thread, also those without a sample */
    json_t *holders;   /* the result of the last search for holders */
    json_t *idle;      /* as in the result; NULL: none */
    int64_t was_idle;  /* the slots that were idle at the search before */
    uint32_t slots;    /* the slots in use at the last poll */
    char reason[1024]; /* why that is unknown */
    struct periodic_task repeat;
    pthread_mutex_t lock; /* guards what follows. What is above is of the thread */
    json_t *latest;
    struct ignored ignored;
    uint64_t old_ms;
};

static struct bypass_detector *create_detector(const char *name, const char *directory,
                                               const struct conf *conf) {
    struct bypass_detector *detector = calloc(1, sizeof *detector);
    if (detector != NULL) {
        (void)pthread_mutex_init(&detector->lock, NULL);
        detector->own = (struct segment_reader){.name = name, .directory = directory};
        detector->holders = json_array();
        detector->connections.ignored = detector->later.ignored = &detector->now;
        detector->connections.further = detector->later.further = &detector->further;
        detector->old_ms = OLD_MS;
        bypass_detector_set_ignored_networks(detector, conf);
    }
    return detector;
}

void bypass_detector_set_ignored_networks(struct bypass_detector *detector,
                                          const struct conf *conf) {
    if (detector != NULL && conf != NULL) {
        (void)pthread_mutex_lock(&detector->lock);
        memcpy(detector->ignored.network, conf->ignored, sizeof conf->ignored);
        detector->ignored.count = conf->ignored_count;
        detector->old_ms = conf->clustered ? conf->drain_ms : OLD_MS;
        (void)pthread_mutex_unlock(&detector->lock);
    }
}

static void destroy_detector(struct bypass_detector *detector) {
    connections_free(&detector->connections);
    connections_free(&detector->later);
    json_decref(detector->holders);
    json_decref(detector->idle);
    json_decref(detector->latest);
    segment_reader_close(&detector->own);
    (void)pthread_mutex_destroy(&detector->lock);
    free(detector);
}

/* ---- the slots of all segments ---- */

/* Add up the slots in use of a segment. One that cannot be read may have any number. */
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

/* Add up the slots in use, and find the further ports for the next list of connections.
 * @param owners  add the processes that hold them; NULL: not wanted
 * @return false: detector->reason says why they are unknown */
static bool count_slots_of_all_segments(struct bypass_detector *detector, struct holders *owners) {
    static const char end[] = ".seg";
    struct slotshare_segment_stat stat;
    if (segment_reader_stat(&detector->own, &stat) != SLOTSHARE_OK) {
        (void)snprintf(detector->reason, sizeof detector->reason, "%.*s",
                       (int)strcspn(detector->own.error, "\n"), detector->own.error);
        return false;
    }
    struct gate_report gate;
    gate_report_read(stat.path, &gate);
    detector->connections.omits_connecting = detector->later.omits_connecting =
        gate.state == GATE_RUNS && gate.mode == GATE_DIRECT;
    const char *directory = dirname(stat.path);
    DIR *files = opendir(directory);
    if (files == NULL) {
        (void)snprintf(detector->reason, sizeof detector->reason, "cannot read %s: %s", directory,
                       strerror(errno));
        return false;
    }
    bool good = true;
    detector->slots = detector->further.count = 0;
    for (struct dirent *file; good && (file = readdir(files)) != NULL;) {
        char *dot = strrchr(file->d_name, '.');
        if (dot != NULL && dot - file->d_name <= SLOTSHARE_NAME_MAX && strcmp(dot, end) == 0) {
            *dot = '\0';
            good = count_slots_of_segment(detector, file->d_name, directory, owners);
        } else if (dot != NULL && strcmp(dot, PORT_FILE_ENDING) == 0) {
            (void)smtp_ports_add(&detector->further, strtoul(file->d_name, NULL, 10));
        }
    }
    (void)closedir(files);
    return good;
}

/* ---- the comparison ---- */

/* Keep the connections that were open while the slots were counted, unless the sums are enough.
 * @param owners     as for count_slots_of_all_segments()
 * @param with_slot  set to how many of all connections the slots are enough for. These include the
 *                   ones that have ended meanwhile, which on a slow machine can be all */
static bool compare_socket_and_slot_totals(struct bypass_detector *detector, struct holders *owners,
                                           size_t *with_slot) {
    if (!connections_list_from_kernel(&detector->connections, detector->reason,
                                      sizeof detector->reason) ||
        !count_slots_of_all_segments(detector, owners)) {
        return false;
    }
    const size_t all = detector->connections.count;
    *with_slot = all < detector->slots ? all : detector->slots;
    if (all > (owners != NULL ? 0 : detector->slots)) {
        if (!connections_list_from_kernel(&detector->later, detector->reason,
                                          sizeof detector->reason)) {
            return false;
        }
        connections_intersect(&detector->connections, &detector->later);
    }
    return true;
}

/* Return the highest number that FOUND of the last polls have reached. */
static uint32_t sustained_bypass_count(const struct bypass_detector *detector) {
    uint32_t found[SAMPLES];
    memcpy(found, detector->found, sizeof found);
    qsort(found, SAMPLES, sizeof *found, array_compare_numbers);
    return found[SAMPLES - FOUND];
}

static bool holder_pid_is_known(const json_t *holders) {
    return field_number(json_array_get(holders, 0), "pid") != 0;
}

/* Compare each process. A short connection may end before its process is found, so keep an earlier
 * result that is better. @return the number of connections without a slot */
static uint32_t compare_sockets_with_slots_per_process(struct bypass_detector *detector,
                                                       struct holders *owners) {
    const struct holders_found found =
        match_connections_to_slot_holders(owners, &detector->connections);
    /* Connections that are not in the list can have slots, too. */
    const int64_t idle =
        found.idle - (int64_t)(detector->connections.local + detector->connections.omitted);
    if (holder_pid_is_known(found.holders) ||
        (found.without_slot > 0 && !holder_pid_is_known(detector->holders))) {
        json_decref(detector->holders);
        detector->holders = json_incref(found.holders);
    }
    json_decref(detector->idle);
    detector->idle =
        idle > 0 && detector->was_idle > 0
            ? json_pack("{s:I, s:I, s:b, s:O}", "count", (json_int_t)idle, "since",
                        (json_int_t)((clock_read_ms(CLOCK_REALTIME) - found.oldest_ms) / 1000),
                        "stuck", (uint64_t)found.oldest_ms > STUCK * owners->old_ms, "holders",
                        found.idlers)
            : NULL;
    detector->was_idle = idle;
    json_decref(found.holders);
    json_decref(found.idlers);
    return (uint32_t)found.without_slot;
}

/* @return as bypass_detect_once() */
static json_t *compare_sockets_with_slots(struct bypass_detector *detector) {
    struct holders owners = {.old_ms = detector->old_now};
    const bool each =
        detector->samples % EACH == 0 || (detector->found[(detector->samples - 1) % SAMPLES] > 0 &&
                                          sustained_bypass_count(detector) == 0);
    size_t with_slot = 0;
    if (!compare_socket_and_slot_totals(detector, each ? &owners : NULL, &with_slot)) {
        free(owners.row);
        memset(detector->found, 0, sizeof detector->found);
        return json_pack("{s:o}", "unknown", text_to_json_string(detector->reason));
    }
    const size_t connections = detector->connections.count;
    const uint32_t slots = detector->slots;
    const uint32_t by_sums = connections > slots ? (uint32_t)connections - slots : 0;
    const uint32_t by_process =
        each ? compare_sockets_with_slots_per_process(detector, &owners) : 0;
    free(owners.row);
    detector->found[detector->samples++ % SAMPLES] = by_process > by_sums ? by_process : by_sums;
    const uint32_t count = sustained_bypass_count(detector);
    if (count == 0 && by_process == 0) {
        json_decref(detector->holders);
        detector->holders = json_array();
    }
    return json_pack("{s:I, s:I, s:I, s:I, s:o, s:O*}", "count", (json_int_t)count, "connections",
                     (json_int_t)with_slot + by_sums, "slots", (json_int_t)slots, "local",
                     (json_int_t)detector->connections.local, "holders",
                     count > 0 ? json_incref(detector->holders) : json_array(), "idle",
                     detector->idle);
}

static void run_detector(void *arg) {
    struct bypass_detector *detector = arg;
    (void)pthread_mutex_lock(&detector->lock);
    detector->now = detector->ignored;
    detector->old_now = detector->old_ms;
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
    if (++detector->ticks % CALM_EACH == 0 || !calm) {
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
    for (int i = 1; i < FIND_SAMPLES && bypass_connection_count(detector->latest) >= 0; i++) {
        (void)poll(NULL, 0, FIND_PAUSE_MS);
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

void bypass_format_processes(const json_t *found, char *out, size_t size) {
    FILE *text = fmemopen(out, size, "w");
    size_t i;
    size_t j;
    json_t *holder;
    json_t *address;
    out[0] = '\0';
    json_array_foreach(text != NULL ? json_object_get(found, "holders") : NULL, i, holder) {
        (void)fputs(i > 0 ? "; " : "", text);
        if (field_number(holder, "pid") != 0) {
            (void)fprintf(text, "%s (PID %d, user %s)", field_text(holder, "program"),
                          (int)field_number(holder, "pid"), field_text(holder, "user"));
        } else {
            (void)fprintf(text, "user %s", field_text(holder, "user"));
        }
        json_array_foreach(json_object_get(holder, "to"), j, address) {
            const char *to = json_string_value(address);
            (void)fprintf(text, "%s%s", j == 0 ? " to " : ", ", to != NULL ? to : "?");
        }
    }
    if (text != NULL) {
        (void)fclose(text);
    }
    out[size - 1] = '\0';
}
