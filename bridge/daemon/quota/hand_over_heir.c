/* SPDX-License-Identifier: MIT */
/*
 * Add the usage of quotas of another member to that of this node. hand_over.h says why, and when.
 *
 * The *heir* of a member that leaves receives that usage as text, in *pieces* (hand_over.c). It
 * counts a piece only if its offset is the next one, and answers with the number of bytes that it
 * has counted. The answer has `last` only when all pieces are counted and in the checkpoint on the
 * disk.
 *
 * A dead member sends nothing, so the coordinator adds what that member has borrowed, and reports
 * to the core when that is stored.
 */
#include "bridge/daemon/quota/hand_over_heir.h"

#include <stdlib.h>
#include <string.h>

#include "bridge/daemon/quota/usage_line.h"

/* Let the next checkpoint_tick() write, even if it would still pause after its last turn. */
static void skip_checkpoint_pause(struct daemon *daemon) {
    daemon->checkpoint.next = 0;
}

static bool has_inherited_from_member(const struct daemon *daemon, uint64_t epoch,
                                      uint64_t member) {
    const struct checkpoint *checkpoint = &daemon->checkpoint;
    bool found = false;

    if (checkpoint->inheritances == 0 || checkpoint->inherited_in != epoch) {
        return false;
    }

    for (uint32_t i = 0; i < checkpoint->inheritances; i++) {
        if (!found && checkpoint->inherited[i] == member) {
            found = true;
        }
    }
    return found;
}

/* Adding usage makes the checkpoint dirty, and only a successful write ends that. */
static bool inherited_usage_is_stored(const struct daemon *daemon) {
    return !daemon->checkpoint.dirty;
}

/* The ages of inherited usage are current, so the last downtime must not be added to them. */
static void cancel_aging_by_downtime(struct daemon *daemon) {
    daemon->checkpoint.loaded_time = 0;
}

/* Add usage to a counter of this node, and mark that counter for the next checkpoint.
 * @param id  the id of the hand-over; 0: the usage is of dead members
 * @return SLOTSHARE_OK, or why the usage cannot be counted */
static int add_inherited_usage(struct daemon *daemon, const struct control_usage *usage,
                               uint64_t id) {
    uint32_t index;
    const int result = control_rate_add_inherited_usage(daemon->control, usage, id, &index);

    if (result == SLOTSHARE_OK && !checkpoint_mark_dirty(&daemon->checkpoint, index)) {
        return SLOTSHARE_ESYSTEM;
    }
    return result == SLOTSHARE_ENAME ? SLOTSHARE_OK : result; /* no limit counts it any more */
}

/* Add the usage of a piece. @return SLOTSHARE_OK, or why a part of it cannot be counted */
static int add_usage_of_piece(struct daemon *daemon, struct inheritance *incoming,
                              const char *piece) {
    char *text = strdup(piece);
    char *rest = text;
    int result = text != NULL ? SLOTSHARE_OK : SLOTSHARE_ESYSTEM;

    cancel_aging_by_downtime(daemon);
    while (result == SLOTSHARE_OK) {
        const char *line = strsep(&rest, "\n");
        if (line == NULL) {
            break;
        }

        struct usage_line usage;
        if (usage_line_parse(line, &usage)) {
            result = add_inherited_usage(daemon, &usage.usage, incoming->id);
        } else {
            (void)checkpoint_parse_crash_record(line, /* elapsed_ms = */ 0, &incoming->crashes);
        }
    }

    free(text);
    return result;
}

/* The argument of add_usage_assumed_for_crashes(). */
struct crash_visit {
    struct daemon *daemon;
    struct inheritance *incoming;
};

static int add_usage_assumed_for_crashes(const struct control_rate *rate, void *arg) {
    const struct crash_visit *visit = arg;
    struct daemon *daemon = visit->daemon;
    struct inheritance *incoming = visit->incoming;

    const bool has_changed =
        control_rate_inherit_crash_usage(daemon->control, rate, &incoming->crashes, incoming->id);
    incoming->refused = has_changed && !checkpoint_mark_dirty(&daemon->checkpoint, rate->index);
    return incoming->refused;
}

/* Add the usage that the leaving member assumes for its crashes to the next batch of this node's
 * counters. After the last batch, record the crashes, so that they apply to future counters, too.
 * The member repeats its last piece until then, and each repetition leads here.
 * @return true: all batches are done */
static bool inherit_usage_assumed_for_crashes(struct daemon *daemon, struct inheritance *incoming) {
    if (incoming->crashes.crashes > 0) {
        incoming->crash_cursor = control_visit_quota_batch(
            daemon->control, incoming->crash_cursor, PIECE_COUNTERS, /* only_changed = */ false,
            add_usage_assumed_for_crashes,
            &(struct crash_visit){.daemon = daemon, .incoming = incoming});
        if (incoming->crash_cursor != NO_MORE_QUOTAS || incoming->refused) {
            return false;
        }
    }

    for (uint32_t i = 0; i < incoming->crashes.crashes; i++) {
        control_record_crash(&daemon->checkpoint.assumed,
                             (struct control_crash){.since = incoming->crashes.crash[i].since,
                                                    .kind = CONTROL_CRASH_INHERITED});
    }

    control_set_assumed_usage(daemon->control, &daemon->checkpoint.assumed);
    return true;
}

