/* SPDX-License-Identifier: MIT */
/*
 * Store on disk what this member must remember about the others to keep quotas safe (struct
 * core_notes). A cluster without quotas writes nothing.
 *
 * NAME.notes has the line "served MASK", a bit mask of the members that have ever held shares, and
 * a line "vacant CHANGED UNCOUNTED" with the two ages of each quarantined part of a quota
 * (bridge/core/quarantine.c). These facts stay true for as long as the same configuration is
 * committed.
 *
 * This member's confirmation that some members are offline (bridge/core/offline.c) does not,
 * because it must be withdrawn when one of them sends a message. Earlier versions would not do
 * that. So the confirmation has a file of its own, under a name that those versions remove when
 * they start.
 */
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "bridge/daemon/internal.h"
#include "conf/cluster/windows.h"

enum { TEXT_MAX = 64 * (CORE_MEMBERS_MAX + 1) };

static void store_offline_note_confirmation(struct daemon *daemon, const struct core_notes *notes) {
    char text[32];
    char error[1024];
    const int size = snprintf(text, sizeof text, "%" PRIu64 "\n", notes->offline_members);
    if (notes->offline_id == daemon->notes.offline_id) {
        return;
    }
    daemon->notes.offline_id = notes->offline_id;
    if ((notes->offline_id == 0 ||
         state_store(daemon->state, STATE_OFFLINE, notes->epoch, notes->offline_id, text,
                     (size_t)size, NULL, 0) != 0) &&
        state_drop(daemon->state, STATE_OFFLINE, error, sizeof error) != 0) {
        log_event(daemon->log, LOG_LEVEL_ERROR, "state_not_written", "reason", error, NULL);
        daemon->broken = true;
    }
}

void daemon_notes_store(struct daemon *daemon) {
    const struct conf *committed = daemon->configs.committed.conf;
    struct core_notes notes;
    char text[TEXT_MAX];
    core_notes(daemon->core, daemon->now, &notes);
    const bool matter = conf_has_quota(committed);
    notes.offline_id = matter ? notes.offline_id : 0;
    store_offline_note_confirmation(daemon, &notes);
    if (!matter || (notes.quarantined == 0 && notes.epoch == daemon->notes.epoch &&
                    notes.served == daemon->notes.served)) {
        return;
    }
    int size = snprintf(text, sizeof text, "served %" PRIu64 "\n", notes.served);
    for (uint32_t i = 0; i < notes.quarantined; i++) {
        size +=
            snprintf(text + size, sizeof text - (size_t)size, "vacant %" PRIu64 " %" PRIu64 "\n",
                     notes.quarantine_age[i].changed, notes.quarantine_age[i].uncounted);
    }
    /* Without this file the others tell this node again, so a failure is not reported. */
    if (state_store(daemon->state, STATE_NOTES, notes.epoch, 1, text, (size_t)size, NULL, 0) == 0) {
        daemon->notes = notes;
    }
}

void daemon_notes_load(struct daemon *daemon) {
    struct core_notes *notes = &daemon->notes;
    struct state_saved saved;
    *notes = (struct core_notes){.epoch = daemon->configs.epoch};
    if (state_load(daemon->state, STATE_NOTES, &saved, NULL, 0) == 1 &&
        saved.epoch == notes->epoch && strncmp(saved.text, "served ", 7) == 0) {
        char *at = NULL;
        notes->served = strtoull(saved.text + 7, &at, 10);
        while (strncmp(at, "\nvacant ", 8) == 0 && notes->quarantined < CORE_MEMBERS_MAX) {
            notes->quarantine_age[notes->quarantined].changed = strtoull(at + 8, &at, 10);
            notes->quarantine_age[notes->quarantined++].uncounted = strtoull(at, &at, 10);
        }
    }
    free(saved.whole);
    if (state_load(daemon->state, STATE_OFFLINE, &saved, NULL, 0) == 1 &&
        saved.epoch == notes->epoch) {
        notes->offline_id = saved.digest;
        notes->offline_members = strtoull(saved.text, NULL, 10);
    } else {
        (void)state_drop(daemon->state, STATE_OFFLINE, NULL, 0);
    }
    free(saved.whole);
}
