/* SPDX-License-Identifier: MIT */
/*
 * Read a segment into a snapshot. One call of snapshot_read() is a *reading*. The functions of
 * <slotshare/stat.h> call a visitor for each counter, owner, slot and member, which copies it into
 * a row. Afterwards the rows are related to each other by their indexes.
 *
 * The segment has only totals, and does not know the mail server's queue. So the reader keeps the
 * totals of each counter (struct counter_totals), and the next reading derives two things from the
 * difference: rates per second, and whether the counter *delays mail*. It does so while a process
 * waits for one of its slots, and for a while after mail was deferred, if the counter is still
 * full.
 */
#include "shm/monitor/snapshot.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "base/macros.h"
#include "conf/base/array.h"
#include "conf/base/hash.h"
#include "conf/base/sender.h"
#include "shm/monitor/mail/reports.h"
#include "shm/monitor/pauses.h"
#include "shm/monitor/snapshot_mail.h"
#include "shm/monitor/verdict.h"
#include "shm/system/clock.h"

enum {
    /* For how long after a refusal a limit without a free slot is taken to delay mail: */
    REFUSED_S = 300, /* if it holds new mail, too, and no mail server reports an empty queue */
    RECENT_S = 5,    /* otherwise */

    GAP_S = 60, /* a shorter interruption of a delay does not reset the time since when it lasts */
    LOOKUPS_MAX = 100, /* one reading asks why so many rates refuse, and as many other limits */
};

/* The results of a visitor of <slotshare/stat.h>. */
enum { VISIT_NEXT = 0, VISIT_STOP = 1 };

/* The state of one snapshot_read(), which its visitors share. */
struct reading {
    struct segment_reader *reader;
    const struct snapshot_choice *choice;
    struct snapshot *out;
    uint64_t elapsed_ms;                  /* since the last reading; 0: this is the first one */
    unsigned rate_lookups, other_lookups; /* the calls of look_up_refusal() so far */
    bool no_memory;
};

/* As array_add(), but remember a failure. */
static void *add_row(struct reading *reading, void *rows, size_t *count, size_t *capacity,
                     size_t size) {
    void *row = array_add(rows, count, capacity, size);

    if (row == NULL) {
        reading->no_memory = true;
    }
    return row;
}

/* ---- rates, and mail that waits ---- */

/* Round up. The rate is unknown at the first reading, and if the counter has begun again. */
static int64_t events_per_second(uint64_t now, uint64_t before, uint64_t elapsed_ms) {
    if (elapsed_ms == 0 || now < before) {
        return SNAPSHOT_UNKNOWN;
    }
    return (int64_t)(((now - before) * 1000 + elapsed_ms - 1) / elapsed_ms);
}

/* Return whether mail has gone back to its queue since the last reading. A process that waits is
 * refused, too, but it has left no mail behind if it got its slot in the end. */
static bool mail_was_deferred_since_last_read(const struct counter_totals *before,
                                              const struct counter_totals *now) {
    if (before->waiting == 0 && now->waiting == 0) {
        return now->refusals > before->refusals;
    }

    const uint64_t slots_taken = now->takes - before->takes;
    return before->waiting > now->waiting + slots_taken;
}

static bool is_full(const struct slotshare_counter_stat *stat) {
    return stat->share >= 0 && stat->in_use >= stat->share;
}

/* Guess whether a rate limit defers mail. This is for a first reading, which cannot tell how old a
 * refusal is. A bridge does not guess, because it sees the next refusal. */
static bool exhausted_rate_defers_mail(const struct snapshot *snapshot,
                                       const struct slotshare_counter_stat *stat) {
    if (stat->seconds == 0 || stat->waiting != 0 || snapshot->segment.stat.bridge_alive) {
        return false;
    }
    return stat->in_use > 0 && is_full(stat) &&
           !mail_reports_show_no_backlog(&snapshot->reports, stat->name);
}

/* Set row->refusal and row->retry_ms, and return the state of the limit. Once this reading has used
 * up its lookups, it goes by the counter's figures. */
