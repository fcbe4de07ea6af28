/* SPDX-License-Identifier: MIT */
/*
 * The history of each limit, for the charts of the status page (history.h).
 *
 * Every few seconds the bridge takes a *sample* of all counters. A counter has running totals of
 * its connections and refusals, and their increase since the previous sample is added to the
 * present hour. A *series* is the history of one counter: a ring with the hours of a week, and a
 * ring with its latest samples. Hours are numbered from 1970.
 *
 * There can be far more counters than series. So each series has a *score*, which says how much
 * mail its limit has delayed and admitted. When the table is full, a busier counter replaces the
 * series with the lowest one. The totals of counters without a series are remembered too, to notice
 * when they become active.
 *
 * The hours, but not the latest samples, are stored as text across restarts ("as text", below).
 */
#include "bridge/web/history.h"

#include <inttypes.h>
#include <pthread.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "base/macros.h"
#include "conf/base/sender.h"
#include "shm/util/text.h"

enum {
    STEP_MAX_S = 600, /* a longer time between two samples means that the clock was set */
    HOUR_S = 3600,
    RECENT_SAMPLES = 60,   /* the samples that each series keeps for the small charts */
    STORE_SAMPLES = 60,    /* the history is stored after so many samples */
    RECENT_COUNTERS = 100, /* the most counters of a snapshot that get such charts */
    NEW_HOURS = 24, /* for so long, a new series is also judged by its counter's earlier totals */
    SEEN_ENTRIES = 1 << 20, /* of history.seen */
    DELAY_SHIFT = 32, /* a score has the delays in its upper half, and the connections below */
};

/* A series stores the index of its counter in the segment with 1 added, so that 0 means unknown. */
#define ENCODE_INDEX(index) ((index) + 1)

enum {
    INDEX_UNKNOWN = 0, /* in series.encoded_index */
    NEVER_USED = 0,    /* in series.used_hour: before any real hour */
};

/* What one limit did in one hour. */
struct hour {
    uint32_t sent, refused; /* connections of this host */
    uint32_t longest_wait_ms;
    uint32_t full_s; /* for how long the limit was full, or delayed mail */
};

/* The history of one counter. */
struct series {
    char name[SLOTSHARE_COUNTER_MAX + 1];
    int limit;                /* the counter's limit; negative: it never had one */
    uint64_t takes, refusals; /* the baseline: the counter's totals that the hours include */
    uint64_t used_hour;       /* when it was last used or full under a limit, or NEVER_USED */
    uint64_t score;           /* retention_score() of the whole week */
    uint64_t prior_score;     /* retention_score() of its counter's totals when it was added */
    uint64_t added_hour;
    struct hour hour[HISTORY_HOURS]; /* by the number of the hour % HISTORY_HOURS */
    uint32_t encoded_index;          /* ENCODE_INDEX() of its counter, or INDEX_UNKNOWN */
    struct recent {
        uint32_t sample;            /* the number of the sample, from 1; 0: none */
        uint32_t refused;           /* since the previous sample */
        int in_use, cluster_in_use; /* negative: unknown */
    } recent[RECENT_SAMPLES];       /* the latest samples, by their number % RECENT_SAMPLES */
};

struct history {
    struct history_storage storage;
    /* Held while the text is made and stored, so that an older text cannot replace a newer one. */
    pthread_mutex_t store_lock;
    pthread_mutex_t lock; /* guards what follows */

    uint64_t first_s, latest_s; /* the times of the first and the latest sample; 0: there is none */
    uint64_t step_s;       /* between the last two samples; 0: they did not follow each other */
    struct series *victim; /* the series to replace next; NULL: not known */
    uint32_t samples;      /* since the bridge has started, and so the number of the latest one */

    /* The longest waits on any node, for counters that the present sample has not reached yet. */
    struct cluster_wait {
        char counter[SLOTSHARE_COUNTER_MAX + 1];
        int64_t longest_ms;
    } wait[PROBLEMS_MAX];
    size_t waits;

