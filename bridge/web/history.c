/* SPDX-License-Identifier: MIT */
/* The hourly history of each limit (history.h): add up the samples, choose which limits to keep
 * when there are too many, store them as text, and convert them to JSON. */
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
    STEP_MAX_S = 600, /* a longer time between two readings means that the clock was set */
    HOUR_S = 3600,
    RECENT = 60,           /* the readings that each series keeps for the small charts */
    STORE_READINGS = 60,   /* the history is stored after so many readings */
    RECENT_COUNTERS = 100, /* the most counters of a snapshot that get such charts */
    NEW_HOURS = 24, /* for so long, a new series is also judged by its counter's earlier totals */
    SEEN = 1 << 20, /* the entries of history.seen */
};

/* What one limit did in one hour. */
struct hour {
    uint32_t sent, refused, longest_wait_ms, full_s;
};

/* The history of one counter. */
struct series {
    char name[SLOTSHARE_COUNTER_MAX + 1];
    int limit;                /* the counter's limit; -1: it never had one */
    uint64_t takes, refusals; /* the counter's totals at the last reading */
    uint64_t used;            /* hour of the last connection, since 1970; 0: without a limit */
    uint64_t score;           /* retention_score() of the whole week */
    uint64_t prior_score;     /* retention_score() of its counter's totals when it was added */
    uint64_t added;           /* the hour in which it was added, since 1970 */
    struct hour hour[HISTORY_HOURS]; /* by the hour since 1970 % HISTORY_HOURS */
    uint32_t entry;                  /* the index of its counter + 1; 0: unknown */
    struct recent {
        uint32_t reading; /* the number of the reading; 0: none */
        uint32_t refused;
        int in_use, cluster_in_use;
    } recent[RECENT]; /* the latest readings, by their number % RECENT */
};

struct history {
    struct history_storage storage;
    pthread_mutex_t storing; /* held while the text is made and stored, so the latest one stays */
    pthread_mutex_t lock;    /* guards what follows */
    uint64_t since, now; /* the times of the first and the latest reading, in seconds since 1970 */
    uint64_t
        step; /* the seconds between the last two readings; 0: they did not follow each other */
    struct series *victim; /* the series to replace next; NULL: not known */
    uint32_t readings;
    /* The longest waits on any node, for counters that the present sample has not reached yet. */
    struct cluster_wait {
        char counter[SLOTSHARE_COUNTER_MAX + 1];
        int64_t longest_ms;
    } wait[PROBLEMS_MAX];
    size_t waits;
    size_t count;
    struct series *series[HISTORY_COUNTERS]; /* sorted by name */
    struct series pool[HISTORY_COUNTERS];    /* the system provides only the memory that is used */
    struct seen {
        uint32_t name, takes, refusals; /* a hash, and the totals at the last reading */
    } seen[SEEN]; /* the totals of counters without a series, by their index % SEEN */
};

/* ---- readings ---- */

/* Rank what a limit did. Delaying mail weighs more than any number of connections. */
static uint64_t retention_score(uint64_t held_back, uint64_t sent) {
    return (held_back << 32) + sent;
}

static void sum_retention_score(struct series *series) {
    series->score = 0;

    for (unsigned i = 0; i < HISTORY_HOURS; i++) {
        const struct hour *hour = &series->hour[i];
        series->score += retention_score((uint64_t)hour->refused + hour->full_s, hour->sent);
    }
}

/* The clock has gone back by more than an hour. So it was wrong, and so are all hours. */
static void forget_all_hours(struct history *history) {
    for (size_t i = 0; i < history->count; i++) {
        memset(history->series[i]->hour, 0, sizeof history->series[i]->hour);
        history->series[i]->used = 0;
    }
    history->now = 0;
}

/* Add up the scores of all series: at the start, and whenever an hour has left the week. */
static void recompute_scores(struct history *history) {
    for (size_t i = 0; i < history->count; i++) {
        sum_retention_score(history->series[i]);
    }
}

