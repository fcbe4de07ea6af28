/* SPDX-License-Identifier: MIT */
#include "shm/monitor/snapshot.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "conf/base/array.h"
#include "conf/base/hash.h"
#include "conf/base/sender.h"
#include "shm/monitor/mail/reports.h"
#include "shm/monitor/snapshot_mail.h"
#include "shm/system/clock.h"

enum {
    REFUSED_S = 300, /* a limit that stays full delays mail for so long after a refusal */
    MOVING_S = 5, /* the same, if the cluster has capacity and only this node has no share of it */
    LISTED_S = 5, /* the same, if the mail server reports that nothing is queued for it */
    GAP_S = 60,   /* it delays mail since the same time, if it had capacity for less than this */
    RETRIES_MAX = 100, /* rate limits whose next free time is looked up */
};

/* Data for the visitors. */
struct reading {
    struct segment_reader *source;
    const struct snapshot_choice *choice;
    struct snapshot *out;
    uint64_t elapsed_ms; /* since the last reading; 0: this is the first one */
    unsigned retries;
    bool no_memory;
};

/* As array_add() */
static void *add_row(struct reading *reading, void *rows, size_t *count, size_t *room,
                     size_t size) {
    void *row = array_add(rows, count, room, size);
    reading->no_memory = reading->no_memory || row == NULL;
    return row;
}

/* @return per second, rounded up; SNAPSHOT_UNKNOWN: the first reading, or the counter began again
 */
static int64_t events_per_second(uint64_t now, uint64_t before, uint64_t elapsed_ms) {
    return elapsed_ms == 0 || now < before
               ? SNAPSHOT_UNKNOWN
               : (int64_t)(((now - before) * 1000 + elapsed_ms - 1) / elapsed_ms);
}

/* Return whether mail has gone back to its queue since the last reading. A process that waits is
 * refused, too, but it has left no mail behind if it got its slot in the end. */
static bool mail_was_deferred_since_last_read(const struct counter_totals *before,
                                              const struct counter_totals *now) {
    return before->waiting == 0 && now->waiting == 0
               ? now->refusals > before->refusals
               : before->waiting > now->waiting + (now->takes - before->takes);
}

static bool is_full(const struct slotshare_counter_stat *stat) {
    return stat->share >= 0 && stat->in_use >= stat->share;
}

/* For a first reading, which cannot tell how old a refusal is. */
static bool exhausted_rate_defers_mail(const struct snapshot *snapshot,
                                       const struct slotshare_counter_stat *stat) {
    if (stat->seconds == 0 || stat->waiting != 0 || stat->in_use <= 0 || !is_full(stat)) {
        return false;
    }

    /* A share that has only moved, as after a join, returns. */
    const bool is_used_up =
        stat->cluster_in_use >= stat->limit || !snapshot->segment.stat.bridge_alive;
    return is_used_up && !mail_reports_show_no_backlog(&snapshot->reports, stat->name);
}

/* Return for how many seconds after a refusal its mail can still be waiting for this counter. */
static uint32_t refusal_lifetime(const struct slotshare_segment_stat *segment,
                                 const struct slotshare_counter_stat *stat) {
    if (stat->cluster_in_use >= stat->limit) {
        return REFUSED_S + stat->seconds;
    }

    /* An idle node often has no share, but gets one when it asks. */
    const bool can_ask = segment->clustered && segment->session && !segment->drained;
    return can_ask && stat->in_use == 0 && stat->seconds == 0 ? MOVING_S : REFUSED_S;
}

static bool deferred_mail_still_waits(const struct snapshot *snapshot,
                                      const struct slotshare_counter_stat *stat, uint32_t age_s) {
    if (!is_full(stat) || age_s > refusal_lifetime(&snapshot->segment.stat, stat)) {
        return false;
    }
    return age_s <= LISTED_S || !mail_reports_show_no_backlog(&snapshot->reports, stat->name);
}

static void find_retry_time(struct reading *reading, const char *counter, struct counter_row *row) {
    if (reading->retries++ >= RETRIES_MAX) {
        return;
    }

    struct slotshare_explanation why;
    const int result = slotshare_explain_counter(reading->source->handle, counter, &why);
    if (result == SLOTSHARE_OK && why.counter[0].retry_ms < INT64_MAX / 2) {
        row->retry_ms = (int64_t)why.counter[0].retry_ms;
    }
}

/* Find whether a counter delays mail. One reading shows only processes that wait, and rate
 * limits that are exhausted. */
