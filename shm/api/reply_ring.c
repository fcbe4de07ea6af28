/* SPDX-License-Identifier: MIT */
/*
 * Keep the segment's ring of REPORTS rows. Each row is a *report* (struct report in layout.h): one
 * complaint of a receiver, and the counter that it is about. A report counts towards a throttle
 * (reply_throttle.c) for REFUSAL_LIFETIME_MS, unless it came in the *hold-down time* that follows a
 * throttle (report_reply.h).
 *
 * Any process writes the ring without a lock, so readers work on copies of its rows. A report that
 * a bridge has added is not forwarded to other nodes again.
 */
#include "shm/api/reply_ring.h"

#include "base/macros.h"
#include "conf/base/name.h"
#include "shm/limits/caps.h"
#include "shm/limits/recount.h"
#include "shm/segment/atomic_copy.h"
#include "shm/table/counter.h"
#include "shm/table/slot.h"
#include "shm/wait/wait.h"

enum {
    REFUSALS_NEEDED = 3,        /* the refused connections that cause a throttle */
    REFUSALS_NEEDED_OF_FEW = 2, /* the same, if at most FEW_CONNECTIONS are open */
    FEW_CONNECTIONS = 5,
    HOLD_DOWN_MS = 60000, /* the longest hold-down time, before it doubles */
    QUICK_PENALTIES = 4,  /* each further penalty in a row doubles the hold-down time */
    SLOWEST_PENALTY = 12, /* the penalty in a row at which the doubling stops */
};

/* Return the slot record of a report's connection; UINT32_MAX, which no held slot has: none. */
static uint32_t slot_record_of(const struct report *report) {
    return report->record - 1;
}

/* Return the index of the counter that a report is about. The lower half of counter_unique_id() is
 * that index plus 1. The counter may have been evicted since. */
static uint32_t counter_index_of(const struct report *report) {
    return (uint32_t)report->counter - 1;
}

bool reply_ring_weigh_refusals(const struct segment *segment, uint64_t counter_id, uint64_t since,
                               uint32_t *open) {
    uint64_t refused_tags[REFUSALS_NEEDED];
    uint32_t refused = 0;

    for (uint32_t i = 0; i < REPORTS; i++) {
        struct report report;
        if (atomic_copy_load_row(&report, segment->reports[i].word, sizeof report) == 0 ||
            report.counter != counter_id || report.at < since) {
            continue;
        }

        *open = MAX(report.in_use, *open);

        /* Each connection counts once, however often it was refused. */
        bool is_repeat = false;
        for (uint32_t t = 0; t < refused; t++) {
            if (!is_repeat && refused_tags[t] == report.tag) {
                is_repeat = true;
            }
        }
        if (!is_repeat && refused < REFUSALS_NEEDED) {
            refused_tags[refused] = report.tag;
            refused++;
        }
    }

    /* A sender with few connections does not try often enough to get more refusals in time. */
    const uint32_t needed = *open <= FEW_CONNECTIONS ? REFUSALS_NEEDED_OF_FEW : REFUSALS_NEEDED;
    return refused >= needed;
}

uint32_t reply_ring_count_accepted(const struct segment *segment, uint32_t index,
                                   const struct report *latest, int32_t limit) {
    uint32_t refused_records[REPORTS + 1] = {latest->record};
    uint32_t refused = latest->record != 0 ? 1 : 0;

    /* Collect the slot records of the refused connections that are still open, each only once. */
    for (uint32_t i = 0; i < REPORTS; i++) {
        struct report report;
        bool is_refused =
            atomic_copy_load_row(&report, segment->reports[i].word, sizeof report) != 0 &&
            report.counter == latest->counter && report.at + REFUSAL_LIFETIME_MS > latest->at &&
            slot_is_held(segment,
                         (slotshare_slot){.record = slot_record_of(&report), .tag = report.tag});
        for (uint32_t r = 0; r < refused; r++) {
            if (is_refused && refused_records[r] == report.record) {
                is_refused = false; /* it is in the list already */
            }
        }
        if (is_refused) {
            refused_records[refused] = report.record;
            refused++;
        }
    }

    /* The cast makes SLOTSHARE_UNLIMITED the highest number, which in_use never reaches. */
    const uint32_t in_use = (uint32_t)counter_in_use(segment, &segment->counters[index]);
    if (refused == 0 && in_use >= (uint32_t)limit) {
        refused = 1; /* the refused slot was released, and the next connection has taken it */
    }
    return in_use > refused ? cap_min(in_use - refused, CONF_LIMIT_MAX) : 0;
}