void history_begin_sample(struct history *history, uint64_t now_s) {
    if (now_s + HOUR_S < history->now) {
        forget_all_hours(history);
    }

    /* A clock that was set back a little does not change hours that are past. */
    const uint64_t previous_s = history->now;
    history->readings++;
    history->now = MAX(now_s, previous_s);

    const bool follows_previous =
        previous_s != 0 && history->readings > 1 && history->now - previous_s <= STEP_MAX_S;
    history->step = follows_previous ? history->now - previous_s : 0;
    if (previous_s == 0) {
        history->since = now_s;
    }

    /* Empty the hours that have begun since, whose places still have those of a week ago. */
    uint64_t hour = previous_s / HOUR_S;
    for (unsigned n = 0; previous_s != 0 && n < HISTORY_HOURS && hour < history->now / HOUR_S;
         n++) {
        hour++;
        for (size_t i = 0; i < history->count; i++) {
            history->series[i]->hour[hour % HISTORY_HOURS] = (struct hour){0};
        }
    }

    if (history->readings == 1 || previous_s / HOUR_S != history->now / HOUR_S) {
        recompute_scores(history);
    }
    history->victim = NULL;
}

static int compare_series_by_name(const void *left, const void *right) {
    return strcmp((*(struct series *const *)left)->name, (*(struct series *const *)right)->name);
}

static int compare_name(const void *name, const void *series) {
    return strcmp(name, (*(struct series *const *)series)->name);
}

static struct series *find_series(const struct history *history, const char *name) {
    struct series *const *found =
        bsearch(name, history->series, history->count, sizeof(struct series *), compare_name);

    return found != NULL ? *found : NULL;
}

/* Return how much a series deserves its place. One without a limit is replaced first. */
static uint64_t eviction_rank_of_series(const struct history *history,
                                        const struct series *series) {
    const bool is_new = history->now / HOUR_S < series->added + NEW_HOURS;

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
        const uint64_t rank = eviction_rank_of_series(history, series);
        const uint64_t victim_rank = eviction_rank_of_series(history, victim);

        if (rank < victim_rank || (rank == victim_rank && series->used < victim->used)) {
            victim = series;
        }
    }
    return victim;
}

/* Return an empty series. If the table is full, replace the least busy one: if the new one is
 * busier, or if the old one has neither delayed mail nor been used in this hour.
 * @param score  the retention_score() of the new one; 0: it replaces none
 * @return NULL: there is no place for it */
static struct series *allocate_history_series(struct history *history, uint64_t score) {
    if (history->count < HISTORY_COUNTERS) {
        history->series[history->count] = &history->pool[history->count];
        return history->series[history->count++];
    }
    if (score == 0) {
        return NULL;
    }

    struct series *victim = history->victim;
    if (victim == NULL) {
        victim = find_eviction_victim(history);
        history->victim = victim;
    }

    const uint64_t rank = eviction_rank_of_series(history, victim);
    if (rank >= score) {
        const bool has_delayed_mail = rank >= retention_score(1, 0);
        if (has_delayed_mail || victim->used >= history->now / HOUR_S) {
            return NULL;
        }
    }

    memset(victim, 0, sizeof *victim);
    history->victim = NULL;
    return victim;
}

/* Return true if the limit holds mail back at this reading.
 * @param refused  the refusals since the last reading */
static bool counter_is_full_in_sample(const struct slotshare_counter_stat *stat, uint32_t refused) {
    if (stat->waiting > 0) {
        return true;
    }
    if (stat->limit > 0 && stat->cluster_in_use >= stat->limit) {
        return true;
    }
    /* A share can be used up below the limit, as when a node is down. */
    return refused > 0 && stat->in_use >= stat->share;
}

/* The hash tells a counter from the one that had its index before. */
static uint32_t hash_counter_name(const char *name) {
    uint32_t sum = 0;

    for (; *name != '\0'; name++) {
        sum = 31 * sum + (unsigned char)*name;
    }
    return sum;
}

/* Begin a series for a counter that has none.
 * @return NULL: the counter was not used since the last reading, or the table is full */