static void detect_waiting_mail(struct reading *reading, const struct slotshare_counter_stat *stat,
                                bool deferred, struct counter_totals *totals,
                                struct counter_row *row) {
    if (stat->observed || (stat->waiting == 0 && stat->refusals == 0)) {
        totals->held_since = 0;
        return;
    }

    const uint32_t now = (uint32_t)time(NULL);
    if (reading->elapsed_ms == 0) {
        deferred = exhausted_rate_defers_mail(reading->out, stat);
    }
    if (deferred) {
        totals->deferred_last = now;
    }

    if (stat->waiting > 0 || deferred) {
        if (totals->held_since == 0) {
            totals->held_since =
                now - (uint32_t)(stat->waiting > 0 ? stat->longest_wait_ms / 1000 : 0);
        }
        totals->held_last = now;
    } else if (!deferred_mail_still_waits(reading->out, stat, now - totals->deferred_last)) {
        if (now - totals->held_last > GAP_S) {
            totals->held_since = 0;
        }
        return;
    }

    row->held_since = totals->held_since;
    if (row->held_since != 0 && stat->seconds != 0) {
        find_retry_time(reading, stat->name, row);
    }
}

/* Compute the rates, and store the totals.
 * @return true: the last reading had this counter, too, and slots were requested since */
static bool compute_rates(struct reading *reading, const struct slotshare_counter_stat *stat,
                          struct counter_row *row) {
    row->takes_rate = row->refusals_rate = row->would_refuse_rate = SNAPSHOT_UNKNOWN;
    if (stat->index >= reading->source->before_count) {
        return false;
    }
    const uint64_t name = hash_name(stat->name, strnlen(stat->name, sizeof stat->name));
    const bool known = reading->source->before[stat->index].name == name;
    const struct counter_totals before =
        known ? reading->source->before[stat->index] : (struct counter_totals){0};
    struct counter_totals now = before;
    now.name = name;
    now.takes = stat->takes;
    now.refusals = stat->refusals;
    now.would_refuse = stat->would_refuse;
    now.waiting = (uint32_t)stat->waiting;
    row->takes_rate = events_per_second(now.takes, before.takes, reading->elapsed_ms);
    row->refusals_rate = events_per_second(now.refusals, before.refusals, reading->elapsed_ms);
    row->would_refuse_rate =
        events_per_second(now.would_refuse, before.would_refuse, reading->elapsed_ms);
    detect_waiting_mail(reading, stat, mail_was_deferred_since_last_read(&before, &now), &now, row);
    reading->source->before[stat->index] = now;
    return known && reading->elapsed_ms != 0 &&
           (now.takes != before.takes || now.refusals != before.refusals);
}

int snapshot_compare_by_usage(const void *one, const void *other) {
    const struct slotshare_counter_stat *a = &((const struct counter_row *)one)->stat;
    const struct slotshare_counter_stat *b = &((const struct counter_row *)other)->stat;

    return a->in_use != b->in_use     ? (a->in_use < b->in_use ? 1 : -1)
           : a->waiting != b->waiting ? (a->waiting < b->waiting ? 1 : -1)
                                      : strcmp(a->name, b->name);
}

static void keep_most_used_counters(struct snapshot *out, size_t most) {
    array_sort(out->counter, out->counters, sizeof *out->counter, snapshot_compare_by_usage);
    if (out->counters > most) {
        out->left_out += out->counters - most;
        out->counters = most;
    }
}