    size_t series_count;
    struct series *series[HISTORY_COUNTERS]; /* sorted by name; they point into `pool` */
    struct series pool[HISTORY_COUNTERS];    /* the system provides only the memory that is used */

    /* The totals of counters without a series at the last sample, by their index % SEEN_ENTRIES. */
    struct seen {
        uint32_t name_hash, takes, refusals;
    } seen[SEEN_ENTRIES];
};

/* ---- series and their hours ---- */

static uint64_t present_hour(const struct history *history) {
    return history->latest_s / HOUR_S;
}

/* Call this when the ranks of series change, so that the victim is searched for again. */
static void forget_victim(struct history *history) {
    history->victim = NULL;
}

/* Return the score for what a limit did. Delaying mail weighs more than any number of connections.
 * @param delays  its refusals, plus the seconds for which it was full */
static uint64_t retention_score(uint64_t delays, uint64_t sent) {
    return (delays << DELAY_SHIFT) + sent;
}

static void recompute_score(struct series *series) {
    series->score = 0;

    for (unsigned i = 0; i < HISTORY_HOURS; i++) {
        const struct hour *hour = &series->hour[i];
        series->score += retention_score((uint64_t)hour->refused + hour->full_s, hour->sent);
    }
}

/* The clock has gone back by more than an hour. So it was wrong, and so are all hours. */
static void forget_all_hours(struct history *history) {
    for (size_t i = 0; i < history->series_count; i++) {
        memset(history->series[i]->hour, 0, sizeof history->series[i]->hour);
        history->series[i]->used_hour = NEVER_USED;
    }
    history->latest_s = 0;
}

/* Add up the scores of all series: at the start, and whenever an hour has left the week. */
static void recompute_scores(struct history *history) {
    for (size_t i = 0; i < history->series_count; i++) {
        recompute_score(history->series[i]);
    }
}

/* Empty the hours after `previous_hour` up to the present one, whose places in the ring still have
 * the hours of a week ago. */
static void clear_hours_after(struct history *history, uint64_t previous_hour) {
    uint64_t hour = previous_hour;

    for (unsigned cleared = 0; cleared < HISTORY_HOURS && hour < present_hour(history); cleared++) {
        hour++;
        for (size_t i = 0; i < history->series_count; i++) {
            history->series[i]->hour[hour % HISTORY_HOURS] = (struct hour){0};
        }
    }
}

void history_begin_sample(struct history *history, uint64_t now_s) {
    if (now_s + HOUR_S < history->latest_s) {
        forget_all_hours(history);
    }

    /* A clock that was set back a little does not change hours that are past. */
    const uint64_t previous_s = history->latest_s;
    history->samples++;
    history->latest_s = MAX(now_s, previous_s);

    const bool follows_previous =
        previous_s != 0 && history->samples > 1 && history->latest_s - previous_s <= STEP_MAX_S;
    history->step_s = follows_previous ? history->latest_s - previous_s : 0;
    if (previous_s == 0) {
        history->first_s = now_s;
    } else {
        clear_hours_after(history, previous_s / HOUR_S);
    }

    if (history->samples == 1 || previous_s / HOUR_S != present_hour(history)) {
        recompute_scores(history);
    }
    forget_victim(history);
}

static int compare_series_by_name(const void *left, const void *right) {
    return strcmp((*(struct series *const *)left)->name, (*(struct series *const *)right)->name);
}

static int compare_name(const void *name, const void *series) {
    return strcmp(name, (*(struct series *const *)series)->name);
}

static void history_sort_series(struct history *history) {
    qsort(history->series, history->series_count, sizeof(struct series *), compare_series_by_name);
}

static struct series *history_find_series(const struct history *history, const char *name) {
    struct series *const *found = bsearch(name, history->series, history->series_count,
                                          sizeof(struct series *), compare_name);

    return found != NULL ? *found : NULL;
}

/* Return how much a series deserves its place. One without a limit is replaced first. */
static uint64_t eviction_rank(const struct history *history, const struct series *series) {
    const bool is_new = present_hour(history) < series->added_hour + NEW_HOURS;

    if (series->limit < 0) {
        return 0;
    }
    if (is_new && series->prior_score > series->score) {
        return series->prior_score;
    }
    return series->score;
}

