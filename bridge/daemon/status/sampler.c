/* SPDX-License-Identifier: MIT */
/*
 * The thread that scans the segment and the host for problems, and feeds the history. The main loop
 * exchanges results with it under a mutex. Each pass of take_sample() has these steps:
 *
 * - It reads a snapshot of the segment. If a sample of the history is due, the same scan feeds
 *   that.
 * - It detects the problems in the snapshot.
 * - It adds the problems of the host: of its mail servers, configuration files and clock. Those
 *   checks can be expensive, so most passes use their last result.
 * - It hands the problems, and new reports of mail, to the main loop.
 */
#include "bridge/daemon/status/sampler.h"

#include <pthread.h>
#include <stdlib.h>
#include <time.h>

#include "base/macros.h"
#include "bridge/web/history.h"
#include "bridge/web/web.h"
#include "shm/monitor/bypass/detect_bypass.h"
#include "shm/monitor/health/clock_jump.h"
#include "shm/monitor/health/host.h"
#include "shm/system/clock.h"
#include "shm/util/json_fields.h"
#include "shm/util/periodic.h"

enum {
    PAUSE_MS = 1000, /* between two passes */
    /* A problem of the host is reported after this time. A restart of a mail server takes less. */
    HOST_PROBLEM_AFTER_S = 10,
    /* The host checks rest for so many times their CPU time, which grows with the file. */
    HOST_REST_FACTOR = 100,
    HOST_INTERVAL_MS = HOST_PROBLEM_AFTER_S * 1000, /* between host checks that find nothing */
    COUNTERS_MAX = 1000, /* counters that delay mail, from which problems are chosen */
};

struct sampler {
    struct sampler_options options;
    struct periodic_task task;
    struct segment_reader source;
    struct snapshot snapshot;
    struct problem_list found;     /* the result of the present pass */
    struct problem_list of_host;   /* what the last host checks have added, and since when */
    int64_t history_due, host_due; /* times of clock_ms() */
    int64_t host_checked;          /* time of the last host checks, in seconds since 1970 */

    /* The fields above belong to the thread. The lock guards those below. */
    pthread_mutex_t lock;
    struct problem_list latest;  /* the result of the last pass, for the main loop */
    struct problem_list cluster; /* the problems of all nodes, from the main loop */
    struct mail_reports mail; /* of the services that hold slots, until the main loop takes them */
    bool has_new_mail;
    json_t *pauses; /* for sampler_copy_pauses() */
};

static void add_to_history(const struct slotshare_counter_stat *stat, void *history) {
    history_sample_counter(history, stat);
}

/* Read the segment into sampler->snapshot, and add a sample of each counter to the history.
 * @param history  NULL: it gets no sample this time
 * @return as snapshot_read() */
static int scan_segment(struct sampler *sampler, struct history *history) {
    struct snapshot_choice choice = {.problem = true, .max_counters = COUNTERS_MAX};
    struct slotshare_segment_stat stat;

    if (history == NULL || segment_reader_stat(&sampler->source, &stat) != SLOTSHARE_OK) {
        return snapshot_read(&sampler->source, &choice, &sampler->snapshot);
    }

    choice.visit = add_to_history;
    choice.arg = history;

    /* The history needs the problems of the cluster. `found` is free to hold a copy, because this
     * pass has not begun to fill it. */
    (void)pthread_mutex_lock(&sampler->lock);
    problem_list_copy(&sampler->found, &sampler->cluster);
    (void)pthread_mutex_unlock(&sampler->lock);

    history_lock_and_begin_sample(history, &sampler->found);
    const int result = snapshot_read(&sampler->source, &choice, &sampler->snapshot);
    history_end_sample_and_unlock(history, sampler->source.handle);
    return result;
}

/* Remove the problems of the segment (sampler->found) from a list, so that those of the host are
 * left, and give each the time of its first sighting. */
static void keep_and_date_host_problems(struct sampler *sampler, struct problem_list *problems) {
    /* Go backwards, because removing a row moves those after it. */
    size_t i = problems->count;
    while (i > 0) {
        i--;
        struct problem *row = &problems->row[i];
        const struct problem *old =
            problem_list_find(&sampler->of_host, row->kind, NULL, row->about);
        row->since = old != NULL ? MIN(old->since, time(NULL)) : time(NULL);
        if (problem_list_find(&sampler->found, row->kind, NULL, row->about) != NULL) {
            problem_remove(problems, row);
        }
    }
}

/* Run the checks of the host, store their problems in sampler->of_host, and set when they are
 * due again. */
static void check_host(struct sampler *sampler) {
    const int64_t cpu_began_ms = clock_read_ms(CLOCK_THREAD_CPUTIME_ID);
    const struct snapshot *snapshot = &sampler->snapshot;
    struct problem_list problems = sampler->found;

    host_check_mail_servers(snapshot->segment.stat.path, snapshot, &problems);
    host_check_files(snapshot, /* is_confined = */ true, &problems);
    host_check_clock(snapshot->handle, &problems);

    keep_and_date_host_problems(sampler, &problems);
    problem_list_copy(&sampler->of_host, &problems);
    sampler->host_checked = time(NULL);

    /* While there is a problem, check again as soon as the cost allows. */
    const int64_t rest_ms =
        HOST_REST_FACTOR * (clock_read_ms(CLOCK_THREAD_CPUTIME_ID) - cpu_began_ms);
    sampler->host_due = clock_ms() + MAX(rest_ms, problems.count > 0 ? 0 : HOST_INTERVAL_MS);
}

