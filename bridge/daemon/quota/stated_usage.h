/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The bridge's part of `slotshare quota set-used`. A single host replaces its count of the quota.
 * In a cluster, this drives the stages of bridge/core/statement.h. Either way, the host stops
 * assuming usage of that quota for earlier faults (struct control_assumed).
 */
#include <jansson.h>

#include "bridge/core/statement.h"
#include "shm/control/control.h"

struct stated_usage {
    struct statement
        statement; /**< the last statement; a single host needs only its id and stage */
    char counter[SLOTSHARE_COUNTER_MAX + 1]; /**< the counter, or the [limit], that it is about */
    uint64_t send_next;                      /**< when to repeat it to the members */
    uint64_t awaited; /**< the member for which the statement waited last; 0: none */

    /** The counters that were stated under the present coordinator, which keeps their accounts. */
    struct stated_counter {
        uint64_t hash;        /**< name_hash() of the counter; 0: the entry is free */
        uint64_t at, until;   /**< when it was stated, and when that has left the window */
        uint64_t term, epoch; /**< the leadership and the configuration of the statement */
        bool released;        /**< nothing from before `at` is set aside any more */
    } recent[CONTROL_STATEMENTS];
};

struct daemon;
struct member;

/** Return the entry of a counter, if it was stated under this term; NULL: it was not. */
static inline const struct stated_counter *stated_usage_find(const struct stated_usage *stated,
                                                             const char *counter, uint64_t term,
                                                             uint64_t now) {
    const uint64_t hash =
        stated->recent[0].hash != 0 && counter != NULL ? name_hash_text(counter) : 0;

    /* The entries in use come first. */
    for (uint32_t i = 0; i < CONTROL_STATEMENTS && stated->recent[i].hash != 0; i++) {
        const struct stated_counter *entry = &stated->recent[i];
        if (entry->hash == hash && entry->term == term && now < entry->until) {
            return entry;
        }
    }
    return NULL;
}

/** Return the time of the statement that has released all that was set aside of this quota. Only
 * later faults can have set aside some of it again. @return 0: there is no such statement */
uint64_t stated_usage_released_at(const struct daemon *daemon, const char *counter);

/** Return whether each quota of the configuration was stated after this time.
 * @param released  check only the shared quotas, and demand that nothing earlier is set aside */
bool stated_usage_covers_all_quotas(const struct daemon *daemon, int64_t since, bool released);

/** Answer "set-used" {"counter", "used", "user", "reason"}: begin a statement, and name its "id".
 */
void stated_usage_answer_begin(struct daemon *daemon, const json_t *request, json_t *reply);

/** Answer "set-used-result" {"id"} with "state": running, done or failed; "awaited": a member; and
 * "set_aside". */
void stated_usage_answer_result(struct daemon *daemon, const json_t *request, json_t *reply);

/** Handle a message about a statement, and take part in that statement if it is new. */
void stated_usage_receive(struct daemon *daemon, const struct member *from,
                          const struct statement_message *message);

/** Continue the statement, if one runs. Call it several times a second. */
void stated_usage_tick(struct daemon *daemon);
