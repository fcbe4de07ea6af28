/* SPDX-License-Identifier: MIT */
/*
 * The Lua module asks which hosts of a site are closed, and makes KumoMTA skip them. A request for
 * a lease can still have the old name, and would wait for a closed host. So the answer leaves a
 * note in the table of names, which lasts until its `quiet_until`. The next request uses the note
 * up, and fails if its name is outdated (redis_pending_lease.c).
 */
#include "tools/adapters/socket/kumomta/redis_skip_note.h"

#define SKIP_NOTE "skip" /* the kind of a note, for names_find_queue_note() */

void pending_lease_note_skipped_hosts(struct service *service, const char *binding,
                                      const char *site) {
    struct name_entry *note =
        names_find_queue_note(service, SKIP_NOTE, binding, site, /* add = */ true);
    if (note != NULL) {
        note->quiet_until = service_clock() + AGAIN_MS;
    }
}

void list_blocking_hosts(slotshare *handle, const struct lease_name *name, char out[HOST_BYTES]) {
    const struct slotshare_connection to = {.binding = name->to.binding, .host = name->to.host};
    site_list_closed_hosts(handle, &to, name->skip, out, HOST_BYTES);
}

bool consume_skip_note(struct service *service, const struct lease_name *name) {
    struct name_entry *note =
        names_find_queue_note(service, SKIP_NOTE, name->to.binding, name->site, /* add = */ false);
    char closed[HOST_BYTES] = "";

    if (note != NULL && note->quiet_until > service_clock()) {
        note->quiet_until = 0;
        list_blocking_hosts(service->segment.handle, name, closed);
    }
    return closed[0] != '\0';
}
