/* SPDX-License-Identifier: MIT */
/*
 * slotshare_changes(): list all that differs from the configuration file, in the text form of
 * conf_changes_serialize(). The list joins three sources:
 *
 *   - the *runtime changes* in the rule set in force, such as overrides and drains
 *   - the *pauses* that an operator has made while this member's bridge was down (local_pause.h)
 *   - the *throttles*, which lower single counters after replies or by command (throttle.h)
 */
#include <stdlib.h>
#include <string.h>

#include "conf/base/renamed.h"
#include "shm/api/handle.h"
#include "shm/api/local_pause.h"
#include "shm/api/reload.h"
#include "shm/limits/caps.h"
#include "shm/limits/written_names.h"
#include "shm/table/throttle.h"

/* Add the throttles that lower a limit now. One whose counter is that of a section is listed
 * under the section's name, unless the section has an override itself.
 * @return false: out of memory */
static bool add_throttles_to_listing(const struct segment *segment, struct conf_changes *changes) {
    struct throttle_entry found;
    struct counter_setup setup;

    for (uint32_t row = 0; throttle_next(segment, &row, &found);) {
        if (!caps_get_counter_setup(segment, found.override.counter, &setup) ||
            setup.throttled_limit == 0) {
            continue;
        }

        throttle_as_written(segment, &found.override);
        struct conf_override section = found.override;
        section.counter[0] = '\0';
        const bool use_section = conf_override_is_of_section(&found.override) &&
                                 conf_override_find(changes, &section) == NULL;
        if (conf_override_put(changes, use_section ? &section : &found.override) == NULL) {
            return false;
        }
        if (changes->version == 0) {
            changes->version = 1; /* version 0 would say that nothing was ever changed */
        }
    }
    return true;
}

/* Copy the drain and the overrides of `pauses` into `changes`. @return false: out of memory */
static bool copy_pauses(const struct conf_changes *pauses, struct conf_changes *changes) {
    if (pauses->nodes != 0 && conf_put_node_change(changes, &pauses->node[0]) == NULL) {
        return false;
    }

    for (uint32_t i = 0; i < pauses->overrides; i++) {
        if (conf_override_put(changes, &pauses->override[i]) == NULL) {
            return false;
        }
    }
    return true;
}

/* Add the pauses that were made while the bridge was down. @return false: out of memory */
static bool add_local_pauses_to_listing(const struct segment *segment,
                                        struct conf_changes *changes) {
    struct conf_changes pauses;

    local_pause_read(segment, &pauses);
    const bool is_copied = copy_pauses(&pauses, changes);

    changes->version += pauses.version;
    conf_changes_free(&pauses);
    return is_copied;
}

int slotshare_changes(slotshare *handle, char *out, size_t size) {
    struct conf_changes changes;
    if (handle == NULL || out == NULL) {
        return SLOTSHARE_EINVAL;
    }

    struct ruleset rules = segment_rules(&handle->segment, NULL);
    if (ruleset_read_changes(&rules, &changes) != 0) {
        return SLOTSHARE_EDAMAGED;
    }

    (void)renamed_set(&changes, NULL); /* callers know only the written names */
    if (!segment_is_clustered(&handle->segment)) {
        reload_drop_expired_overrides(&changes);
    }

    char *text = NULL;
    if (add_local_pauses_to_listing(&handle->segment, &changes) &&
        add_throttles_to_listing(&handle->segment, &changes)) {
        text = conf_changes_serialize(&changes, /* all = */ false);
    }
    conf_changes_free(&changes);
    if (text == NULL) {
        return SLOTSHARE_ESYSTEM;
    }

    const size_t length = strlen(text);
    if (length < size) {
        memcpy(out, text, length + 1);
    }
    free(text);
    return length < size ? SLOTSHARE_OK : SLOTSHARE_EINVAL;
}
