/* SPDX-License-Identifier: MIT */
#include "tests/limiter/sim/core/core_invariants.h"

static const char *check_counter(const struct core *core, const struct counter *counter) {
    const bool is_watched = counter->watch != 0;

    if (is_watched && (counter->watch > core->watched_count ||
                       core->watched[counter->watch - 1] != counter->key)) {
        return "a counter has a wrong place in the watched set";
    }
    if (!is_watched && (counter->record != RECORD_NONE || counter->applying)) {
        return "a counter with a share is not watched, so no join would list it";
    }
    if (counter->named) {
        return "a scratch mark has stayed";
    }
    if (counter->share < 0 || counter->in_use < 0 || counter->reserve > counter->base_share) {
        return "a counter has impossible numbers";
    }
    if (counter->account != NULL && counter->account->counter != counter) {
        return "a counter has the account of another one";
    }
    return NULL;
}

static const char *check_counters(const struct core *core) {
    uint32_t watched = 0;
    uint32_t applying = 0;
    uint32_t accounts = 0;

    for (uint32_t key = 0; key < core->keys; key++) {
        const struct counter *counter = &core->counter[key];
        const char *broken = check_counter(core, counter);
        if (broken != NULL) {
            return broken;
        }
        watched += counter->watch != 0;
        applying += counter->applying;
        accounts += counter->account != NULL;
    }

    if (watched != core->watched_count || applying != core->member.applying ||
        accounts != core->lead.accounts) {
        return "a total differs from its counters";
    }
    return NULL;
}

static const char *check_accounts(const struct core *core) {
    if (!core->lead.leading && core->lead.accounts != 0) {
        return "rule 9: accounts have outlasted a leadership";
    }

    for (uint32_t i = 0; i < core->lead.accounts; i++) {
        const struct account *account = &core->lead.account[i];
        if (account->unaccounted < 0) {
            return "rule 13: `unaccounted` is negative";
        }

        for (int j = 0; j < core->peers; j++) {
            const struct account_entry *entry = &account->entry[j];
            if (entry->peer != NULL && entry->peer != &core->peer[j]) {
                return "an entry belongs to another member";
            }
            if (core->peer[j].lead.state == PEER_LIVE && entry->peer == NULL) {
                return "a member with a session has no entry";
            }
            if (entry->share < 0 || entry->outstanding < 0) {
                return "an entry has a negative number";
            }
        }
    }
    return NULL;
}

static const char *check_history(const struct core *core, const struct core_history *before) {
    if (core->committed.epoch < before->epoch ||
        (core->committed.epoch == before->epoch && before->epoch != 0 &&
         core->committed.digest != before->digest)) {
        return "rule 24: the committed configuration has changed without a later epoch";
    }
    if (core_compare_terms(&core->persistent.term, &before->term) < 0) {
        return "rule 10: the term has fallen";
    }
    if (change_is_pending(&core->change) != (core->pending.members != 0)) {
        return "the stage does not fit the pending configuration";
    }

    const bool others_have_committed = core->committed.epoch != before->epoch ||
                                       core->change.foreign.epoch >= before->promised_epoch;
    const bool keeps_promise =
        core->change.stage == CHANGE_PROMISED && core->pending.digest == before->promised_digest;
    if (before->promised_epoch != 0 && !keeps_promise && !others_have_committed) {
        return "rule 22: a promise was taken back";
    }
    return NULL;
}

const char *core_broken_invariant(const struct core *core, struct core_history *history) {
    const struct core_history before = *history;

    *history = (struct core_history){.epoch = core->committed.epoch,
                                     .digest = core->committed.digest,
                                     .term = core->persistent.term,
                                     .promised_epoch = core_config_state(core).promised,
                                     .promised_digest = core->pending.digest};

    const char *broken = check_counters(core);
    if (broken == NULL) {
        broken = check_accounts(core);
    }
    return broken != NULL ? broken : check_history(core, &before);
}

/* Only the member knows whether it still has its session. A host that has booted stays PEER_LIVE,
 * with a stale share, while its join must wait. */
static bool has_session_of(const struct core *member, const struct core *coordinator,
                           const struct peer *peer) {
    const struct core_session session = {.term = coordinator->election.term,
                                         .number = peer->lead.session};

    return peer->hash == member->self && peer->lead.state == PEER_LIVE && session.number != 0 &&
           core_same_session(&session, &member->persistent.session);
}

bool core_counts_grants_of_member(const struct core *coordinator, const struct core *member) {
    for (int i = 0; i < coordinator->peers; i++) {
        if (!has_session_of(member, coordinator, &coordinator->peer[i])) {
            continue;
        }
        for (uint32_t j = 0; j < coordinator->lead.accounts; j++) {
            const struct account_entry *entry = &coordinator->lead.account[j].entry[i];
            if (entry->share > entry->outstanding) {
                return false;
            }
        }
    }
    return true;
}