/* Return the series with the lowest rank, and among those the one that was used longest ago. */
static struct series *find_eviction_victim(struct history *history) {
    struct series *victim = &history->pool[0];

    for (size_t i = 1; i < HISTORY_COUNTERS; i++) {
        struct series *series = &history->pool[i];
        const uint64_t rank = eviction_rank(history, series);
        const uint64_t victim_rank = eviction_rank(history, victim);

        if (rank < victim_rank || (rank == victim_rank && series->used_hour < victim->used_hour)) {
            victim = series;
        }
    }
    return victim;
}

static bool history_has_free_series(const struct history *history) {
    return history->series_count < HISTORY_COUNTERS;
}

/* Return an empty series, if history_has_free_series(). The caller must name it, and sort the
 * series. */
static struct series *history_take_free_series(struct history *history) {
    history->series[history->series_count] = &history->pool[history->series_count];
    history->series_count++;
    return history->series[history->series_count - 1];
}

/* Empty and return the series with the lowest rank, but only if the new counter's score is higher,
 * or if the old one has neither delayed mail nor been used in this hour.
 * @param score  the retention_score() of the new counter
 * @return NULL: all series stay */
static struct series *evict_series(struct history *history, uint64_t score) {
    struct series *victim = history->victim;
    if (victim == NULL) {
        victim = find_eviction_victim(history);
        history->victim = victim;
    }

    const uint64_t rank = eviction_rank(history, victim);
    if (rank >= score) {
        const bool has_delayed_mail = rank >= retention_score(/* delays = */ 1, /* sent = */ 0);
        if (has_delayed_mail || victim->used_hour >= present_hour(history)) {
            return NULL;
        }
    }

    memset(victim, 0, sizeof *victim);
    forget_victim(history);
    return victim;
}

/* Return an empty series, or NULL. Only a counter with a limit and a score can replace another. */
static struct series *allocate_series(struct history *history, bool is_limited, uint64_t score) {
    if (history_has_free_series(history)) {
        return history_take_free_series(history);
    }
    if (!is_limited || score == 0) {
        return NULL;
    }
    return evict_series(history, score);
}

/* Return true if the limit holds mail back at this sample.
 * @param refused  the refusals since the last sample */
static bool counter_is_full(const struct slotshare_counter_stat *stat, uint32_t refused) {
    if (stat->waiting > 0) {
        return true;
    }
    if (stat->limit > 0 && stat->cluster_in_use >= stat->limit) {
        return true;
    }
    /* A share can be used up below the limit, as when a node is down. */
    return refused > 0 && stat->in_use >= stat->share;
}

/* The hash distinguishes a counter from another one that had its entry of history.seen before. */
static uint32_t hash_counter_name(const char *name) {
    enum { MULTIPLIER = 31 };
    uint32_t hash = 0;

    for (const char *c = name; *c != '\0'; c++) {
        hash = MULTIPLIER * hash + (unsigned char)*c;
    }
    return hash;
}

/* ---- adding a counter to a sample ----
 *
 * series->takes and ->refusals are the *baseline*: the part of the counter's totals that is not to
 * be added to an hour any more.
 *
 *     the series is                  its baseline becomes
 *     added                          the totals at the previous sample: begin_baseline()
 *     restored from text             the stored one, with INDEX_UNKNOWN
 *     sampled with another index     0, because that is a new counter
 *     sampled, after that            the present totals
 */

/* Let a new series count what has happened since the previous sample. If there was none, the totals
 * may cover a long time, so nothing of them counts. */
static void begin_baseline(const struct history *history, struct series *series,
                           const struct slotshare_counter_stat *stat, const struct seen *current,
                           const struct seen *previous) {
    const uint32_t new_takes = history->step_s != 0 ? current->takes - previous->takes : 0;
    series->takes = stat->takes - new_takes;

    const uint32_t new_refusals = history->step_s != 0 ? current->refusals - previous->refusals : 0;
    series->refusals = stat->refusals - new_refusals;
}

