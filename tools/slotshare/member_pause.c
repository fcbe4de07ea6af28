/* SPDX-License-Identifier: MIT */
/* Write a pause directly into the segment of a member, for when no bridge can propose it. */
#include "tools/slotshare/member_pause.h"

#include <sysexits.h>

enum { NOT_HANDLED = -1 }; /* nothing has changed, so the caller must ask the bridge */

/* Open the segment for a change by this user. @return NULL: this is no member, or its bridge runs
 */
static slotshare *open_member_without_bridge(const struct bridge_client *client) {
    struct slotshare_segment_stat stat;
    slotshare *handle = NULL;

    const bool is_member =
        read_segment_stat(client->name, client->directory, &stat) && stat.clustered;
    if (is_member && !stat.bridge_alive && open_segment(client, false, &handle) == EX_OK) {
        (void)slotshare_sign(handle, user_name(), client->reason);
    }
    return handle;
}

/* Say what the change has done. result: that of the library's call */
static int close_and_report(slotshare *handle, int result, bool pauses) {
    slotshare_close(handle);
    if (result != SLOTSHARE_OK) {
        return NOT_HANDLED;
    }

    if (!pauses) {
        puts("this host's own pause has ended. What the cluster has set stays: the bridge is down");
        return EX_OK;
    }

    puts("paused on this host only, because its bridge is down. When the bridge starts, it "
         "proposes\n"
         "this to all members. Until then, the pause does not end by itself");
    return EX_TEMPFAIL;
}

int member_pause_override(const struct bridge_client *client,
                          const struct slotshare_section *section,
                          const struct conf_override *override) {
    slotshare *handle = open_member_without_bridge(client);
    if (handle == NULL) {
        return NOT_HANDLED;
    }

    if (override->over) {
        const int result = slotshare_override_clear(handle, section, NULL, 0);
        return close_and_report(handle, result, false);
    }

    const unsigned seconds = (unsigned)(override->ms / 1000);
    const int result = slotshare_override_set(handle, section, override->limit, seconds, NULL, 0);
    return close_and_report(handle, result, true);
}

int member_pause_drain(const struct bridge_client *client, bool drain) {
    slotshare *handle = open_member_without_bridge(client);
    if (handle == NULL) {
        return NOT_HANDLED;
    }

    const int result = slotshare_drain(handle, drain, NULL, 0);
    return close_and_report(handle, result, drain);
}
