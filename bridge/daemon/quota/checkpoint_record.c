/* SPDX-License-Identifier: MIT */
/*
 * Build a *record*, the text of one write of the checkpoint, in memory. It has the header lines
 * that checkpoint.h describes, and then the usage of some or all quotas (usage_line.h).
 *
 * Workers may send only what the file on the disk already counts. So the line of a quota has its
 * usage plus an *advance*, whose size this file decides. The record only lists its new advances:
 * checkpoint.c grants them to the workers after it has stored the record.
 */
#include "bridge/daemon/quota/checkpoint_record.h"

#include <inttypes.h>
#include <stdlib.h>

#include "base/macros.h"
#include "bridge/daemon/quota/checkpoint_write.h"
#include "bridge/daemon/quota/usage_line.h"
#include "conf/base/array.h"

uint64_t checkpoint_segment_id(const struct daemon *daemon) {
    return control_incarnation(daemon->control) | 1;
}

/* ---- the header ---- */

void checkpoint_write_crash_records(const struct control_assumed *assumed, bool shared, FILE *out) {
    for (uint32_t i = 0; i < assumed->crashes; i++) {
        const struct control_crash *crash = &assumed->crash[i];
        if (shared && crash->kind == CONTROL_CRASH_HANDED_OVER) {
            continue;
        }

        const int64_t age_ms = (int64_t)control_now() - crash->since;
        const enum control_crash_kind kind = shared ? CONTROL_CRASH_INHERITED : crash->kind;
        (void)fprintf(out, "assume-unlisted %" PRId64 " %u\n", age_ms, (unsigned)kind);
    }
}

static void write_lost_state_lines(const struct control_assumed *assumed, FILE *out) {
    (void)fprintf(out, "assume-homes %" PRId64 " %d\n",
                  (int64_t)control_now() - assumed->base_shares_since, assumed->no_overrides);
    if (assumed->base_shares_up_to != 0) {
        (void)fprintf(out, "assume-up-to %u\n", assumed->base_shares_up_to);
    }
    for (uint32_t i = 0; i < assumed->holders.count; i++) {
        (void)fprintf(out, "holder %" PRIu64 " %d\n", assumed->holders.hash[i],
                      assumed->holders.quarantined[i]);
    }
}

/* Write when and in which state the record was made. checkpoint.h explains each line. */
static void write_time_lines(const struct daemon *daemon, uint64_t now, FILE *out) {
    const struct checkpoint *checkpoint = &daemon->checkpoint;

    if (checkpoint->boot[0] != '\0') {
        (void)fprintf(out, "%s%" PRIu64 "\n", checkpoint->boot, now);
    }
    (void)fprintf(out, "clock %" PRIu64 " %" PRIu64 "\n%s%s", now, checkpoint_segment_id(daemon),
                  checkpoint->closed ? "" : "unlisted\n",
                  checkpoint->unadmitted ? "unadmitted\n" : "");

    const bool members_agree_on_time = daemon->conf->clustered && daemon->changes.clock_offset != 0;
    if (members_agree_on_time) {
        (void)fprintf(out, "time %" PRId64 "\n", wall_time(daemon->changes.clock_offset, now));
    } else if (checkpoint->loaded_time != 0) {
        (void)fprintf(out, "unaged %" PRId64 " %" PRIu64 "\n", checkpoint->loaded_time,
                      now - checkpoint->loaded_at);
    }
}

/* Write the faults for which usage is assumed, and the statements that have ended assumptions. */
static void write_assumption_lines(const struct daemon *daemon, uint64_t now, FILE *out) {
    const struct control_assumed *assumed = &daemon->checkpoint.assumed;

    checkpoint_write_crash_records(assumed, /* shared = */ false, out);
    if (assumed->base_shares) {
        write_lost_state_lines(assumed, out);
    }
    if (checkpoint_waits_for_unknown_usage(daemon, daemon->checkpoint.longest_window)) {
        (void)fprintf(out, "unknown %" PRIu64 " %u\n", now - control_creation_time(daemon->control),
                      control_unknown_usage_window_s(daemon->control));
    }

    /* Write the oldest first, because the reader inserts each statement at the front. */
    uint32_t i = assumed->statements;
    while (i > 0) {
        i--;
        (void)fprintf(out, "stated %" PRId64 " %" PRIu64 "\n",
                      (int64_t)now - assumed->statement[i].since, assumed->statement[i].hash);
    }
}

static void write_header(const struct daemon *daemon, FILE *out) {
    const struct checkpoint *checkpoint = &daemon->checkpoint;
    const uint64_t now = control_now();

    write_time_lines(daemon, now, out);
    write_assumption_lines(daemon, now, out);

    for (uint32_t i = 0; i < checkpoint->inheritances; i++) {
        if (checkpoint->inherited_in <= daemon->configs.epoch) {
            break; /* inheritances matter only until their configuration is committed */
        }
        (void)fprintf(out, "inherited %" PRIu64 " %" PRIu64 "\n", checkpoint->inherited_in,
                      checkpoint->inherited[i]);
    }
}

bool checkpoint_record_begin(struct daemon *daemon, struct record *record) {
    record->daemon = daemon;
    record->is_frozen = checkpoint_is_frozen(daemon);
    record->out = open_memstream(&record->text, &record->size);
    record->out_of_memory = record->out == NULL;
    if (record->out != NULL) {
        write_header(daemon, record->out);
    }
    return record->out != NULL;
}