static struct series *add_series(struct history *history,
                                 const struct slotshare_counter_stat *stat) {
    const bool is_limited = stat->limit >= 0;
    const struct seen current = {.name = hash_counter_name(stat->name),
                                 .takes = (uint32_t)stat->takes,
                                 .refusals = (uint32_t)stat->refusals};
    struct seen *seen = &history->seen[stat->index % SEEN];
    const struct seen previous = seen->name == current.name ? *seen : (struct seen){0};

    const bool is_full = counter_is_full_in_sample(stat, 0);
    const bool is_active =
        current.takes != previous.takes || current.refusals != previous.refusals || is_full;
    const uint64_t score = retention_score(stat->refusals + (is_full ? 1 : 0), stat->takes);

    struct series *series = NULL;
    if (is_active) {
        series = allocate_history_series(history, is_limited ? score : 0);
    }
    *seen = current;
    if (series == NULL) {
        return NULL;
    }

    memcpy(series->name, stat->name, sizeof series->name);
    series->limit = stat->limit;
    series->used = is_limited ? history->now / HOUR_S : 0;
    series->prior_score = score;
    series->added = history->now / HOUR_S;

    /* Count what has happened since the previous reading. If there was none, the totals may cover a
     * long time, so nothing of them counts. */
    const uint32_t new_takes = history->step != 0 ? current.takes - previous.takes : 0;
    series->takes = stat->takes - new_takes;
    const uint32_t new_refusals = history->step != 0 ? current.refusals - previous.refusals : 0;
    series->refusals = stat->refusals - new_refusals;

    qsort(history->series, history->count, sizeof(struct series *), compare_series_by_name);
    return series;
}

static uint32_t increase_since_last_sample(uint64_t now, uint64_t before) {
    return (uint32_t)(now >= before ? now - before : now); /* a new segment counts from 0 */
}

void history_add(struct history *history, const struct slotshare_counter_stat *stat) {
    if (!history->storage.records_senders && counter_is_of_sender(stat->name)) {
        return;
    }

    struct series *series = find_series(history, stat->name);
    series = series != NULL ? series : add_series(history, stat);
    if (series == NULL) {
        return;
    }

    /* A counter with another index was evicted from the segment, and counts from 0 again. */
    if (series->entry != 0 && series->entry != stat->index + 1) {
        series->takes = series->refusals = 0;
    }
    series->entry = stat->index + 1;

    /* Add what has happened since the last reading to the present hour. */
    struct hour *hour = &series->hour[history->now / HOUR_S % HISTORY_HOURS];
    const uint32_t sent = increase_since_last_sample(stat->takes, series->takes);
    const uint32_t refused = increase_since_last_sample(stat->refusals, series->refusals);
    const int64_t wait_ms = MIN(stat->longest_wait_ms, UINT32_MAX);
    hour->sent += sent;
    hour->refused += refused;
    hour->longest_wait_ms =
        wait_ms > (int64_t)hour->longest_wait_ms ? (uint32_t)wait_ms : hour->longest_wait_ms;
    const uint32_t full_s = counter_is_full_in_sample(stat, refused) ? (uint32_t)history->step : 0;
    hour->full_s += full_s;

    /* With a higher score, this series may no longer be the one to replace next. */
    series->score += retention_score((uint64_t)refused + full_s, sent);
    history->victim = history->victim == series ? NULL : history->victim;

    series->recent[history->readings % RECENT] =
        (struct recent){.reading = history->readings,
                        .refused = refused,
                        .in_use = stat->in_use,
                        .cluster_in_use = stat->cluster_in_use};
    series->takes = stat->takes;
    series->refusals = stat->refusals;

    if (stat->limit >= 0) {
        series->limit = stat->limit;
        series->used = sent > 0 || refused > 0 || counter_is_full_in_sample(stat, 0)
                           ? history->now / HOUR_S
                           : series->used;
    }
}

/* ---- as text ----
 *
 * "w SINCE NOW"; for each limit "c LIMIT TAKES REFUSALS USED NAME"; after that, for each of its
 * hours that is not empty, "h PLACE SENT REFUSED LONGEST_WAIT_MS FULL_S". Other lines are ignored.
 */