static enum limit_state look_up_refusal(struct reading *reading,
                                        const struct slotshare_counter_stat *stat,
                                        struct counter_row *row) {
    slotshare *handle = reading->reader->handle;
    unsigned *lookups = stat->seconds != 0 ? &reading->rate_lookups : &reading->other_lookups;
    struct slotshare_explanation why;

    if ((*lookups)++ >= LOOKUPS_MAX ||
        slotshare_explain_counter(handle, stat->name, &why) != SLOTSHARE_OK) {
        return stat->cluster_in_use >= stat->limit ? LIMIT_FULL : LIMIT_UNKNOWN;
    }

    const struct snapshot *snapshot = reading->out;
    const struct limit_evidence evidence = {
        .recipients = 1,
        .bridge_answers = snapshot->segment.stat.bridge_alive,
        .status = snapshot->status_file,
        .mail_waits = stat->in_use > 0 && snapshot->reports.count > 0 &&
                      !mail_reports_show_no_backlog(&snapshot->reports, stat->name)};
    const struct limit_verdict verdict = limit_judge(handle, &why, /* index = */ 0, &evidence);
    row->refusal = verdict.refusal;
    if (stat->seconds != 0 && why.counter[0].retry_ms < INT64_MAX / 2) {
        row->retry_ms = (int64_t)why.counter[0].retry_ms;
    }
    return verdict.state;
}

/* Return whether mail that was deferred `age_s` seconds ago is taken to wait for this counter
 * still. Look up its refusal if it can be. */
static bool deferred_mail_still_waits(struct reading *reading,
                                      const struct slotshare_counter_stat *stat, uint32_t age_s,
                                      struct counter_row *row) {
    const uint32_t lifetime_s =
        REFUSED_S + (stat->cluster_in_use >= stat->limit ? stat->seconds : 0);

    if (!is_full(stat) || age_s > lifetime_s) {
        return false;
    }
    if (age_s > RECENT_S && mail_reports_show_no_backlog(&reading->out->reports, stat->name)) {
        return false;
    }

    const enum limit_state state = look_up_refusal(reading, stat, row);
    return age_s <= RECENT_S || limit_state_holds_mail(state);
}

/* The states of a counter's delay. track_waiting_mail() moves between them at each reading.
 *
 *     state     totals->held_since   row->held_since   entered when
 *     none      0                    0                 the limit is only observed, has no waiters
 *                                                      or refusals, or a gap has outlasted GAP_S
 *     delayed   the delay's start    the same          a process waits, or mail was deferred
 *     gap       the delay's start    0                 neither holds, and deferred mail no longer
 *                                                      waits; a new delay continues the old one
 */
static bool remembers_delay(const struct counter_totals *totals) {
    return totals->held_since != 0;
}

static void forget_delay(struct counter_totals *totals) {
    totals->held_since = 0;
}

static bool cannot_delay_mail(const struct slotshare_counter_stat *stat) {
    return stat->observed || (stat->waiting == 0 && stat->refusals == 0);
}

static bool is_first_reading(const struct reading *reading) {
    return reading->elapsed_ms == 0;
}

/* Record that a process waits for the counter now, or that mail has just been deferred. A new
 * delay dates from when the longest waiter began. */
static void begin_or_continue_delay(struct counter_totals *totals,
                                    const struct slotshare_counter_stat *stat, uint32_t now) {
    if (!remembers_delay(totals)) {
        const uint32_t waited_s = stat->waiting > 0 ? (uint32_t)(stat->longest_wait_ms / 1000) : 0;
        totals->held_since = now - waited_s;
    }
    totals->held_last = now;
}

/* The counter delays no mail now. Remember the beginning of its last delay for GAP_S, in case that
 * goes on. */
static void forget_delay_after_gap(struct counter_totals *totals, uint32_t now) {
    if (now - totals->held_last > GAP_S) {
        forget_delay(totals);
    }
}