static void record_completed_inheritance(struct checkpoint *checkpoint, uint64_t epoch,
                                         uint64_t member) {
    if (checkpoint->inherited_in != epoch) {
        checkpoint->inheritances = 0;
    }
    checkpoint->inherited_in = epoch;
    if (checkpoint->inheritances < CONF_MEMBERS_MAX) {
        checkpoint->inherited[checkpoint->inheritances++] = member;
    }
    checkpoint->dirty = true;
}

/* Count a piece if it is the next one, and have the checkpoint store it. */
static void accept_piece(struct daemon *daemon, const struct member *from,
                         struct inheritance *incoming, const struct wire_hand_over *piece) {
    if (piece->offset == incoming->offset) {
        const int result = add_usage_of_piece(daemon, incoming, piece->text);
        incoming->refused = result != SLOTSHARE_OK;
        if (!incoming->refused) {
            incoming->offset += strlen(piece->text);
        } else {
            log_event(daemon->log, LOG_LEVEL_ERROR, "quota_not_inherited", "member", from->name,
                      "reason", slotshare_strerror(result), NULL);
        }
    }

    const bool has_all_pieces = !incoming->refused && piece->last &&
                                piece->offset + strlen(piece->text) == incoming->offset;
    if (has_all_pieces && inherit_usage_assumed_for_crashes(daemon, incoming)) {
        record_completed_inheritance(&daemon->checkpoint, piece->epoch, from->hash);
        skip_checkpoint_pause(daemon);
    }
    checkpoint_tick(daemon);
}

void hand_over_on_piece(struct daemon *daemon, const struct member *from,
                        const struct wire_hand_over *piece) {
    struct inheritance *incoming = &daemon->hand_over.in[from->place];

    if (piece->epoch != daemon->configs.epoch + 1 ||
        !holds_shares(daemon->configs.committed.conf, from->name)) {
        return;
    }

    if (incoming->from != from->hash || incoming->id != piece->id) {
        *incoming = (struct inheritance){.from = from->hash, .id = piece->id};
    }
    if (!has_inherited_from_member(daemon, piece->epoch, from->hash) && !incoming->refused) {
        accept_piece(daemon, from, incoming, piece);
    }

    const bool stored = has_inherited_from_member(daemon, piece->epoch, from->hash) &&
                        inherited_usage_is_stored(daemon);
    if (stored) {
        core_report_usage_inherited(daemon->core, from->hash);
    }
    hand_over_send(daemon, &(struct wire_hand_over){.to = from->hash,
                                                    .epoch = piece->epoch,
                                                    .id = piece->id,
                                                    .offset = incoming->offset,
                                                    .text = "",
                                                    .last = stored,
                                                    .answer = true});
}

void hand_over_restore_into_core(struct daemon *daemon) {
    const struct checkpoint *checkpoint = &daemon->checkpoint;

    for (uint32_t i = 0; i < checkpoint->inheritances; i++) {
        if (checkpoint->inherited_in != daemon->configs.epoch + 1) {
            break; /* the inheritances are not for the next commit */
        }
        core_report_usage_inherited(daemon->core, checkpoint->inherited[i]);
    }
}

/* ---- the coordinator, for dead members ---- */

/* Count what the core says that dead members have borrowed as assumed usage of this node.
 * @return false: a part of it cannot be counted */
static bool add_usage_of_dead_members(struct daemon *daemon) {
    const uint64_t age_ms = daemon->hand_over.from_dead_age_ms;
    int result = SLOTSHARE_OK;

    cancel_aging_by_downtime(daemon);
    for (uint32_t key = 0; key < daemon->keys_max; key++) {
        const uint32_t count = core_usage_to_inherit(daemon->core, key);
        if (count > 0) {
            const struct control_usage usage = {
                .name = counter_ids_name(daemon->keys, key),
                .count = count,
                .ages = 1,
                .age = {{.count = count, .ms = age_ms}},
                .assumptions = 1,
                .assumed = {{.count = count, .cause = CONTROL_CAUSE_INHERITED, .ms = age_ms}}};
            result = add_inherited_usage(daemon, &usage, /* id = */ 0);
            if (result != SLOTSHARE_OK) {
                break;
            }
        }
    }

    if (result != SLOTSHARE_OK) {
        log_event(daemon->log, LOG_LEVEL_ERROR, "quota_not_inherited", "reason",
                  slotshare_strerror(result), NULL);
    }
    return result == SLOTSHARE_OK;
}

void hand_over_inherit_from_dead(struct daemon *daemon) {
    struct hand_over *hand_over = &daemon->hand_over;

    if (hand_over->from_dead == FROM_DEAD_DUE) {
        const bool has_added = add_usage_of_dead_members(daemon);
        hand_over->from_dead = has_added ? FROM_DEAD_STORING : FROM_DEAD_NOTHING;
        skip_checkpoint_pause(daemon);
    }
    if (hand_over->from_dead == FROM_DEAD_STORING && inherited_usage_is_stored(daemon)) {
        hand_over->from_dead = FROM_DEAD_NOTHING;
        core_on_dead_members_usage_stored(daemon->core);
    }
}
