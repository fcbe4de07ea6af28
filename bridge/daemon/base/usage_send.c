/* SPDX-License-Identifier: MIT */
/*
 * Send this node's usage to the members, in *rounds* from usage_send_begin() to usage_send_end().
 *
 * Each row of the usage table keeps the usage that was sent last, in this node's column, so most
 * rounds send only changes. A round that begins a *sweep* sends every counter that is in use. Lost
 * messages are not resent: a member that misses one requests a sweep, or waits for the next.
 */
#include <string.h>

#include "bridge/daemon/base/usage_table_internal.h"

void usage_request_early_sweep(struct usage_table *table) {
    table->outgoing.sweep_wanted = true;
}

static bool sweep_is_due(const struct outgoing *outgoing) {
    const uint64_t interval_ms = outgoing->sweep_wanted ? USAGE_SWEEP_MIN_MS : USAGE_SWEEP_MS;
    return outgoing->sweep_began == 0 || outgoing->now - outgoing->sweep_began >= interval_ms;
}

/* The id comes from the clock, so that it differs from all those before a restart. */
static uint64_t next_sweep_id(uint64_t last_id, uint64_t now) {
    return now > last_id ? now : last_id + 1;
}

static void begin_sweep(struct outgoing *outgoing, struct reporter *this_node, uint64_t now) {
    outgoing->sweep_id = next_sweep_id(outgoing->sweep_id, now);
    outgoing->message_number = 0;
    outgoing->sweep_began = now;
    outgoing->sweep_wanted = false;
    this_node->sweep_mark++;
}

void usage_send_begin(struct usage_table *table, uint32_t self, uint32_t connections, uint64_t now,
                      usage_sender send, void *arg) {
    struct outgoing *outgoing = &table->outgoing;
    struct reporter *this_node = &table->member[self];

    this_node->connections = connections;
    outgoing->send = send;
    outgoing->arg = arg;
    outgoing->self = self;
    outgoing->now = now;
    outgoing->round++;
    this_node->received = now;
    outgoing->sweeping = sweep_is_due(outgoing);
    if (outgoing->sweeping) {
        begin_sweep(outgoing, this_node, now);
    }
}

static bool differ_by_more_than(uint32_t a, uint32_t b, uint32_t tolerance) {
    return a > b ? a - b > tolerance : b - a > tolerance;
}

static bool has_waiters(const struct usage *usage) {
    return usage->wants > usage->in_use;
}

static bool has_drain_deadline(const struct usage *usage) {
    return usage->drain_end > TIME_PASSED;
}

/* Return whether a change must be sent now. Changes of what is in use are urgent, and so are the
 * start and the end of waiting or draining. Other changes wait for USAGE_REPEAT_MS. */
static bool usage_change_is_worth_sending(const struct row *row, const struct usage *sent,
                                          const struct usage *current, uint64_t now) {
    enum { ROUNDING_S = 1 }; /* the same time can be encoded as either of two adjacent seconds */

    if (sent->in_use != current->in_use || sent->share != current->share ||
        sent->assumed != current->assumed) {
        return true;
    }
    if (has_waiters(sent) != has_waiters(current)) {
        return true;
    }
    if (has_drain_deadline(sent) != has_drain_deadline(current)) {
        return true;
    }

    if (now - row->sent_at < USAGE_REPEAT_MS) {
        return false;
    }
    return sent->wants != current->wants ||
           differ_by_more_than(sent->oldest_start, current->oldest_start, ROUNDING_S) ||
           differ_by_more_than(sent->drain_end, current->drain_end, ROUNDING_S);
}

/* Send the queued entries as one message. */
static void send_message(struct usage_table *table, bool ends_sweep) {
    struct outgoing *outgoing = &table->outgoing;
    const struct wire_totals message = {.sweep = outgoing->sweep_id,
                                        .number = ++outgoing->message_number,
                                        .last = ends_sweep,
                                        .connections = table->member[outgoing->self].connections,
                                        .count = outgoing->entry_count,
                                        .total = outgoing->entry};

    outgoing->send(&message, outgoing->arg);
    outgoing->entry_count = 0;
    outgoing->entry_bytes = 0;
}

/* Add an entry to the next message, after sending that message if it is full. Store the entry in
 * this node's column, which the row must have. */
static void queue_entry(struct usage_table *table, struct row *row,
                        const struct wire_total *entry) {
    struct outgoing *outgoing = &table->outgoing;
    const size_t bytes =
        strlen(row->name) + ENTRY_OVERHEAD + (entry->assumed > 0 ? ASSUMED_BYTES : 0);

    if (outgoing->entry_bytes + bytes > WIRE_TOTALS_BYTES) {
        send_message(table, /* ends_sweep = */ false);
    }

    outgoing->entry[outgoing->entry_count] = *entry;
    const uint32_t index = outgoing->entry_count;
    outgoing->entry_count++;
    outgoing->entry[index].name = row->name;
    outgoing->entry_bytes += bytes;
    row->sent_at = outgoing->now;
    row->spared = true; /* the queued entry points to its name */
    row->usage[outgoing->self] =
        usage_encode(entry, outgoing->now, table->member[outgoing->self].sweep_mark);
}

void usage_send_counter_if_due(struct usage_table *table, const struct wire_total *entry) {
    const struct outgoing *outgoing = &table->outgoing;
    const uint32_t sweep_mark = table->member[outgoing->self].sweep_mark;
    struct row *row = usage_find_or_create_row(table, entry->name);
    const struct usage *sent = row != NULL ? usage_find_or_create_cell(row, outgoing->self) : NULL;

    if (sent == NULL) {
        return; /* the table is full, as it will be on other members */
    }

    const struct usage current = usage_encode(entry, outgoing->now, sweep_mark);
    row->used_in_round = outgoing->round;

    /* A cell with an older mark was not yet sent in the present sweep. */
    if (sent->sweep_mark != sweep_mark ||
        usage_change_is_worth_sending(row, sent, &current, outgoing->now)) {
        queue_entry(table, row, entry);
    }
}

static bool range_ends_pass(const struct usage_table_range *range) {
    return range->to == USAGE_COUNTERS_MAX;
}

/* Each round ends with a message, even an empty one, so that the members hear from this node. */
static void end_round(struct usage_table *table) {
    send_message(table, /* ends_sweep = */ table->outgoing.sweeping);
}

void usage_send_end(struct usage_table *table, struct usage_table_range range) {
    const struct outgoing *outgoing = &table->outgoing;
    const struct wire_total none = {.share = NO_SHARE};

    for (uint32_t i = range.from; i < range.to && i < table->row_count; i++) {
        struct row *row = table->row[i];
        const struct usage sent = usage_read_cell(row, outgoing->self);
        if (row->used_in_round != outgoing->round && usage_is_reported(&sent)) {
            queue_entry(table, row, &none);
        }
    }

    if (range_ends_pass(&range)) {
        end_round(table);
    }
}
