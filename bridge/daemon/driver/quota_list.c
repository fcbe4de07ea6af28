/* SPDX-License-Identifier: MIT */
/* Rule 60: a member can have used more quotas than the core's table holds, and then sends a partial
 * list. This file decides which quotas that list has. */
#include "bridge/daemon/driver/quota_list.h"

#include "base/macros.h"
#include "bridge/daemon/internal.h"

/* Parts of the table of keys, as divisors. */
enum {
    ABOVE_PART = 2,  /* for the listed quotas of all members that are above their base shares */
    WITHIN_PART = 4, /* for the other listed ones */
    OTHERS_PART = 8, /* that quotas leave to the other limits */
};

static bool id_table_has_space_for_quotas(const struct daemon *daemon) {
    return counter_ids_count(daemon->keys) < daemon->keys_max - daemon->keys_max / OTHERS_PART;
}

bool quota_list_refuses_new_key(const struct daemon *daemon,
                                const struct control_counter *counter) {
    if (!counter->quota || !core_may_omit_quotas(daemon->core)) {
        return false;
    }
    return !id_table_has_space_for_quotas(daemon) && !counter_ids_has(daemon->keys, counter->name);
}

/* Count a quota against this member's part of the table. @return false: that part is full */
static bool count_quota(struct quota_list *list, bool is_above, uint32_t member_part) {
    if (is_above) {
        return list->above++ < member_part / ABOVE_PART;
    }
    return list->within++ < member_part / WITHIN_PART;
}

static void note_omission(struct quota_list *list, const struct control_counter *counter,
                          bool is_above) {
    const enum core_omits omits = is_above ? CORE_OMITS_ANY : CORE_OMITS_WITHIN_BASE_SHARE;

    list->omits = MAX(omits, list->omits);
    if (!list->omits_above_base_share) {
        list->omits_above_base_share = counter->in_use > counter->base_share;
    }
}

bool quota_list_admits_counter(struct quota_list *list, struct daemon *daemon,
                               const struct control_counter *counter) {
    if (!counter->quota || !core_may_omit_quotas(daemon->core)) {
        return true;
    }

    /* Compare with the base share that this member has after all quarantines. */
    const struct ruleset rules = control_rules(daemon->control);
    struct share_holders holders;
    uint64_t self;
    (void)ruleset_members(&rules, &holders, &self);
    const bool is_above =
        counter->in_use >
        base_share_of(&holders, self, name_hash_text(counter->name), counter->limit);

    const uint32_t member_part = daemon->keys_max / (holders.count > 0 ? holders.count : 1);
    const bool fits = count_quota(list, is_above, member_part);
    if (counter_ids_has(daemon->keys, counter->name)) {
        return true;
    }
    if (fits && id_table_has_space_for_quotas(daemon)) {
        return true;
    }

    note_omission(list, counter, is_above);
    return false;
}