static int visit_counter(const struct slotshare_counter_stat *stat,
                         const struct slotshare_detail *detail, void *arg) {
    struct reading *reading = arg;
    struct snapshot *out = reading->out;
    struct counter_row compared = {0};
    const struct snapshot_choice *choice = reading->choice;
    bool busy = compute_rates(reading, stat, &compared) || stat->in_use > 0 || stat->waiting > 0 ||
                stat->cluster_in_use > 0;

    out->has_taken_slots |= stat->takes > 0;
    if (stat->refusals > 0 && stat->in_use < stat->limit && stat->seconds != 0) {
        snapshot_flag_quota_without_bridge(out, reading->source->handle, stat->name, stat->seconds);
    }
    if (choice->visit != NULL) {
        choice->visit(stat, choice->arg);
    }
    if (choice->anonymous && counter_is_of_sender(stat->name)) {
        return 0;
    }
    compared.overridden =
        detail->cause == SLOTSHARE_CAUSE_REPLY || detail->cause == SLOTSHARE_CAUSE_OVERRIDE;
    if (choice->problem) {
        busy = compared.held_since != 0 || compared.overridden ||
               snapshot_shows_unreported_flood(out, stat);
    }
    if (choice->counter != NULL ? strcmp(choice->counter, stat->name) != 0
                                : !busy && !choice->idle) {
        out->idle += choice->counter == NULL;
        return 0;
    }
    if (choice->most > 0 && out->counters == 2 * choice->most) {
        keep_most_used_counters(out,
                                choice->most); /* so that a million counters need little memory */
    }
    struct counter_row *row =
        add_row(reading, &out->counter, &out->counters, &out->room_counters, sizeof *row);

    if (row == NULL) {
        return 1;
    }
    *row = compared;
    row->index = stat->index;
    row->stat = *stat;
    row->closed = detail->cause == SLOTSHARE_CAUSE_HOURS;
    row->cause = describe_cause_name(detail->cause);
    row->until = detail->until;
    if (detail->until != 0) {
        describe_why_limit_differs(detail, text_day_and_time(detail->until).text, row->cause_text);
    }
    row->scope = slotshare_scope_name(stat->scope);
    row->window_ms = stat->seconds != 0 ? (int64_t)stat->seconds * 1000 : -1;
    row->enforced = stat->observed ? "no" : stat->limit == SLOTSHARE_UNLIMITED ? "" : "yes";
    return 0;
}

static int visit_owner(const struct slotshare_owner_stat *stat, void *arg) {
    struct reading *reading = arg;
    struct snapshot *out = reading->out;
    struct owner_row *row =
        add_row(reading, &out->owner, &out->owners, &out->room_owners, sizeof *row);

    if (row == NULL) {
        return 1;
    }
    *row = (struct owner_row){
        .stat = *stat,
        .threads = 1,
        .waiting = stat->waiting != 0,
        .waiting_for = "",
        .state = stat->bridge  ? "bridge"
                 : stat->alive ? "alive"
                               : "dead",
        .oldest_ms = -1,
    };
    return 0;
}

static int visit_slot(const struct slotshare_slot_stat *stat, void *arg) {
    struct reading *reading = arg;
    struct snapshot *out = reading->out;
    struct slot_row *row = add_row(reading, &out->slot, &out->slots, &out->room_slots, sizeof *row);

    if (row != NULL) {
        row->stat = *stat;
    }
    return row == NULL;
}

static int visit_member(const struct slotshare_member_stat *stat, void *arg) {
    struct reading *reading = arg;
    struct snapshot *out = reading->out;
    struct member_row *row =
        add_row(reading, &out->member, &out->members, &out->room_members, sizeof *row);

    if (row == NULL) {
        return 1;
    }
    row->stat = *stat;
    row->role = stat->drained       ? (stat->coordinator ? "coordinator, drained" : "drained")
                : stat->coordinator ? "coordinator"
                                    : "";
    row->state = stat->self             ? NODE_STATE_SELF
                 : stat->connected      ? NODE_STATE_CONNECTED
                 : stat->silent_ms >= 0 ? NODE_STATE_SILENT
                                        : NODE_STATE_NO_CONTACT;
    return 0;
}

static int visit_blocking_receiver(const struct slotshare_blocked_stat *stat, void *arg) {
    struct snapshot *out = arg;

    if (out->blocked_count == SNAPSHOT_BLOCKED) {
        return 1;
    }
    out->blocked[out->blocked_count++] = *stat;
    return 0;
}

static int visit_pace(const struct slotshare_pace_stat *stat, void *arg) {
    struct snapshot *out = arg;

    if (out->paces < SNAPSHOT_PACES) {
        out->pace[out->paces] = *stat;
    }
    out->paces++;
    return 0;
}

/* ---- relations between rows, which are in the order of their indexes ---- */

static struct owner_row *find_owner(const struct snapshot *in, uint32_t index) {
    return array_search(&index, in->owner, in->owners, sizeof *in->owner, array_compare_numbers);
}

static struct counter_row *find_counter(const struct snapshot *in, uint32_t index) {
    return array_search(&index, in->counter, in->counters, sizeof *in->counter,
                        array_compare_numbers);
}