/* Check the host if that is due, and add the problems that have lasted to sampler->found. */
static void add_lasting_host_problems(struct sampler *sampler) {
    if (clock_ms() >= sampler->host_due) {
        check_host(sampler);
    }

    for (size_t i = 0; i < sampler->of_host.count; i++) {
        if (sampler->host_checked - sampler->of_host.row[i].since >= HOST_PROBLEM_AFTER_S) {
            problem_insert(&sampler->found, &sampler->of_host.row[i]);
        }
    }
}

/* Make the object of sampler_copy_pauses(). The ways of sending take a look at all processes, and
 * matter only during a pause. */
static json_t *describe_pauses(const struct snapshot *snapshot) {
    json_t *until = json_object();
    size_t i;
    const json_t *pause;

    json_array_foreach(snapshot->pauses, i, pause) {
        (void)json_object_set_new(until, field_text(pause, "pause"),
                                  json_integer(field_number(pause, "until")));
    }

    const bool needs_ways = json_object_size(until) > 0 && snapshot->segment.stat.clustered;
    return json_pack("{s:o, s:o*}", "until", until, "ways",
                     needs_ways ? host_list_ways_of_sending(snapshot) : NULL);
}

/* Store the problems of this pass for the main loop, and the reports of mail if they have changed.
 * @param old_mail_digest  the digest of the reports of mail before this pass */
static void hand_results_to_main_loop(struct sampler *sampler, uint32_t old_mail_digest) {
    const struct snapshot *snapshot = &sampler->snapshot;
    json_t *pauses = describe_pauses(snapshot);

    (void)pthread_mutex_lock(&sampler->lock);
    json_decref(sampler->pauses);
    sampler->pauses = pauses;
    problem_list_copy(&sampler->latest, &sampler->found);
    if (snapshot->reports.digest != old_mail_digest && snapshot->segment.stat.clustered) {
        mail_reports_copy(&sampler->mail, &snapshot->reports);
        sampler->has_new_mail = true;
    }
    (void)pthread_mutex_unlock(&sampler->lock);
}

static void take_sample(void *arg) {
    struct sampler *sampler = arg;
    struct snapshot *snapshot = &sampler->snapshot;

    const bool history_is_due = clock_ms() >= sampler->history_due;
    if (history_is_due) {
        sampler->history_due = clock_ms() + HISTORY_SAMPLE_MS;
    }

    const uint32_t old_mail_digest = snapshot->reports.digest;
    if (scan_segment(sampler, history_is_due ? sampler->options.history : NULL) == SLOTSHARE_OK) {
        const struct slotshare_segment_stat *stat = &snapshot->segment.stat;
        snapshot->without_slot = bypass_detector_read(sampler->options.detector);
        problem_list_init(&sampler->found, stat->clustered ? stat->node : "");
        problems_detect_in_segment(snapshot, PROBLEM_WAIT_MS, &sampler->found);
        add_lasting_host_problems(sampler);
    } else {
        problem_list_init(&sampler->found, "");
        mail_reports_clear(&snapshot->reports);
    }

    hand_results_to_main_loop(sampler, old_mail_digest);
    if (history_is_due) {
        web_sample_counter_totals(sampler->options.web);
    }
}

struct sampler *sampler_start(const struct sampler_options *options) {
    struct sampler *sampler = calloc(1, sizeof *sampler);

    if (sampler == NULL) {
        return NULL;
    }

    sampler->options = *options;
    sampler->source =
        (struct segment_reader){.name = options->name, .directory = options->directory};
    (void)pthread_mutex_init(&sampler->lock, NULL);
    if (!periodic_start(&sampler->task, take_sample, sampler, PAUSE_MS)) {
        free(sampler);
        return NULL;
    }
    return sampler;
}

void sampler_get_problems(struct sampler *sampler, struct problem_list *out) {
    if (sampler != NULL) {
        (void)pthread_mutex_lock(&sampler->lock);
        problem_list_copy(out, &sampler->latest);
        (void)pthread_mutex_unlock(&sampler->lock);
    }
}

json_t *sampler_copy_pauses(struct sampler *sampler) {
    if (sampler == NULL) {
        return NULL;
    }

    (void)pthread_mutex_lock(&sampler->lock);
    json_t *copy = json_deep_copy(sampler->pauses);
    (void)pthread_mutex_unlock(&sampler->lock);
    return copy;
}

bool sampler_take_mail_reports(struct sampler *sampler, struct mail_reports *out) {
    if (sampler == NULL) {
        return false;
    }

    (void)pthread_mutex_lock(&sampler->lock);
    const bool is_new = sampler->has_new_mail;
    if (is_new) {
        mail_reports_clear(out);
        *out = sampler->mail;
        sampler->mail = (struct mail_reports){0};
        sampler->has_new_mail = false;
    }
    (void)pthread_mutex_unlock(&sampler->lock);
    return is_new;
}

void sampler_set_cluster_problems(struct sampler *sampler, const struct problem_list *problems) {
    if (sampler != NULL) {
        (void)pthread_mutex_lock(&sampler->lock);
        problem_list_copy(&sampler->cluster, problems);
        (void)pthread_mutex_unlock(&sampler->lock);
    }
}