static void write_series(FILE *out, const struct series *series) {
    fprintf(out, "c %d %" PRIu64 " %" PRIu64 " %" PRIu64 " %s\n", series->limit, series->takes,
            series->refusals, series->used, series->name);

    for (unsigned i = 0; i < HISTORY_HOURS; i++) {
        const struct hour *hour = &series->hour[i];
        if (memcmp(hour, &(struct hour){0}, sizeof *hour) != 0) {
            fprintf(out, "h %u %u %u %u %u\n", i, hour->sent, hour->refused, hour->longest_wait_ms,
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
    fprintf(out, "w %" PRIu64 " %" PRIu64 "\n", history->since, history->now);
    for (size_t i = 0; i < history->count; i++) {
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

enum { LINE_NUMBERS = 4, HOUR_LINE_NUMBERS = 5 };

/* Return the most numbers that a line of this kind has. */
static size_t numbers_in_line(const char *line) {
    return *line == 'h' ? HOUR_LINE_NUMBERS : LINE_NUMBERS;
}

static void restore_from_text(struct history *history, const char *text) {
    struct series *series = NULL; /* the one that the following "h" lines belong to */

    for (const char *end; (end = strchr(text, '\n')) != NULL; text = end + 1) {
        /* Read the numbers after the letter that begins the line. */
        uint64_t number[HOUR_LINE_NUMBERS] = {0};
        const char *rest = text + 1;
        for (size_t i = 0; i < numbers_in_line(text) && rest < end && *rest == ' '; i++) {
            char *after = NULL;
            number[i] = strtoull(rest, &after, 10);
            rest = after;
        }

        if (*text == 'w' && number[0] <= number[1] && number[1] <= UINT32_MAX) {
            history->since = number[0];
            history->now = number[1];
        } else if (*text == 'c') {
            const bool is_valid = rest < end && number[0] <= INT32_MAX;
            series = is_valid ? allocate_history_series(history, 0) : NULL;
            if (series == NULL) {
                continue;
            }

            *series = (struct series){.limit = (int)number[0],
                                      .takes = number[1],
                                      .refusals = number[2],
                                      .used = number[3]};
            const int name_length = (int)(end - rest - 1);
            (void)snprintf(series->name, sizeof series->name, "%.*s", name_length, rest + 1);
        } else if (*text == 'h' && series != NULL && number[0] < HISTORY_HOURS) {
            series->hour[number[0]] = (struct hour){.sent = (uint32_t)number[1],
                                                    .refused = (uint32_t)number[2],
                                                    .longest_wait_ms = (uint32_t)number[3],
                                                    .full_s = (uint32_t)number[4]};
        }
    }

    qsort(history->series, history->count, sizeof(struct series *), compare_series_by_name);
}

void history_store(struct history *history) {
    if (history == NULL) {
        return;
    }

    (void)pthread_mutex_lock(&history->storing);
    char *text = history_serialize(history);
    if (text != NULL) {
        history->storage.store(history->storage.arg, text);
    }
    (void)pthread_mutex_unlock(&history->storing);
    free(text);
}

struct history *history_open(struct history_storage storage) {
    struct history *history = calloc(1, sizeof *history);
    if (history == NULL) {
        return NULL;
    }

    (void)pthread_mutex_init(&history->storing, NULL);
    (void)pthread_mutex_init(&history->lock, NULL);
    history->storage = storage;
    restore_from_text(history, storage.text != NULL ? storage.text : "");
    return history;
}

/* ---- samples ---- */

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
            /* Mail waits for this limit on some node. Add that to the reading, and tick it off. */
            struct slotshare_counter_stat with_wait = *stat;
            with_wait.waiting = 1;
            with_wait.longest_wait_ms = wait->longest_ms;
            *wait = history->wait[--history->waits];
            history_add(history, &with_wait);
            return;
        }
    }
    history_add(history, stat);
}

void history_end_sample_and_unlock(struct history *history, slotshare *segment) {
    struct slotshare_explanation found;

    /* Add the counters that only other nodes have. */
    for (size_t i = 0; segment != NULL && i < history->waits; i++) {
        if (slotshare_explain_counter(segment, history->wait[i].counter, &found) == SLOTSHARE_OK) {
            struct slotshare_counter_stat stat = {.limit = found.counter[0].limit,
                                                  .cluster_in_use = -1,
                                                  .waiting = 1,
                                                  .longest_wait_ms = history->wait[i].longest_ms};
            memcpy(stat.name, found.counter[0].counter, sizeof stat.name);
            history_add(history, &stat);
        }
    }

    const bool must_store = history->readings % STORE_READINGS == 0;
    (void)pthread_mutex_unlock(&history->lock);
    if (must_store) {
        history_store(history);
    }
}

/* ---- as JSON ---- */

static json_t *hour_json(const struct hour *hour) {
    return json_pack("{s:I, s:I, s:I, s:I}", "sent", (json_int_t)hour->sent, "refused",
                     (json_int_t)hour->refused, "longest_wait_ms",
                     (json_int_t)hour->longest_wait_ms, "full_s", (json_int_t)hour->full_s);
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
struct sum {
    const struct series *series;
    struct hour hour;
};

/* Sort in descending order: by refusals, then by the time at the limit, then by connections. */
static int compare_by_refusals(const void *left, const void *right) {
    const struct hour *a = &((const struct sum *)left)->hour;
    const struct hour *b = &((const struct sum *)right)->hour;

    if (a->refused != b->refused) {
        return a->refused < b->refused ? 1 : -1;
    }
    if (a->full_s != b->full_s) {
        return a->full_s < b->full_s ? 1 : -1;
    }
    return (a->sent < b->sent) - (a->sent > b->sent);
}

json_t *history_json(struct history *history, unsigned hours, const char *counter) {
    if (history == NULL) {
        return NULL;
    }
    struct sum *sum = calloc(HISTORY_COUNTERS, sizeof *sum);
    if (sum == NULL) {
        return NULL;
    }

    const bool is_single = counter != NULL && *counter != '\0';
    json_t *list = json_array();
    json_t *by_hour = is_single ? json_array() : NULL;

    (void)pthread_mutex_lock(&history->lock);
    const uint64_t last = history->now / HOUR_S;
    const uint64_t first_wanted = last >= hours ? last - hours + 1 : 0;
    const uint64_t first = MAX(first_wanted, history->since / HOUR_S);

    size_t count = 0;
    for (size_t i = 0; i < history->count; i++) {
        if (history->series[i]->limit < 0) {
            continue;
        }
        if (!is_single || strcmp(history->series[i]->name, counter) == 0) {
            sum[count].series = history->series[i];
            sum[count].hour = sum_hourly_history(history->series[i], first, last, by_hour);
            count++;
        }
    }
    qsort(sum, count, sizeof *sum, compare_by_refusals);

    for (size_t i = 0; i < count; i++) {
        json_t *item = hour_json(&sum[i].hour);
        (void)json_object_set_new(item, "name", text_to_json_string(sum[i].series->name));
        (void)json_object_set_new(item, "limit", json_integer(sum[i].series->limit));
        if (is_single) {
            (void)json_object_set(item, "hours", by_hour);
        }
        (void)json_array_append_new(list, item);
    }
    const uint64_t since = MAX(history->since, first * HOUR_S);
    (void)pthread_mutex_unlock(&history->lock);

    free(sum);
    json_decref(by_hour);
    return json_pack("{s:I, s:o}", "since", (json_int_t)since, "counters", list);
}

static json_t *recent_samples_json(const struct history *history, const struct series *series) {
    json_t *list[] = {json_array(), json_array(), json_array()};
    const uint32_t last = history->readings;
    const uint32_t first = last > RECENT ? last - RECENT + 1 : 1;

    for (uint32_t i = first; i <= last; i++) {
        const struct recent *recent = &series->recent[i % RECENT];
        const json_int_t value[] = {recent->in_use, recent->cluster_in_use, recent->refused};
        for (size_t j = 0; j < ARRAY_SIZE(value); j++) {
            const bool is_known = recent->reading == i && value[j] >= 0;
            (void)json_array_append_new(list[j], is_known ? json_integer(value[j]) : json_null());
        }
    }
    return json_pack("{s:o, s:o, s:o}", "in_use", list[0], "cluster_in_use", list[1], "refused",
                     list[2]);
}

static void add_recent_samples_json(const struct history *history, const char *counter,
                                    json_t *counters) {
    char name[TEXT_ESCAPED(SLOTSHARE_COUNTER_MAX)];
    const struct series *series = find_series(history, counter);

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