bool checkpoint_record_finish(struct record *record) {
    if (record->out != NULL) {
        if (ferror(record->out) != 0) {
            record->out_of_memory = true;
        }
        if (fclose(record->out) != 0) {
            record->out_of_memory = true;
        }
    }

    if (record->out_of_memory) {
        struct checkpoint *checkpoint = &record->daemon->checkpoint;
        (void)snprintf(checkpoint->error, sizeof checkpoint->error, "out of memory");
    }
    return !record->out_of_memory;
}

void checkpoint_record_free(struct record *record) {
    free(record->text);
    free(record->advances);
}

/* ---- quotas and their advances ---- */

/* Return the advance of a quota for which no large message waits. An advance counts as sent after a
 * crash, so it does not grow with an override, which may have ended by then. The exception is a
 * limit of 0 in the configuration file. */
static uint32_t usual_advance(const struct control_rate *rate) {
    const int32_t limit = rate->unraised != 0 ? rate->unraised : rate->limit;

    return rate_write_ahead_amount(finite_limit(limit), rate->stored.seconds) + 1;
}

/* Return whether workers must wait until the usage from before the boot has been aged by the
 * downtime. New events would share a timestamp with the last old ones, which could then not be aged
 * any more. */
static bool restored_usage_is_not_yet_aged(const struct daemon *daemon,
                                           const struct control_rate *rate) {
    const struct checkpoint *checkpoint = &daemon->checkpoint;

    if (checkpoint->loaded_time == 0 || rate->local || rate->stored.in_use == 0) {
        return false;
    }
    return checkpoint->age_by == 0 || daemon->now < checkpoint->age_by;
}

/* Return how many events to store in advance; 0: workers have enough, or must get no more. */
static uint32_t next_advance(const struct record *record, const struct control_rate *rate) {
    const uint32_t usual = usual_advance(rate);
    const uint32_t waiting_message = rate->stored.demand;

    if (!record->may_advance || (record->is_frozen && !rate->local)) {
        return 0;
    }
    if (restored_usage_is_not_yet_aged(record->daemon, rate)) {
        return 0;
    }

    /* Refill when half of the advance is used, or when a waiting message needs more. */
    if (rate->stored.allowed > usual / 2 && rate->stored.allowed >= waiting_message) {
        return 0;
    }
    return MAX(waiting_message, usual);
}

/* Take back what was stored in advance under a higher limit. Workers must lose it before the disk
 * does. */
static void trim_advance_to_limit(struct control *control, struct control_rate *rate) {
    const uint32_t usual = usual_advance(rate);

    if (rate->stored.allowed > usual && rate->stored.allowed > rate->stored.demand) {
        control_rate_revoke_allowance(control, rate, 0);
    }
}

/* Make room for an advance, which is granted when the record is on the disk.
 * @return NULL: out of memory, so the record has failed */
static struct advance *add_advance(struct record *record) {
    struct advance *added = array_add(&record->advances, &record->advance_count,
                                      &record->advance_capacity, sizeof *added);

    if (added == NULL) {
        record->out_of_memory = true;
    }
    return added;
}

static void note_if_quota_has_ages(struct checkpoint *checkpoint, const struct control_rate *rate) {
    if (rate->stored.in_use > 0) {
        checkpoint->has_ages = true;
    }
}

int checkpoint_record_add_quota(const struct control_rate *found, void *arg) {
    struct record *record = arg;
    struct daemon *daemon = record->daemon;
    struct control_rate rate = *found;

    if (record->trims_advances) {
        trim_advance_to_limit(daemon->control, &rate);
    }

    const uint32_t advance = next_advance(record, &rate);
    const uint32_t still_allowed = advance != 0 ? advance : rate.stored.allowed;
    struct usage_line line = {.later = false};
    if (advance == 0 && record->needed_only) {
        return 0;
    }

    if (advance != 0) {
        struct advance *added = add_advance(record);
        if (added == NULL) {
            return 1;
        }
        *added = (struct advance){.rate = rate, .count = advance};
    }

    control_rate_usage(daemon->control, &rate, &line.usage);
    line.usage.count += still_allowed;
    note_if_quota_has_ages(&daemon->checkpoint, &rate);
    usage_line_write(record->out, &line);

    /* The workers of a single host can use their allowance long after its bridge has died. */
    if (!daemon->conf->clustered) {
        line = (struct usage_line){.usage = {.name = rate.name, .count = still_allowed},
                                   .later = true};
        usage_line_write(record->out, &line);
    }

    record->counters++;
    return record->counters >= record->max_counters;
}

struct state_record checkpoint_record_with_head(const struct record *record) {
    const struct daemon *daemon = record->daemon;
    const uint64_t now = control_now();
    /* Ignore a jump back of the wall clock, which would make the file seem older than it is. */
    const int64_t clock_offset = wall_clock_offset(now) > daemon->checkpoint.clock_offset
                                     ? wall_clock_offset(now)
                                     : daemon->checkpoint.clock_offset;
    const bool is_single_host = !daemon->conf->clustered;

    return (struct state_record){
        .epoch = is_single_host ? (uint64_t)wall_time(clock_offset, now) : CHECKPOINT_HEAD_UNUSED,
        .digest = is_single_host ? checkpoint_segment_id(daemon) : CHECKPOINT_HEAD_UNUSED,
        .text = record->text,
        .size = record->size,
    };
}
