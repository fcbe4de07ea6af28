/* SPDX-License-Identifier: MIT */
/*
 * The history of each limit, for `slotshare history` and the status page (history.h).
 *
 * Every few seconds the bridge takes a *sample* of all counters. A counter has running totals of
 * its connections and refusals, and their increase since the previous sample is added to the
 * present hour. A *series* is the history of one counter: a ring with the hours of a week. Hours
 * are numbered from 1970.
 *
 * There can be far more counters than series. So each series has a *score*, which says how much
 * mail its limit has delayed and admitted. When the table is full, a busier counter replaces the
 * series with the lowest one.
 *
 * The previous totals are remembered by the counter's place in the segment, and not in its series.
 * So they are known of a counter without a series, and of a quota whose name has changed.
 *
 * A limit on senders has a counter for each of them, whose name can be a login. These are added up
 * in one series, the *total*, whose sender is "*".
 *
 * history_sample.c takes the samples, history_text.c stores the hours, and history_json.c shows
 * them.
 */
#include "bridge/web/history.h"

#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/macros.h"
#include "bridge/web/history_state.h"
#include "conf/base/sender.h"
#include "conf/overrides/pause_name.h"

enum {
    STEP_MAX_S = 600, /* a longer time between two samples means that the clock was set */
    NEW_HOURS = 24,   /* for so long, a new series is also judged by its counter's earlier totals */
    DELAY_SHIFT = 32, /* a score has the delays in its upper half, and the connections below */
};

/* ---- series and their hours ---- */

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

void history_sort_series(struct history *history) {
    qsort(history->series, history->series_count, sizeof(struct series *), compare_series_by_name);
}

struct series *history_find_series(const struct history *history, const char *name) {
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

bool history_has_free_series(const struct history *history) {
    return history->series_count < HISTORY_COUNTERS;
}

/* Return an empty series, if history_has_free_series(). The caller must name it, and sort the
 * series. */
struct series *history_take_free_series(struct history *history) {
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

/* The hash distinguishes a counter from another one that had its entry of history.seen before. It
 * leaves out the name of a [limit], because a renamed quota keeps its counters and their totals. */
static uint32_t hash_counter_name(const char *name) {
    enum { MULTIPLIER = 31 };
    const char *parts = strncmp(name, "limit:", strlen("limit:")) == 0 ? strchr(name, ',') : NULL;
    uint32_t hash = 0;

    for (const char *c = parts != NULL ? parts : name; *c != '\0'; c++) {
        hash = MULTIPLIER * hash + (unsigned char)*c;
    }
    return hash;
}

/* ---- what a counter has done since the previous sample ---- */

/* Return the entry of history.seen for a counter; NULL: out of memory. */
static struct seen *find_seen(struct history *history, uint32_t index) {
    if (index < history->seen_count) {
        return &history->seen[index];
    }