/* Replace threads by a number in the row of their process. A thread without a leader stays. */
static void merge_threads_into_processes(struct snapshot *out) {
    for (size_t i = 0; i < out->owners; i++) {
        struct owner_row *row = &out->owner[i];
        struct owner_row *leader =
            row->stat.leader == row->stat.index ? NULL : find_owner(out, row->stat.leader);

        if (leader != NULL && leader->stat.leader == leader->stat.index) {
            leader->threads++;
            if (row->waiting > 0 && leader->waiting++ == 0) {
                leader->stat.waiting_on = row->stat.waiting_on;
                leader->stat.waiting_ms = row->stat.waiting_ms;
            }
            row->threads = 0;
        }
    }
}

/* Keep the slots of counters that are shown, and add up those of each counter and process.
 * @param all  keep all slots */
static void read_slots(struct snapshot *out, bool all) {
    size_t kept = 0;

    for (size_t i = 0; i < out->slots; i++) {
        const struct slotshare_slot_stat *stat = &out->slot[i].stat;
        struct owner_row *owner = find_owner(out, stat->owner);
        struct counter_row *counter = find_counter(out, stat->counter);

        if (counter != NULL) {
            counter->records++;
        }
        if (owner != NULL) {
            owner->records++;
            owner->concerned = owner->concerned || counter != NULL;
            owner->oldest_ms =
                (int64_t)stat->age_ms > owner->oldest_ms ? (int64_t)stat->age_ms : owner->oldest_ms;
        }
        if (all || counter != NULL) {
            out->slot[kept++] = out->slot[i];
        }
    }
    out->slots = kept;
}

/* Keep the processes, and count the dead ones with slots. The records of others are reclaimed when
 * they are needed, so leave those processes out.
 * @param all  also those that neither hold nor want a slot of a counter that is shown */
static void filter_process_rows(struct snapshot *out, bool all) {
    size_t kept = 0;

    out->segment.reaping = 0;
    for (size_t i = 0; i < out->owners; i++) {
        const struct owner_row *row = &out->owner[i];

        if (row->threads > 0 && (row->stat.alive || row->stat.held > 0)) {
            out->segment.reaping += !row->stat.alive;
            if (all || row->concerned ||
                (row->waiting > 0 && find_counter(out, row->stat.waiting_on) != NULL)) {
                out->owner[kept++] = *row;
            }
        }
    }
    out->owners = kept;
}

static const char *counter_name(const struct snapshot *in, uint32_t index) {
    const struct counter_row *found = find_counter(in, index);

    return found != NULL ? found->stat.name : "?";
}

/* Set names where rows refer to others by number. Call it when no row moves any more. */
static void resolve_names_in_rows(struct snapshot *out) {
    for (size_t i = 0; i < out->owners; i++) {
        struct owner_row *row = &out->owner[i];

        row->waiting_for = row->waiting > 0 ? counter_name(out, row->stat.waiting_on) : "";
    }
    for (size_t i = 0; i < out->slots; i++) {
        struct slot_row *row = &out->slot[i];
        const struct owner_row *owner = find_owner(out, row->stat.owner);

        row->counter = counter_name(out, row->stat.counter);
        row->command = owner != NULL ? owner->stat.command : "?";
    }
}

static int set_read_error(struct segment_reader *source, const char *what) {
    snprintf(source->error, sizeof source->error, "%s: %s", what, strerror(errno));
    return SLOTSHARE_ESYSTEM;
}

/* Make room for the totals of all counters in the table. */
static int resize_previous_totals(struct segment_reader *source, uint32_t counters) {
    if (source->before_count != counters) {
        free(source->before);
        source->before = calloc(counters + 1, sizeof *source->before);
        source->before_count = source->before != NULL ? counters : 0;
        source->before_ms = 0;
    }
    return source->before != NULL ? SLOTSHARE_OK
                                  : set_read_error(source, "cannot copy the counters' totals");
}

static int open_handle(struct segment_reader *source) {
    struct slotshare_options options = SLOTSHARE_OPTIONS_INIT;

    options.directory = source->directory;
    options.read_only = 1;
    options.error = source->error;
    options.error_size = sizeof source->error;
    return slotshare_open(&source->handle, source->name, &options);
}

void segment_reader_close(struct segment_reader *source) {
    slotshare_close(source->handle);
    free(source->before);
    memset(source, 0, sizeof *source);
}

int segment_reader_stat(struct segment_reader *source, struct slotshare_segment_stat *out) {
    int result = SLOTSHARE_EGONE;

    source->error[0] = '\0';
    if (source->handle != NULL) {
        result = slotshare_stat_segment(source->handle, out);
    }
    if (result == SLOTSHARE_EGONE) {
        slotshare_close(source->handle);
        source->handle = NULL;
        result = open_handle(source);
        result = result == SLOTSHARE_OK ? slotshare_stat_segment(source->handle, out) : result;
    }
    if (result != SLOTSHARE_OK && source->error[0] == '\0') {
        snprintf(source->error, sizeof source->error, "%s", slotshare_strerror(result));
    }
    return result;
}

