/* SPDX-License-Identifier: MIT */
/*
 * Write a pause directly into the segment of a member whose bridge is down.
 *
 * In a cluster, the bridge proposes each override and drain to all members. An operator must be
 * able to stop mail without it, too. The library decides which changes it accepts in that case;
 * if it refuses one, the caller goes on as if this module did not exist.
 */
#include "tools/slotshare/pause/member_pause.h"

#include <sysexits.h>

/* Open the segment for a change in this user's name. Return NULL if this host is no member, if
 * its bridge runs, or after an error. */
static slotshare *open_member_without_bridge(const struct bridge_client *client) {
    struct slotshare_segment_stat stat;
    slotshare *handle = NULL;

    const bool is_member =
        read_segment_stat(client->name, client->directory, &stat) && stat.clustered;
    if (is_member && !stat.bridge_alive &&
        open_segment(client, /* read_only = */ false, &handle) == EX_OK) {
        (void)slotshare_sign(handle, user_name(), client->reason);
    }
    return handle;
}

/* Close the handle, print what the change has done, and return as member_pause.h says. `result`
 * is that of the library's call that has made the change. */
static int close_and_report(slotshare *handle, int result, bool pauses) {
    slotshare_close(handle);
    if (result != SLOTSHARE_OK) {
        return MEMBER_PAUSE_NOT_HANDLED;
    }

    if (!pauses) {
        puts("this host's own pause has ended. What the cluster has set stays: the bridge is down");
        return EX_OK;
    }

    puts("paused on this host only, because its bridge is down. When the bridge starts, it "
         "proposes\n"
         "this to all members. Until then, the pause does not expire, but a reboot ends it");
    return EX_TEMPFAIL;
}

int member_pause_override(const struct bridge_client *client,
                          const struct slotshare_section *section,
                          const struct conf_override *override) {
    slotshare *handle = open_member_without_bridge(client);
    if (handle == NULL) {
        return MEMBER_PAUSE_NOT_HANDLED;
    }

    if (override->over) {
        const int result = slotshare_override_clear(handle, section, /* error = */ NULL, 0);
        return close_and_report(handle, result, /* pauses = */ false);
    }

    const unsigned seconds = (unsigned)(override->ms / 1000);
    const int result =
        slotshare_override_set(handle, section, override->limit, seconds, /* error = */ NULL, 0);
    return close_and_report(handle, result, /* pauses = */ true);
}

int member_pause_drain(const struct bridge_client *client, bool drain) {
    slotshare *handle = open_member_without_bridge(client);
    if (handle == NULL) {
        return MEMBER_PAUSE_NOT_HANDLED;
    }

    const int result = slotshare_drain(handle, drain, /* error = */ NULL, 0);
    return close_and_report(handle, result, drain);
}