/* Update the times in `totals`. If the counter delays mail, also set `held_since` and `retry_ms` of
 * its row, which otherwise stay 0. `was_deferred` says whether mail was deferred since the last
 * reading. The first reading cannot know that, and guesses. */
static void track_waiting_mail(struct reading *reading, const struct slotshare_counter_stat *stat,
                               bool was_deferred, struct counter_totals *totals,
                               struct counter_row *row) {
    if (cannot_delay_mail(stat)) {
        forget_delay(totals);
        return;
    }

    const uint32_t now = (uint32_t)time(NULL);
    bool deferred = was_deferred;
    if (is_first_reading(reading)) {
        deferred = exhausted_rate_defers_mail(reading->out, stat);
    }
    if (deferred) {
        totals->deferred_last = now;
    }

    if (stat->waiting > 0 || deferred) {
        begin_or_continue_delay(totals, stat, now);
        (void)look_up_refusal(reading, stat, row);
        row->held_since = totals->held_since;
    } else if (deferred_mail_still_waits(reading, stat, now - totals->deferred_last, row)) {
        row->held_since = totals->held_since;
    } else {
        forget_delay_after_gap(totals, now);
    }
}

/* Set the row's rates and what it says about waiting mail, and store the counter's totals for
 * the next reading. Return true if the last reading had this counter, too, and slots were
 * requested since. */
static bool compare_and_store_totals(struct reading *reading,
                                     const struct slotshare_counter_stat *stat,
                                     struct counter_row *row) {
    row->would_refuse_rate = SNAPSHOT_UNKNOWN;
    row->refusals_rate = SNAPSHOT_UNKNOWN;
    row->takes_rate = SNAPSHOT_UNKNOWN;
    if (stat->index >= reading->reader->totals_count) {
        return false;
    }

    /* Another counter may have had this index at the last reading. */
    const uint64_t name_hash = hash_name(stat->name, strnlen(stat->name, sizeof stat->name));
    const bool known = reading->reader->before[stat->index].name_hash == name_hash;
    const struct counter_totals before =
        known ? reading->reader->before[stat->index] : (struct counter_totals){0};

    struct counter_totals now = before;
    now.name_hash = name_hash;
    now.takes = stat->takes;
    now.refusals = stat->refusals;
    now.would_refuse = stat->would_refuse;
    now.waiting = (uint32_t)stat->waiting;

    row->takes_rate = events_per_second(now.takes, before.takes, reading->elapsed_ms);
    row->refusals_rate = events_per_second(now.refusals, before.refusals, reading->elapsed_ms);
    row->would_refuse_rate =
        events_per_second(now.would_refuse, before.would_refuse, reading->elapsed_ms);

    const bool deferred = mail_was_deferred_since_last_read(&before, &now);
    track_waiting_mail(reading, stat, deferred, &now, row);
    reading->reader->before[stat->index] = now;

    if (!known || is_first_reading(reading)) {
        return false;
    }
    return now.takes != before.takes || now.refusals != before.refusals;
}

/* ---- copying the rows ---- */

int snapshot_compare_by_usage(const void *one, const void *other) {
    const struct slotshare_counter_stat *a = &((const struct counter_row *)one)->stat;
    const struct slotshare_counter_stat *b = &((const struct counter_row *)other)->stat;

    if (a->in_use != b->in_use) {
        return a->in_use < b->in_use ? 1 : -1;
    }
    if (a->waiting != b->waiting) {
        return a->waiting < b->waiting ? 1 : -1;
    }
    return strcmp(a->name, b->name);
}

static void keep_most_used_counters(struct snapshot *out, size_t max_counters) {
    array_sort(out->counter, out->counters, sizeof *out->counter, snapshot_compare_by_usage);
    if (out->counters > max_counters) {
        out->left_out += out->counters - max_counters;
        out->counters = max_counters;
    }
}