static uint32_t increase_over_baseline(uint64_t total, uint64_t baseline) {
    /* A lower total comes from a new segment, which counts from 0. */
    return (uint32_t)(total >= baseline ? total - baseline : total);
}

/* Begin a series for a counter that has none.
 * @return NULL: the counter was not used since the last sample, or the table is full */
static struct series *add_series(struct history *history,
                                 const struct slotshare_counter_stat *stat) {
    const bool is_limited = stat->limit >= 0;
    const struct seen current = {.name_hash = hash_counter_name(stat->name),
                                 .takes = (uint32_t)stat->takes,
                                 .refusals = (uint32_t)stat->refusals};
    struct seen *seen = &history->seen[stat->index % SEEN_ENTRIES];
    const struct seen previous = seen->name_hash == current.name_hash ? *seen : (struct seen){0};

    const bool is_full = counter_is_full(stat, /* refused = */ 0);
    const bool is_active =
        current.takes != previous.takes || current.refusals != previous.refusals || is_full;
    const uint64_t score = retention_score(stat->refusals + (is_full ? 1 : 0), stat->takes);

    struct series *series = NULL;
    if (is_active) {
        series = allocate_series(history, is_limited, score);
    }
    *seen = current;
    if (series == NULL) {
        return NULL;
    }

    memcpy(series->name, stat->name, sizeof series->name);
    series->limit = stat->limit;
    series->used_hour = is_limited ? present_hour(history) : NEVER_USED;
    series->prior_score = score;
    series->added_hour = present_hour(history);

    begin_baseline(history, series, stat, &current, &previous);

    history_sort_series(history);
    return series;
}

/* Add one counter to the present sample. The steps depend on their order: first the series and its
 * baseline are settled, then the increase goes to the hour and the score, and only then do the new
 * totals become the baseline. */
void history_add(struct history *history, const struct slotshare_counter_stat *stat) {
    if (!history->storage.records_senders && counter_is_of_sender(stat->name)) {
        return;
    }

    struct series *series = history_find_series(history, stat->name);
    series = series != NULL ? series : add_series(history, stat);
    if (series == NULL) {
        return;
    }

    /* A counter with another index was evicted from the segment, and counts from 0 again. */
    if (series->encoded_index != INDEX_UNKNOWN &&
        series->encoded_index != ENCODE_INDEX(stat->index)) {
        series->takes = series->refusals = 0;
    }
    series->encoded_index = ENCODE_INDEX(stat->index);

    /* Add what has happened since the last sample to the present hour. */
    struct hour *hour = &series->hour[history->latest_s / HOUR_S % HISTORY_HOURS];
    const uint32_t sent = increase_over_baseline(stat->takes, series->takes);
    const uint32_t refused = increase_over_baseline(stat->refusals, series->refusals);
    const int64_t wait_ms = MIN(stat->longest_wait_ms, UINT32_MAX);
    hour->sent += sent;
    hour->refused += refused;
    hour->longest_wait_ms =
        wait_ms > (int64_t)hour->longest_wait_ms ? (uint32_t)wait_ms : hour->longest_wait_ms;

    /* A limit that is full now counts as full for all the time since the last sample. */
    const uint32_t full_s = counter_is_full(stat, refused) ? (uint32_t)history->step_s : 0;
    hour->full_s += full_s;

    /* With a higher score, this series may no longer be the one to replace next. */
    series->score += retention_score((uint64_t)refused + full_s, sent);
    history->victim = history->victim == series ? NULL : history->victim;

    /* Keep the sample for the small charts, and advance the baseline. */
    series->recent[history->samples % RECENT_SAMPLES] =
        (struct recent){.sample = history->samples,
                        .refused = refused,
                        .in_use = stat->in_use,
                        .cluster_in_use = stat->cluster_in_use};
    series->takes = stat->takes;
    series->refusals = stat->refusals;

    /* A counter that has lost its limit keeps the last one in its history. */
    if (stat->limit >= 0) {
        series->limit = stat->limit;
        series->used_hour = sent > 0 || refused > 0 || counter_is_full(stat, /* refused = */ 0)
                                ? history->latest_s / HOUR_S
                                : series->used_hour;
    }
}