    const size_t count = 2 * ((size_t)index + 1);
    struct seen *seen = reallocarray(history->seen, count, sizeof *seen);
    if (seen == NULL) {
        return NULL;
    }
    memset(seen + history->seen_count, 0, (count - history->seen_count) * sizeof *seen);
    history->seen = seen;
    history->seen_count = count;
    return &seen[index];
}

/* Return the totals that are in the hours already. */
static struct totals previous_totals(const struct history *history, const char *name,
                                     const struct seen *before, const struct seen *now) {
    if (history->samples == 1) {
        /* Without a stored series, the totals may cover a long time, so nothing of them counts. */
        const struct series *stored = history_find_series(history, name);
        return stored != NULL ? stored->totals : now->totals;
    }
    return before->name_hash == now->name_hash ? before->totals : (struct totals){0};
}

static struct totals increase_of_totals(struct totals previous, struct totals present) {
    /* A lower total comes from a new counter or a new segment, which counts from 0. */
    if (present.takes < previous.takes || present.refusals < previous.refusals) {
        return present;
    }
    return (struct totals){.takes = present.takes - previous.takes,
                           .refusals = present.refusals - previous.refusals};
}

/* ---- adding that to a sample ---- */

static bool is_active(const struct slotshare_counter_stat *stat, struct totals increase) {
    return increase.takes > 0 || increase.refusals > 0 || counter_is_full(stat, /* refused = */ 0);
}

/* A limit that was used before the first sample is listed, although that mail is in no hour. */
static bool needs_series(const struct history *history, const struct slotshare_counter_stat *stat,
                         struct totals increase) {
    const bool was_used = stat->takes > 0 || stat->refusals > 0;
    return is_active(stat, increase) || (history->samples == 1 && was_used);
}

/* Begin a series of this name for an active counter. @return NULL: the table is full */
static struct series *add_series(struct history *history, const char *name,
                                 const struct slotshare_counter_stat *stat) {
    const bool is_limited = stat->limit >= 0;
    const bool is_full = counter_is_full(stat, /* refused = */ 0);
    const uint64_t score = retention_score(stat->refusals + (is_full ? 1 : 0), stat->takes);

    struct series *series = allocate_series(history, is_limited, score);
    if (series == NULL) {
        return NULL;
    }

    (void)snprintf(series->name, sizeof series->name, "%s", name);
    series->limit = stat->limit;
    series->used_hour = is_limited ? present_hour(history) : NEVER_USED;
    series->prior_score = score;
    series->added_hour = present_hour(history);

    history_sort_series(history);
    return series;
}

/* Add what has happened at a counter since the last sample to the present hour, and to the score.
 */
static void add_to_hour(struct history *history, struct series *series,
                        const struct slotshare_counter_stat *stat, struct totals increase) {
    const uint32_t sent = (uint32_t)increase.takes;
    const uint32_t refused = (uint32_t)increase.refusals;
    struct hour *hour = &series->hour[present_hour(history) % HISTORY_HOURS];
    const int64_t wait_ms = MIN(stat->longest_wait_ms, UINT32_MAX);
    hour->sent += sent;
    hour->refused += refused;
    if (wait_ms > (int64_t)hour->longest_wait_ms) {
        hour->longest_wait_ms = (uint32_t)wait_ms;
    }

    /* A limit that is full now counts as full for all the time since the last sample. In a total,
     * that counts once, however many senders are at their limit. */
    uint32_t full_s = 0;
    if (counter_is_full(stat, refused) && series->full_sample != history->samples) {
        series->full_sample = history->samples;
        full_s = (uint32_t)history->step_s;
    }
    hour->full_s += full_s;

    /* With a higher score, this series may no longer be the one to replace next. */
    series->score += retention_score((uint64_t)refused + full_s, sent);
    if (history->victim == series) {
        forget_victim(history);
    }

    if (stat->limit >= 0 && is_active(stat, increase)) {
        series->used_hour = present_hour(history);
    }
}

/* Keep of a counter's name the limit, and the suffix that says what it counts, which is the only
 * part without a colon. The name of a pause has its sender, so all pauses have one total. */
static void name_total(const char *counter, char out[SLOTSHARE_COUNTER_MAX + 1]) {
    const char *limit = counter_is_of_pause(counter) ? "limit:" PAUSE_OF_SENDERS "*" : counter;
    const char *last_part = strrchr(counter, ',');
    const char *suffix = strchr(last_part, ':') == NULL ? last_part : "";

    (void)snprintf(out, SLOTSHARE_COUNTER_MAX + 1, "%.*s,sender:*%s", (int)strcspn(limit, ","),
                   limit, suffix);
}

static void add_to_total(struct history *history, const struct slotshare_counter_stat *stat,
                         struct totals increase) {
    char name[SLOTSHARE_COUNTER_MAX + 1];
    if (stat->limit < 0 || !needs_series(history, stat, increase)) {
        return;
    }

    name_total(stat->name, name);
    struct series *total = history_find_series(history, name);
    if (total == NULL) {
        total = add_series(history, name, stat);
    }
    if (total == NULL) {
        return;
    }

    total->is_total = true;
    add_to_hour(history, total, stat, increase);
}

/* @return the counter's own series; NULL: it has none */
static struct series *add_increase(struct history *history,
                                   const struct slotshare_counter_stat *stat,
                                   struct totals increase) {
    if (counter_is_of_sender(stat->name)) {
        add_to_total(history, stat, increase);
        if (!history->storage.records_senders) {
            return NULL;
        }
    }

    struct series *series = history_find_series(history, stat->name);
    if (series == NULL && needs_series(history, stat, increase)) {
        series = add_series(history, stat->name, stat);
    }
    if (series == NULL) {
        return NULL;
    }

    add_to_hour(history, series, stat, increase);

    /* A counter that has lost its limit keeps the last one in its history. */
    if (stat->limit >= 0) {
        series->limit = stat->limit;
    }
    return series;
}

void history_add(struct history *history, const struct slotshare_counter_stat *stat) {
    const struct seen now = {.name_hash = hash_counter_name(stat->name),
                             .totals = {.takes = stat->takes, .refusals = stat->refusals}};
    struct seen *seen = find_seen(history, stat->index);
    if (seen == NULL) {
        return;
    }

    const struct totals previous = previous_totals(history, stat->name, seen, &now);
    *seen = now;

    struct series *series = add_increase(history, stat, increase_of_totals(previous, now.totals));
    if (series != NULL) {
        series->totals = now.totals;
    }
}

void history_add_wait(struct history *history, const char *counter, int limit, int64_t longest_ms) {
    struct slotshare_counter_stat stat = {
        .limit = limit, .waiting = 1, .longest_wait_ms = longest_ms};

    (void)snprintf(stat.name, sizeof stat.name, "%s", counter);
    (void)add_increase(history, &stat, (struct totals){0});
}