/* Compare a counter with the last reading, and add a row for it if the caller has chosen it.
 * With choice->anonymous, no counter of a sender gets a row. For all others, the first line that
 * applies decides:
 *
 *     the choice has   the counter gets a row if
 *     counter          it has that name
 *     idle             it exists
 *     problem          it delays mail, is overridden, is a low quota, or shows an unreported flood
 *     none of these    it is active
 *
 * A counter that fails one of the last two tests is counted in out->idle.
 */
static int visit_counter(const struct slotshare_counter_stat *stat,
                         const struct slotshare_detail *detail, void *arg) {
    struct reading *reading = arg;
    struct snapshot *out = reading->out;
    struct counter_row draft = {0}; /* the fields that are set before the choice is made */
    const struct snapshot_choice *choice = reading->choice;

    /* A counter is active if its slots were requested since the last reading, or are used or
     * awaited now. The comparison must come first: it also stores the totals for the next reading.
     */
    bool is_of_interest = compare_and_store_totals(reading, stat, &draft) || stat->in_use > 0 ||
                          stat->waiting > 0 || stat->cluster_in_use > 0;

    /* These steps need every counter, also those that get no row. */
    out->has_taken_slots |= stat->takes > 0;
    if (stat->refusals > 0 && stat->in_use < stat->limit && stat->seconds != 0) {
        snapshot_flag_quota_without_bridge(out, reading->reader->handle, stat->name, stat->seconds);
    }
    if (choice->visit != NULL) {
        choice->visit(stat, choice->arg);
    }

    /* Skip the counters that the caller has not chosen. */
    if (choice->anonymous && counter_is_of_sender(stat->name)) {
        return VISIT_NEXT;
    }

    /* If the caller asks for problems, a problem takes the place of being active. */
    draft.overridden =
        detail->cause == SLOTSHARE_CAUSE_REPLY || detail->cause == SLOTSHARE_CAUSE_OVERRIDE;
    if (choice->problem) {
        is_of_interest = draft.held_since != 0 || draft.overridden || snapshot_quota_is_low(stat) ||
                         snapshot_shows_unreported_flood(out, stat);
    }

    /* If one counter is chosen, skip all others. Otherwise skip the idle ones, and count them. */
    if (choice->counter != NULL ? strcmp(choice->counter, stat->name) != 0
                                : !is_of_interest && !choice->idle) {
        out->idle += choice->counter == NULL;
        return VISIT_NEXT;
    }

    /* Drop rows on the way, so that a million counters need little memory. */
    if (choice->max_counters > 0 && out->counters == 2 * choice->max_counters) {
        keep_most_used_counters(out, choice->max_counters);
    }

    struct counter_row *row =
        add_row(reading, &out->counter, &out->counters, &out->counters_capacity, sizeof *row);
    if (row == NULL) {
        return VISIT_STOP;
    }

    *row = draft;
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
    row->enforced = stat->observed ? "no" : (stat->limit == SLOTSHARE_UNLIMITED ? "" : "yes");
    return VISIT_NEXT;
}

static const char *owner_state(const struct slotshare_owner_stat *stat) {
    if (stat->bridge) {
        return "bridge";
    }
    return stat->alive ? "alive" : "dead";
}

static int visit_owner(const struct slotshare_owner_stat *stat, void *arg) {
    struct reading *reading = arg;
    struct snapshot *out = reading->out;
    struct owner_row *row =
        add_row(reading, &out->owner, &out->owners, &out->owners_capacity, sizeof *row);

    if (row == NULL) {
        return VISIT_STOP;
    }

    *row = (struct owner_row){
        .stat = *stat,
        .threads = 1,
        .waiting = stat->waiting != 0,
        .waiting_for = "",
        .state = owner_state(stat),
        .oldest_ms = -1,
    };
    return VISIT_NEXT;
}

static int visit_slot(const struct slotshare_slot_stat *stat, void *arg) {
    struct reading *reading = arg;
    struct snapshot *out = reading->out;
    struct slot_row *row =
        add_row(reading, &out->slot, &out->slots, &out->slots_capacity, sizeof *row);

    if (row == NULL) {
        return VISIT_STOP;
    }

    row->stat = *stat;
    return VISIT_NEXT;
}