/* Remove all rows. */
static void clear_rows(struct snapshot *out) {
    out->counters = out->owners = out->slots = out->members = out->idle = out->left_out = 0;
    out->nodes = out->events = out->waits = out->blocked_count = out->paces = 0;
    out->from = NULL;
    out->answered = out->has_taken_slots = false;
    json_decref(out->answer);
    json_decref(out->without_slot);
    json_decref(out->mail);
    out->answer = out->without_slot = out->mail = NULL;
    out->unserved_quota[0] = '\0';
}

int snapshot_read(struct segment_reader *source, const struct snapshot_choice *choice,
                  struct snapshot *out) {
    struct reading reading = {.source = source, .choice = choice, .out = out};
    struct slotshare_segment_stat stat;
    int result = segment_reader_stat(source, &stat);

    out->name = source->name;
    out->directory = source->directory;
    if (result == SLOTSHARE_OK) {
        result = resize_previous_totals(source, stat.counters_max);
    }
    if (result != SLOTSHARE_OK) {
        return result;
    }
    source->replaced = source->incarnation != 0 && source->incarnation != stat.incarnation;
    source->incarnation = stat.incarnation;
    const uint64_t now = (uint64_t)clock_ms();
    if (!source->replaced && source->before_ms != 0 && now > source->before_ms) {
        reading.elapsed_ms = now - source->before_ms;
    }
    source->before_ms = now;
    clear_rows(out);
    out->handle = source->handle;
    out->anonymous = choice->anonymous;
    out->segment.stat = stat;
    out->segment.bridge = !stat.clustered ? "none" : stat.bridge_alive ? "alive" : "dead";
    out->segment.incarnation = text_hex(stat.incarnation);
    if (mail_reports_refresh(&out->reports, stat.path) || stat.clustered || source->replaced) {
        json_decref(out->own_mail);
        out->own_mail = NULL;
    }
    /* Read slots and owners first, so that the counters of these slots are found, too. */
    const bool is_whole = choice->most == 0;
    int slots = is_whole ? slotshare_stat_slots(source->handle, visit_slot, &reading) : 0;
    int owners = is_whole ? slotshare_stat_owners(source->handle, visit_owner, &reading) : 0;
    int counters = slotshare_stat_details(source->handle, visit_counter, &reading);
    int members = slotshare_stat_members(source->handle, visit_member, &reading);
    (void)slotshare_stat_blocked(source->handle, visit_blocking_receiver, out);
    (void)slotshare_stat_paces(source->handle, visit_pace, out);
    for (int i = 0; i < SNAPSHOT_TABLES; i++) {
        (void)slotshare_stat_table(source->handle, (enum slotshare_table)i, &out->table[i].used,
                                   &out->table[i].max);
    }
    out->apart = slotshare_trouble(source->handle, out->problem, sizeof out->problem) == EXDEV;
    status_file_refresh(stat.path, &out->status_file, &out->status_hash);
    gate_report_read(stat.path, &out->gate);
    out->only = choice->counter;
    out->damaged = slots != SLOTSHARE_OK || owners != SLOTSHARE_OK || counters != SLOTSHARE_OK ||
                   members != SLOTSHARE_OK;
    if (is_whole) {
        merge_threads_into_processes(out);
        read_slots(out, choice->counter == NULL);
        filter_process_rows(out, choice->counter == NULL);
        resolve_names_in_rows(out);
    } else {
        keep_most_used_counters(out, choice->most);
    }
    snapshot_read_mail_queue_table(out, source->handle);
    if (reading.no_memory) {
        errno = ENOMEM;
        return set_read_error(source, "cannot copy the contents of the segment");
    }
    return SLOTSHARE_OK;
}

void snapshot_free(struct snapshot *snapshot) {
    free(snapshot->counter);
    free(snapshot->owner);
    free(snapshot->slot);
    free(snapshot->member);
    free(snapshot->node);
    free(snapshot->event);
    free(snapshot->wait);
    clear_rows(snapshot);
    mail_reports_clear(&snapshot->reports);
    json_decref(snapshot->own_mail);
    json_decref(snapshot->status_file);
    memset(snapshot, 0, sizeof *snapshot);
}
