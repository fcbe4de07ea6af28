/* SPDX-License-Identifier: MIT */
/* Keep raises from taking the room of other overrides: see room.h. */
#include "conf/overrides/room.h"

#include "conf/overrides/pause_name.h"

static bool needs_room(const struct conf_changes *changes, const struct conf_override *entry) {
    if (entry->over || pause_name_of_counter(entry->counter).kind == PAUSE_ALL) {
        return false;
    }

    const struct conf_override *found = conf_override_find(changes, entry);
    return found == NULL || found->over;
}

bool conf_overrides_have_room(const struct conf_changes *changes,
                              const struct conf_override *entries, uint32_t count) {
    uint32_t needed = 0;
    bool adds_raise = false;

    for (uint32_t i = 0; i < count; i++) {
        if (needs_room(changes, &entries[i])) {
            needed++;
            adds_raise |= entries[i].is_raise;
        }
    }
    if (needed == 0) {
        return true;
    }

    for (uint32_t i = 0; i < changes->overrides; i++) {
        const struct conf_override *override = &changes->override[i];
        if (!override->over && (adds_raise || !override->is_raise)) {
            needed++;
        }
    }
    return needed <= CONF_OVERRIDES_MAX;
}

_Static_assert(CONF_OVERRIDES_MAX == 4096, "the next function has this number in its messages");

const char *conf_why_there_is_no_room(const struct conf_override *entry) {
    if (counter_is_of_pause(entry->counter)) {
        return "overrides and the names in pauses would be more than 4096: end some ('slotshare "
               "override list'), or pause --all-mail";
    }
    if (entry->is_raise) {
        return "there are 4096 overrides already: clear some ('slotshare override list'), or give "
               "these senders a [limit] in the file";
    }
    return "there are 4096 overrides already: clear some ('slotshare override list'), or set one "
           "limit for all of these hosts by --binding or --domain";
}

bool conf_overrides_evict_raise(struct conf_changes *changes) {
    struct conf_override *first = NULL;

    /* `until` is the same on all members, and so is the order of the list. */
    for (uint32_t i = 0; i < changes->overrides; i++) {
        struct conf_override *override = &changes->override[i];
        if (override->is_raise && (first == NULL || override->until < first->until)) {
            first = override;
        }
    }
    if (first == NULL) {
        return false;
    }

    conf_override_remove(changes, first);
    return true;
}
