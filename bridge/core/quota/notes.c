/* SPDX-License-Identifier: MIT */
/*
 * Keep the *notes*: facts about the cluster that each member stores on disk (struct core_notes),
 * and that are valid for one epoch of the configuration. They are the ages of quarantines
 * (quarantine.c), the offline note (offline.c), and the members that have ever held shares.
 * The functions here concern all of these; those of an offline note alone begin with `offline_`.
 *
 * The set of those members is called `served`, and has one bit for each member. A node with an
 * empty disk cannot know whether it is new, or has lost the record of what it sent under its
 * quotas. So the others remember that for it. A new node that finds itself in `served` has *lost
 * its state*.
 *
 * "Rule N" refers to docs/internals/protocol-rules.md.
 */
#include "bridge/core/internal.h"

/* Rule 57: this node includes itself as soon as it holds shares. Otherwise a coordinator that has
 * just begun to hold shares could grant itself a quota and lose its disk before its next heartbeat.
 */
uint64_t notes_past_share_holders(const struct core *core) {
    uint64_t served = 0;

    for (int i = 0; i < core->peers; i++) {
        const struct peer *peer = &core->peer[i];
        if (peer->served || (peer->holds && peer->hash == core->self)) {
            served |= peer->bit;
        }
    }
    return served;
}

/* Rule 57: a new node has lost its state if the others remember that it has held shares.
 * @param served  those members, with bit i for member i of the pending configuration */
static void detect_lost_state(struct core *core, uint64_t served) {
    const struct core_member *self = core_find_member(&core->pending, core->self);

    if (self == NULL) {
        return;
    }

    const ptrdiff_t position = self - core->pending.member;
    if (position < MASK_BITS && ((served >> position) & 1) != 0) {
        core->quota.lost_state = true;
    }
}

void notes_learn_past_share_holders(struct core *core, uint64_t epoch, uint64_t digest,
                                    uint64_t served) {
    const bool is_new_node = core->committed.epoch == 0;

    if (is_new_node && epoch != 0 && digest == core->pending.digest) {
        detect_lost_state(core, served);
    }

    /* The bits stand for the members of the sender's epoch. */
    for (int i = 0; i < core->peers && epoch == core->committed.epoch; i++) {
        struct peer *peer = &core->peer[i];
        if (peer->holds && !peer->served && (served & peer->bit) != 0) {
            core->notes_dirty = true;
            peer->served = true;
        }
    }
}

void notes_on_heartbeat(struct core *core, uint64_t now, const struct core_heartbeat *heartbeat,
                        struct peer *peer) {
    notes_learn_past_share_holders(core, heartbeat->epoch, heartbeat->epoch_digest,
                                   heartbeat->served | peer->bit);
    if (heartbeat->epoch == core->committed.epoch &&
        heartbeat->quarantined == core->committed.quarantined) {
        quarantine_merge_ages(core, now, heartbeat->quarantine_age);
    }

    /* A member that has handed its usage over, and is back as a new node, can send again. So its
     * hand-over is no longer complete. */
    if (peer->handed_over && heartbeat->epoch == 0) {
        peer->handed_over = false;
    }
}

void notes_forget_leaving_holders(struct core *core) {
    for (int i = 0; i < core->peers; i++) {
        if (!core->peer[i].pending_holds) {
            core->peer[i].served = false;
        }
    }

    if (!core->pending_holds) {
        core->quota.lost_state = false;
    }
}

void notes_reset_for_new_epoch(struct core *core) {
    offline_withdraw_confirmation(core);
    core->quota.unheard = 0;
    core->quota.inherited = (struct inherited_note){.id = 0};
    core->quota.published = (struct core_offline){.id = 0};
    core->quota.from_dead = (struct inheritance_from_dead){.began = 0};
    core->notes_dirty = true;
}

void core_notes(const struct core *core, uint64_t now, struct core_notes *out) {
    *out = (struct core_notes){.epoch = core->committed.epoch,
                               .served = notes_past_share_holders(core),
                               .offline_id = core->quota.offline.id,
                               .offline_members = core->quota.offline.members,
                               .offline_complete = core->quota.offline.has_numbers,
                               .offline_at_base_share = core->quota.offline.at_base_share,
                               .offline_age = offline_note_for_heartbeat(core, now).age,
                               .offline_reported = core->quota.offline.reported,
                               .quarantined = core->committed.quarantined};
    quarantine_get_ages(core, now, out->quarantine_age);
}

void notes_restore(struct core *core, uint64_t now, const struct core_notes *notes) {
    if (notes == NULL || notes->epoch == 0 || notes->epoch != core->committed.epoch) {
        return;
    }

    notes_learn_past_share_holders(core, notes->epoch, core->committed.digest, notes->served);
    if (notes->quarantined == core->committed.quarantined) {
        quarantine_merge_ages(core, now, notes->quarantine_age);
    }

    core->quota.offline =
        (struct offline){.id = notes->offline_id, .members = notes->offline_members};
    core->notes_dirty = false;
}

static bool all_counters_are_defined(const struct core *core, uint32_t count, const uint32_t *key) {
    for (uint32_t i = 0; i < count; i++) {
        if (local_counter_find(core, key[i]) == NULL) {
            return false;
        }
    }
    return true;
}

/* Rule 56: members store the numbers of an offline note, so that they outlast a restart of all
 * bridges. They are restored all together, or not at all. */
void core_restore_offline_bounds(struct core *core, uint64_t now, const struct core_notes *notes,
                                 uint32_t count, const uint32_t *key, const uint32_t *bound) {
    const struct core_offline note = {.at_base_share = notes->offline_at_base_share,
                                      .age = notes->offline_age,
                                      .reported = notes->offline_reported};

    if (!notes->offline_complete || notes->offline_id == 0) {
        return;
    }
    if (all_counters_are_defined(core, count, key) && notes->offline_id == core->quota.offline.id) {
        offline_set_usage_bounds(core, now, &note, count, key, bound);
    }
}

bool core_has_lost_state(const struct core *core) {
    return core->quota.lost_state;
}