static const char *member_role(const struct slotshare_member_stat *stat) {
    if (stat->drained) {
        return stat->coordinator ? "coordinator, drained" : "drained";
    }
    return stat->coordinator ? "coordinator" : "";
}

static const char *member_state(const struct slotshare_member_stat *stat) {
    if (stat->self) {
        return NODE_STATE_SELF;
    }
    if (stat->connected) {
        return NODE_STATE_CONNECTED;
    }
    return stat->silent_ms >= 0 ? NODE_STATE_SILENT : NODE_STATE_NO_CONTACT;
}

static int visit_member(const struct slotshare_member_stat *stat, void *arg) {
    struct reading *reading = arg;
    struct snapshot *out = reading->out;
    struct member_row *row =
        add_row(reading, &out->member, &out->members, &out->members_capacity, sizeof *row);

    if (row == NULL) {
        return VISIT_STOP;
    }

    row->stat = *stat;
    row->role = member_role(stat);
    row->state = member_state(stat);
    return VISIT_NEXT;
}

static int visit_blocking_receiver(const struct slotshare_blocked_stat *stat, void *arg) {
    struct snapshot *out = arg;

    if (out->blocked_count == SNAPSHOT_BLOCKED) {
        return VISIT_STOP;
    }
    out->blocked[out->blocked_count++] = *stat;
    return VISIT_NEXT;
}

static int visit_pace(const struct slotshare_pace_stat *stat, void *arg) {
    struct snapshot *out = arg;

    if (out->paces < SNAPSHOT_PACES) {
        out->pace[out->paces] = *stat;
    }
    out->paces++;
    return VISIT_NEXT;
}

/* ---- relations between rows, which are in the order of their indexes ---- */

static struct owner_row *find_owner(const struct snapshot *snapshot, uint32_t index) {
    return array_search(&index, snapshot->owner, snapshot->owners, sizeof *snapshot->owner,
                        array_compare_numbers);
}

static struct counter_row *find_counter(const struct snapshot *snapshot, uint32_t index) {
    return array_search(&index, snapshot->counter, snapshot->counters, sizeof *snapshot->counter,
                        array_compare_numbers);
}

/* Replace threads by a number in the row of their process. A thread without a leader stays. */
static void merge_threads_into_processes(struct snapshot *out) {
    for (size_t i = 0; i < out->owners; i++) {
        struct owner_row *row = &out->owner[i];
        if (row->stat.leader == row->stat.index) {
            continue;
        }

        struct owner_row *leader = find_owner(out, row->stat.leader);
        if (leader == NULL || leader->stat.leader != leader->stat.index) {
            continue;
        }

        leader->threads++;
        if (row->waiting > 0) {
            const bool is_first_waiter = leader->waiting == 0;
            leader->waiting++;
            if (is_first_waiter) {
                leader->stat.waiting_on = row->stat.waiting_on;
                leader->stat.waiting_ms = row->stat.waiting_ms;
            }
        }
        row->threads = 0; /* so that filter_process_rows() drops it */
    }
}

/* Keep the slots of counters that are shown, and add up those of each counter and process.
 * @param keeps_all  keep all slots */
static void filter_and_count_slots(struct snapshot *out, bool keeps_all) {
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
            if (counter != NULL) {
                owner->holds_shown_counter = true;
            }
            owner->oldest_ms = MAX((int64_t)stat->age_ms, owner->oldest_ms);
        }
        if (keeps_all || counter != NULL) {
            out->slot[kept++] = out->slot[i];
        }
    }
    out->slots = kept;
}

static bool holds_or_wants_shown_counter(const struct snapshot *snapshot,
                                         const struct owner_row *row) {
    if (row->holds_shown_counter) {
        return true;
    }
    return row->waiting > 0 && find_counter(snapshot, row->stat.waiting_on) != NULL;
}