/* ---- as text ----
 *
 * Each line is a letter and numbers, separated by single spaces. Other lines are ignored.
 *
 *     w FIRST_S LATEST_S                             the times of the samples
 *     c LIMIT TAKES REFUSALS USED_HOUR NAME          a series that has a limit
 *     h PLACE SENT REFUSED LONGEST_WAIT_MS FULL_S    an hour of that series, unless it is empty
 *
 * PLACE is the index of the hour in its ring.
 */

/* Each kind of line: the letter for the parser, and the format for the writer. */
#define TIMES_LINE 'w'
#define TIMES_FORMAT "w %" PRIu64 " %" PRIu64 "\n"
#define SERIES_LINE 'c'
#define SERIES_FORMAT "c %d %" PRIu64 " %" PRIu64 " %" PRIu64 " %s\n"
#define HOUR_LINE 'h'
#define HOUR_FORMAT "h %u %u %u %u %u\n"

/* The positions of the numbers in each kind of line. */
enum { TIMES_FIRST, TIMES_LATEST };
enum { SERIES_LIMIT, SERIES_TAKES, SERIES_REFUSALS, SERIES_USED_HOUR, SERIES_NUMBERS };
enum { HOUR_PLACE, HOUR_SENT, HOUR_REFUSED, HOUR_LONGEST_WAIT, HOUR_FULL, HOUR_NUMBERS };

static void write_series(FILE *out, const struct series *series) {
    fprintf(out, SERIES_FORMAT, series->limit, series->takes, series->refusals, series->used_hour,
            series->name);

    for (unsigned i = 0; i < HISTORY_HOURS; i++) {
        const struct hour *hour = &series->hour[i];
        if (memcmp(hour, &(struct hour){0}, sizeof *hour) != 0) {
            fprintf(out, HOUR_FORMAT, i, hour->sent, hour->refused, hour->longest_wait_ms,
                    hour->full_s);
        }
    }
}

char *history_serialize(struct history *history) {
    char *text = NULL;
    size_t size = 0;
    FILE *out = open_memstream(&text, &size);
    if (out == NULL) {
        return NULL;
    }

    (void)pthread_mutex_lock(&history->lock);
    fprintf(out, TIMES_FORMAT, history->first_s, history->latest_s);
    for (size_t i = 0; i < history->series_count; i++) {
        if (history->series[i]->limit >= 0) {
            write_series(out, history->series[i]);
        }
    }
    (void)pthread_mutex_unlock(&history->lock);

    if (fclose(out) != 0) {
        free(text);
        return NULL;
    }
    return text;
}

/* Return the most numbers that a line of this kind has. */
static size_t numbers_in_line(const char *line) {
    return *line == HOUR_LINE ? HOUR_NUMBERS : SERIES_NUMBERS;
}

/* Return true if a space, which precedes each number, is at `rest` and before the line's `end`. */
static bool is_at_separator(const char *rest, const char *end) {
    return rest < end && *rest == ' ';
}

/* Copy the name of a "c" line, which is after the space at `rest`, and ends at `end`. */
static void restore_name(struct series *series, const char *rest, const char *end) {
    const int name_length = (int)(end - rest - 1);

    (void)snprintf(series->name, sizeof series->name, "%.*s", name_length, rest + 1);
}

static bool times_are_valid(uint64_t first_s, uint64_t latest_s) {
    return first_s <= latest_s && latest_s <= UINT32_MAX;
}

/* Take a series for a "c" line, which has a name after its numbers if `has_name`.
 * @return NULL: the line is invalid, or the table is full */
static struct series *allocate_stored_series(struct history *history, uint64_t limit,
                                             bool has_name) {
    if (!has_name || limit > INT32_MAX || !history_has_free_series(history)) {
        return NULL;
    }
    return history_take_free_series(history);
}

/* Fill an empty history from stored text, which is not trusted. An invalid line is skipped, and
 * with a series so are its hours. A last line without a newline is ignored. */
