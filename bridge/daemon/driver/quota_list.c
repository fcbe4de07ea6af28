/* SPDX-License-Identifier: MIT */
#include "bridge/daemon/driver/quota_list.h"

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

bool quota_exceeds_id_table(const struct daemon *daemon, const struct control_counter *counter) {
    return counter->quota && core_may_omit_quotas(daemon->core) &&
           !id_table_has_space_for_quotas(daemon) && !counter_ids_has(daemon->keys, counter->name);
}

bool quota_list_admits_counter(struct quota_list *list, struct daemon *daemon,
                               const struct control_counter *counter) {
    if (!counter->quota || !core_may_omit_quotas(daemon->core)) {
        return true;
    }
    const struct ruleset rules = control_rules(daemon->control);
    struct share_holders holders;
    uint64_t self;
    (void)ruleset_members(&rules, &holders, &self);
    const bool above = counter->in_use >
                       base_share_of(&holders, self, name_hash_text(counter->name), counter->limit);
    const uint32_t part = daemon->keys_max / (holders.count > 0 ? holders.count : 1);
    const bool fits =
        above ? list->above++ < part / ABOVE_PART : list->within++ < part / WITHIN_PART;
    if (counter_ids_has(daemon->keys, counter->name) ||
        (fits && id_table_has_space_for_quotas(daemon))) {
        return true;
    }
    const enum core_omits omits = above ? CORE_OMITS_ANY : CORE_OMITS_WITHIN_BASE_SHARE;
    list->omits = omits > list->omits ? omits : list->omits;
    list->omits_above_base_share =
        list->omits_above_base_share || counter->in_use > counter->base_share;
    return false;
}