/* Keep one row for each process, and count the dead ones that still hold slots. A dead process
 * without slots is left out, because its record is reclaimed only when it is needed.
 * @param keeps_all  also those that neither hold nor want a slot of a counter that is shown */
static void filter_process_rows(struct snapshot *out, bool keeps_all) {
    size_t kept = 0;

    out->segment.reaping = 0;
    for (size_t i = 0; i < out->owners; i++) {
        const struct owner_row *row = &out->owner[i];

        if (row->threads == 0 || (!row->stat.alive && row->stat.held <= 0)) {
            continue;
        }

        if (!row->stat.alive) {
            out->segment.reaping++;
        }
        if (keeps_all || holds_or_wants_shown_counter(out, row)) {
            out->owner[kept++] = *row;
        }
    }
    out->owners = kept;
}

static const char *counter_name(const struct snapshot *snapshot, uint32_t index) {
    const struct counter_row *found = find_counter(snapshot, index);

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

/* ---- the reader ---- */

static int fail_with_errno(struct segment_reader *reader, const char *what) {
    snprintf(reader->error, sizeof reader->error, "%s: %s", what, strerror(errno));
    return SLOTSHARE_ESYSTEM;
}

/* Make room for the totals of all counters in the table. */
static int resize_previous_totals(struct segment_reader *reader, uint32_t counters) {
    if (reader->totals_count != counters) {
        free(reader->before);
        reader->before = calloc(counters + 1, sizeof *reader->before);
        reader->totals_count = reader->before != NULL ? counters : 0;
        reader->totals_read_at_ms = 0;
    }

    if (reader->before == NULL) {
        return fail_with_errno(reader, "cannot copy the counters' totals");
    }
    return SLOTSHARE_OK;
}

static int open_handle(struct segment_reader *reader) {
    struct slotshare_options options = SLOTSHARE_OPTIONS_INIT;

    options.directory = reader->directory;
    options.read_only = 1;
    options.error = reader->error;
    options.error_size = sizeof reader->error;
    return slotshare_open(&reader->handle, reader->name, &options);
}

void segment_reader_close(struct segment_reader *reader) {
    slotshare_close(reader->handle);
    free(reader->before);
    memset(reader, 0, sizeof *reader);
}

int segment_reader_stat(struct segment_reader *reader, struct slotshare_segment_stat *out) {
    int result = SLOTSHARE_EGONE;

    reader->error[0] = '\0';
    if (reader->handle != NULL) {
        result = slotshare_stat_segment(reader->handle, out);
    }

    if (result == SLOTSHARE_EGONE) {
        slotshare_close(reader->handle);
        reader->handle = NULL;
        result = open_handle(reader);
        if (result == SLOTSHARE_OK) {
            result = slotshare_stat_segment(reader->handle, out);
        }
    }

    if (result != SLOTSHARE_OK && reader->error[0] == '\0') {
        snprintf(reader->error, sizeof reader->error, "%s", slotshare_strerror(result));
    }
    return result;
}

/* Remove all rows, and all else that belongs to one reading. The arrays keep their memory. */
static void clear_rows(struct snapshot *out) {
    out->counters = out->owners = out->slots = out->members = out->idle = out->left_out = 0;
    out->nodes = out->events = out->waits = out->blocked_count = out->paces = 0;
    out->from = NULL;
    out->answered = out->has_taken_slots = false;

    json_decref(out->answer);
    json_decref(out->without_slot);
    json_decref(out->mail);
    json_decref(out->pauses);
    out->answer = out->without_slot = out->mail = out->pauses = NULL;

    out->unserved_quota[0] = '\0';
}

/* A reading takes these steps:
 *
 * 1. Open the segment. If that fails, the rows of the last reading stay.
 * 2. Measure the time since the last reading, and clear its rows.
 * 3. Read the status file and the holders' reports, by which step 4 decides whether a counter
 *    delays mail.
 * 4. Copy the slots, owners, counters and members into rows. A visit that fails only marks the
 *    snapshot as damaged, and a lack of memory is reported at the very end.
 * 5. Read the state of the host as a whole.
 * 6. Relate the rows to each other, or keep only the most used counters. Add the table of mail.
 */
int snapshot_read(struct segment_reader *reader, const struct snapshot_choice *choice,
                  struct snapshot *out) {
    struct reading reading = {.reader = reader, .choice = choice, .out = out};
    struct slotshare_segment_stat stat;
    int result = segment_reader_stat(reader, &stat);

    out->name = reader->name;
    out->directory = reader->directory;
    if (result == SLOTSHARE_OK) {
        result = resize_previous_totals(reader, stat.counters_max);
    }
    if (result != SLOTSHARE_OK) {
        return result;
    }

    /* Rates need the time since the last reading of the same segment. */
    reader->replaced = reader->incarnation != 0 && reader->incarnation != stat.incarnation;
    reader->incarnation = stat.incarnation;
    const uint64_t now = (uint64_t)clock_ms();
    if (!reader->replaced && reader->totals_read_at_ms != 0 && now > reader->totals_read_at_ms) {
        reading.elapsed_ms = now - reader->totals_read_at_ms;
    }
    reader->totals_read_at_ms = now;

    clear_rows(out);
    out->handle = reader->handle;
    out->anonymous = choice->anonymous;
    out->segment.stat = stat;
    out->segment.bridge = !stat.clustered ? "none" : (stat.bridge_alive ? "alive" : "dead");
    out->segment.incarnation = text_hex(stat.incarnation);

    status_file_refresh(stat.path, &out->status_file, &out->status_hash);

    /* Keep this host's own table of mail only while nothing in it can have changed. */
    if (mail_reports_refresh(&out->reports, stat.path) || stat.clustered || reader->replaced) {
        json_decref(out->own_mail);
        out->own_mail = NULL;
    }

    /* Read slots and owners first, so that the counters of these slots are found, too. */
    const bool is_whole = choice->max_counters == 0; /* a partial reading has neither */
    int slots_result =
        is_whole ? slotshare_stat_slots(reader->handle, visit_slot, &reading) : SLOTSHARE_OK;
    int owners_result =
        is_whole ? slotshare_stat_owners(reader->handle, visit_owner, &reading) : SLOTSHARE_OK;
    int counters_result = slotshare_stat_details(reader->handle, visit_counter, &reading);
    int members_result = slotshare_stat_members(reader->handle, visit_member, &reading);

    /* Read what concerns the whole host, including the files beside the segment. */
    (void)slotshare_stat_blocked(reader->handle, visit_blocking_receiver, out);
    (void)slotshare_stat_paces(reader->handle, visit_pace, out);
    out->pauses = pauses_read(reader->handle);
    for (int i = 0; i < SNAPSHOT_TABLES; i++) {
        (void)slotshare_stat_table(reader->handle, (enum slotshare_table)i, &out->table[i].used,
                                   &out->table[i].max);
    }
    out->is_segment_unshared =
        slotshare_trouble(reader->handle, out->problem, sizeof out->problem) == EXDEV;
    gate_report_read(stat.path, &out->gate);
    notifier_report_read(reader->handle, stat.path, &out->notifier);

    out->chosen_counter = choice->counter;
    out->damaged = slots_result != SLOTSHARE_OK || owners_result != SLOTSHARE_OK ||
                   counters_result != SLOTSHARE_OK || members_result != SLOTSHARE_OK;

    /* If one counter is chosen, keep only the slots and processes that have to do with it. */
    if (is_whole) {
        merge_threads_into_processes(out);
        filter_and_count_slots(out, /* keeps_all = */ choice->counter == NULL);
        filter_process_rows(out, /* keeps_all = */ choice->counter == NULL);
        resolve_names_in_rows(out);
    } else {
        keep_most_used_counters(out, choice->max_counters);
    }
    snapshot_read_mail_queue_table(out, reader->handle);

    if (reading.no_memory) {
        errno = ENOMEM;
        return fail_with_errno(reader, "cannot copy the contents of the segment");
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