static void restore_from_text(struct history *history, const char *text) {
    struct series *series = NULL; /* the one that the following "h" lines belong to */
    const char *line = text;

    while (true) {
        const char *end = strchr(line, '\n');
        if (end == NULL) {
            break;
        }

        /* Read the numbers after the letter that begins the line. Missing ones are 0. */
        uint64_t number[HOUR_NUMBERS] = {0};
        const char *rest = line + 1;
        for (size_t i = 0; i < numbers_in_line(line) && is_at_separator(rest, end); i++) {
            char *after = NULL;
            number[i] = strtoull(rest, &after, 10);
            rest = after;
        }

        /* Store them as the kind of line demands. Of a series, `rest` now has the name. */
        if (*line == TIMES_LINE && times_are_valid(number[TIMES_FIRST], number[TIMES_LATEST])) {
            history->first_s = number[TIMES_FIRST];
            history->latest_s = number[TIMES_LATEST];
        } else if (*line == SERIES_LINE) {
            series =
                allocate_stored_series(history, number[SERIES_LIMIT], /* has_name = */ rest < end);
            if (series != NULL) {
                *series = (struct series){.limit = (int)number[SERIES_LIMIT],
                                          .takes = number[SERIES_TAKES],
                                          .refusals = number[SERIES_REFUSALS],
                                          .used_hour = number[SERIES_USED_HOUR]};
                restore_name(series, rest, end);
            }
        } else if (*line == HOUR_LINE && series != NULL && number[HOUR_PLACE] < HISTORY_HOURS) {
            series->hour[number[HOUR_PLACE]] =
                (struct hour){.sent = (uint32_t)number[HOUR_SENT],
                              .refused = (uint32_t)number[HOUR_REFUSED],
                              .longest_wait_ms = (uint32_t)number[HOUR_LONGEST_WAIT],
                              .full_s = (uint32_t)number[HOUR_FULL]};
        }
        line = end + 1;
    }

    history_sort_series(history);
}

void history_store(struct history *history) {
    if (history == NULL) {
        return;
    }

    (void)pthread_mutex_lock(&history->store_lock);
    char *text = history_serialize(history);
    if (text != NULL) {
        history->storage.store(history->storage.arg, text);
    }
    (void)pthread_mutex_unlock(&history->store_lock);
    free(text);
}

struct history *history_open(struct history_storage storage) {
    struct history *history = calloc(1, sizeof *history);
    if (history == NULL) {
        return NULL;
    }

    (void)pthread_mutex_init(&history->store_lock, NULL);
    (void)pthread_mutex_init(&history->lock, NULL);
    history->storage = storage;
    restore_from_text(history, storage.text != NULL ? storage.text : "");
    return history;
}

/* ---- samples of the segment, with the waits on other nodes ---- */

void history_lock_and_begin_sample(struct history *history, const struct problem_list *cluster) {
    (void)pthread_mutex_lock(&history->lock);
    history_begin_sample(history, (uint64_t)time(NULL));

    history->waits = 0;
    for (const struct problem *row = cluster->row; row < cluster->row + cluster->count; row++) {
        if (strcmp(row->kind, PROBLEM_WAITS) == 0) {
            struct cluster_wait *wait = &history->wait[history->waits++];
            memcpy(wait->counter, row->about, sizeof wait->counter);
            wait->longest_ms = row->wait_ms;
        }
    }
}

void history_sample_counter(struct history *history, const struct slotshare_counter_stat *stat) {
    for (struct cluster_wait *wait = history->wait; wait < history->wait + history->waits; wait++) {
        if (strcmp(wait->counter, stat->name) == 0) {
            /* Mail waits for this limit on some node. Add that to the sample, and remove the wait
             * from the list. */
            struct slotshare_counter_stat with_wait = *stat;
            with_wait.waiting = 1;
            with_wait.longest_wait_ms = wait->longest_ms;
            history->waits--;
            *wait = history->wait[history->waits];
            history_add(history, &with_wait);
            return;
        }
    }
    history_add(history, stat);
}