uint64_t reply_hold_down_end(const struct conf_override *throttle, bool observed) {
    /* throttle->ms is the end of its present step, or of its tombstone. */
    const uint64_t step_ms =
        throttle->over ? throttle_tombstone_ms(throttle) : back_off_step_ms(throttle);
    const uint64_t began = throttle->ms > step_ms ? throttle->ms - step_ms : 0;

    if (throttle->over || back_off_state_of(throttle) == BACK_OFF_PROBING ||
        back_off_is_adaptive(throttle->lowered.by)) {
        return began + (observed ? HOLD_DOWN_MS : 0);
    }

    /* After a penalty, wait an eighth of its step, and longer if it is one of many in a row. */
    const uint32_t penalties = MIN(throttle->lowered.times, SLOWEST_PENALTY);
    const uint64_t hold_down_ms = MIN(step_ms / 8, HOLD_DOWN_MS);
    const uint32_t doublings = penalties > QUICK_PENALTIES ? penalties - QUICK_PENALTIES : 0;
    return began + (hold_down_ms << doublings);
}

/* Return whether the reply in a row of the ring can still lead to a throttle. */
static bool reply_can_still_throttle(const struct segment *segment, uint32_t row, uint64_t now) {
    struct report report;
    struct conf_override throttle;
    if (atomic_copy_load_row(&report, segment->reports[row].word, sizeof report) == 0 ||
        report.at + REFUSAL_LIFETIME_MS < now) {
        return false;
    }

    /* Its counter must still exist, and the reply must be later than any hold-down time. */
    const uint32_t index = counter_index_of(&report);
    return counter_at(segment, index) != NULL &&
           counter_unique_id(segment, index) == report.counter &&
           (!throttle_read(segment, index, &throttle) ||
            report.at > reply_hold_down_end(&throttle, /* observed = */ false));
}

uint32_t back_off_count_unexpired_replies(const struct segment *segment) {
    const uint64_t now = clock_boot();
    uint32_t count = 0;

    for (uint32_t row = 0; row < REPORTS; row++) {
        if (reply_can_still_throttle(segment, row, now)) {
            count++;
        }
    }
    return count;
}

/* Take the number of a new report, which also selects its row. Skip the rows whose replies can
 * still throttle, unless all can. */
static uint64_t claim_row_in_reply_ring(const struct segment *segment, uint64_t now) {
    uint64_t number = 0;

    for (uint32_t i = 0; i <= REPORTS; i++) {
        /* relaxed: any number that no other report has. Two processes write the same row only if
         * REPORTS numbers came in between. At worst, a connection counts for another counter. */
        number = atomic_fetch_add_explicit(&segment->header->reports, 1, memory_order_relaxed) + 1;
        if (!reply_can_still_throttle(segment, (uint32_t)(number % REPORTS), now)) {
            break;
        }
    }
    return number;
}

void reply_ring_store(const struct segment *segment, const struct report *report, uint64_t now) {
    const uint64_t number = claim_row_in_reply_ring(segment, now);

    atomic_copy_store_row(segment->reports[number % REPORTS].word, number, report, sizeof *report);
    doorbell_ring(segment->header);
}

/* ---- in a cluster ---- */

/* Return whether the counter of a report still exists, and is one that the cluster shares.
 * @param name  gets the counter's name */
static bool read_shared_counter_name(const struct segment *segment, uint32_t index,
                                     const struct report *report, char *name) {
    if (counter_at(segment, index) == NULL || counter_name(segment, index, name) <= 0) {
        return false;
    }
    return counter_unique_id(segment, index) == report->counter && name_is_shared_counter(name);
}

void back_off_visit_new_replies(const struct segment *segment, uint64_t *seen,
                                back_off_visitor visit, void *arg) {
    /* relaxed: a report that is still being written is lost, like a message */
    const uint64_t last = atomic_load_explicit(&segment->header->reports, memory_order_relaxed);
    const uint64_t now = clock_boot();

    for (uint32_t i = 0; last != *seen && i < REPORTS; i++) {
        struct report report;
        char name[SLOTSHARE_COUNTER_MAX + 1];
        const uint64_t number =
            atomic_copy_load_row(&report, segment->reports[i].word, sizeof report);
        const uint32_t index = counter_index_of(&report);
        report.reply[CONF_REPLY_MAX] = '\0';

        /* Visit only new reports of this host's own workers. */
        if (number <= *seen || number > last || report.node != FROM_WORKER) {
            continue;
        }
        if (read_shared_counter_name(segment, index, &report, name)) {
            visit(&(struct back_off_report){.counter = name,
                                            .in_use = cap_min(report.in_use, CONF_LIMIT_MAX),
                                            .connection = report.tag,
                                            .age_ms = now > report.at ? now - report.at : 0,
                                            .reply = report.reply},
                  arg);
        }
    }
    *seen = last;
}