/* Add a wait for a limit that has no counter in this segment. It is sampled as a counter that is
 * full, with the index 0 and totals of 0. That sets the baseline to 0, from which the counter will
 * count if it appears here later. Without a series, it also overwrites history->seen[0]. */
static void add_remote_wait(struct history *history, const struct cluster_wait *wait,
                            const struct slotshare_explanation *found) {
    struct slotshare_counter_stat stat = {.limit = found->counter[0].limit,
                                          .cluster_in_use = -1, /* unknown */
                                          .waiting = 1,
                                          .longest_wait_ms = wait->longest_ms};

    memcpy(stat.name, found->counter[0].counter, sizeof stat.name);
    history_add(history, &stat);
}

/* Add the waits that are still in the list, whose counters only other nodes have.
 * @param found  space for the limit of one counter */
static void add_remaining_waits(struct history *history, slotshare *segment,
                                struct slotshare_explanation *found) {
    for (size_t i = 0; i < history->waits; i++) {
        const struct cluster_wait *wait = &history->wait[i];
        if (slotshare_explain_counter(segment, wait->counter, found) == SLOTSHARE_OK) {
            add_remote_wait(history, wait, found);
        }
    }
}

void history_end_sample_and_unlock(struct history *history, slotshare *segment) {
    struct slotshare_explanation found;

    if (segment != NULL) {
        add_remaining_waits(history, segment, &found);
    }

    const bool must_store = history->samples % STORE_SAMPLES == 0;
    (void)pthread_mutex_unlock(&history->lock);
    if (must_store) {
        history_store(history);
    }
}

/* ---- as JSON ---- */

static json_t *hour_json(const struct hour *hour) {
    /* clang-format off */
    return json_pack("{s:I, s:I, s:I, s:I}",
                     "sent", (json_int_t)hour->sent,
                     "refused", (json_int_t)hour->refused,
                     "longest_wait_ms", (json_int_t)hour->longest_wait_ms,
                     "full_s", (json_int_t)hour->full_s);
    /* clang-format on */
}

/* Add up the hours from `first` to `last`.
 * @param by_hour  an array that gets each of them, or NULL */
static struct hour sum_hourly_history(const struct series *series, uint64_t first, uint64_t last,
                                      json_t *by_hour) {
    struct hour sum = {0};

    for (uint64_t i = first; i <= last; i++) {
        const struct hour *hour = &series->hour[i % HISTORY_HOURS];
        sum.sent += hour->sent;
        sum.refused += hour->refused;
        sum.full_s += hour->full_s;
        sum.longest_wait_ms = MAX(hour->longest_wait_ms, sum.longest_wait_ms);

        if (by_hour != NULL) {
            json_t *item = hour_json(hour);
            (void)json_object_set_new(item, "at", json_integer((json_int_t)i * HOUR_S));
            (void)json_array_append_new(by_hour, item);
        }
    }
    return sum;
}

/* A series, and the sum of the hours that were asked for. */
struct series_sum {
    const struct series *series;
    struct hour hour;
};

/* Sort in descending order: by refusals, then by the time at the limit, then by connections. */
static int compare_by_refusals(const void *left, const void *right) {
    const struct hour *a = &((const struct series_sum *)left)->hour;
    const struct hour *b = &((const struct series_sum *)right)->hour;

    if (a->refused != b->refused) {
        return a->refused < b->refused ? 1 : -1;
    }
    if (a->full_s != b->full_s) {
        return a->full_s < b->full_s ? 1 : -1;
    }
    return (a->sent < b->sent) - (a->sent > b->sent);
}

/* Add up the hours from `first` to `last` of each series that has a limit.
 * @param only_name  only of the series with this name; NULL: of all
 * @param by_hour    as in sum_hourly_history()
 * @return the number of entries in `sums` */
static size_t sum_series(const struct history *history, const char *only_name, uint64_t first,
                         uint64_t last, json_t *by_hour, struct series_sum *sums) {
    size_t count = 0;

    for (size_t i = 0; i < history->series_count; i++) {
        if (history->series[i]->limit < 0) {
            continue;
        }
        if (only_name == NULL || strcmp(history->series[i]->name, only_name) == 0) {
            sums[count].series = history->series[i];
            sums[count].hour = sum_hourly_history(history->series[i], first, last, by_hour);
            count++;
        }
    }
    return count;
}

json_t *history_json(struct history *history, unsigned hours, const char *counter) {
    if (history == NULL) {
        return NULL;
    }
    struct series_sum *sums = calloc(HISTORY_COUNTERS, sizeof *sums);
    if (sums == NULL) {
        return NULL;
    }

    const bool is_single = counter != NULL && *counter != '\0';
    json_t *list = json_array();
    json_t *by_hour = is_single ? json_array() : NULL;

    (void)pthread_mutex_lock(&history->lock);
    const uint64_t last = present_hour(history);
    const uint64_t first_wanted = last >= hours ? last - hours + 1 : 0;
    const uint64_t first = MAX(first_wanted, history->first_s / HOUR_S);

    const size_t count =
        sum_series(history, is_single ? counter : NULL, first, last, by_hour, sums);
    qsort(sums, count, sizeof *sums, compare_by_refusals);

    for (size_t i = 0; i < count; i++) {
        json_t *item = hour_json(&sums[i].hour);
        (void)json_object_set_new(item, "name", text_to_json_string(sums[i].series->name));
        (void)json_object_set_new(item, "limit", json_integer(sums[i].series->limit));
        if (is_single) {
            (void)json_object_set(item, "hours", by_hour);
        }
        (void)json_array_append_new(list, item);
    }
    const uint64_t since = MAX(history->first_s, first * HOUR_S);
    (void)pthread_mutex_unlock(&history->lock);

    free(sums);
    json_decref(by_hour);
    return json_pack("{s:I, s:o}", "since", (json_int_t)since, "counters", list);
}

/* Return a new object with one array for each small chart, the oldest sample first. A sample that
 * the series has missed, or an unknown value, is null. */
static json_t *recent_samples_json(const struct history *history, const struct series *series) {
    enum { IN_USE, CLUSTER_IN_USE, REFUSED, CHARTS };
    json_t *list[CHARTS] = {json_array(), json_array(), json_array()};
    const uint32_t last = history->samples;
    const uint32_t first = last > RECENT_SAMPLES ? last - RECENT_SAMPLES + 1 : 1;

    for (uint32_t i = first; i <= last; i++) {
        const struct recent *recent = &series->recent[i % RECENT_SAMPLES];
        const json_int_t value[CHARTS] = {[IN_USE] = recent->in_use,
                                          [CLUSTER_IN_USE] = recent->cluster_in_use,
                                          [REFUSED] = recent->refused};
        for (size_t j = 0; j < CHARTS; j++) {
            const bool is_known = recent->sample == i && value[j] >= 0;
            (void)json_array_append_new(list[j], is_known ? json_integer(value[j]) : json_null());
        }
    }
    return json_pack("{s:o, s:o, s:o}", "in_use", list[IN_USE], "cluster_in_use",
                     list[CLUSTER_IN_USE], "refused", list[REFUSED]);
}

static void add_recent_samples_json(const struct history *history, const char *counter,
                                    json_t *counters) {
    char name[TEXT_ESCAPED(SLOTSHARE_COUNTER_MAX)];
    const struct series *series = history_find_series(history, counter);

    if (series != NULL) {
        text_escape(name, sizeof name, series->name); /* a key must be UTF-8 */
        (void)json_object_set_new(counters, name, recent_samples_json(history, series));
    }
}

json_t *history_recent_json(struct history *history, const struct snapshot *snapshot,
                            const char *counter) {
    json_t *counters = json_object();

    if (history != NULL) {
        (void)pthread_mutex_lock(&history->lock);
        for (size_t i = 0; i < snapshot->counters && i < RECENT_COUNTERS; i++) {
            add_recent_samples_json(history, snapshot->counter[i].stat.name, counters);
        }
        add_recent_samples_json(history, counter, counters);
        (void)pthread_mutex_unlock(&history->lock);
    }
    return json_pack("{s:i, s:o}", "interval_ms", (int)HISTORY_SAMPLE_MS, "counters", counters);
}
