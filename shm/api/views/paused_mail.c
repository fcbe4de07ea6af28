/* SPDX-License-Identifier: MIT */
/* Say for how long pauses hold a message (include/private/pauses.h). A pause is a limit of 0 for
 * messages, so this looks for such limits among those of the message. It reads no counter. */
#include <time.h>

#include "base/macros.h"
#include "base/time_units.h"
#include "conf/overrides/pause_name.h"
#include "conf/ruleset/ruleset.h"
#include "include/private/pauses.h"
#include "shm/api/handle.h"
#include "shm/api/readonly_view.h"
#include "shm/limits/caps.h"

static bool is_any_pause(const struct pause_name *name) {
    return name->kind != PAUSE_NONE;
}

static bool is_pause_of_senders(const struct pause_name *name) {
    return name->kind == PAUSE_FROM;
}

/* A program gives up if this exceeds its wait, so it must never be too long. `until` is rounded
 * down to a second, and a pause can hold for a moment after it. */
static int64_t time_left_ms(const struct ruleset_match *pause) {
    struct timespec now;
    (void)clock_gettime(CLOCK_REALTIME, &now);

    const int64_t left_s = (int64_t)MIN(pause->until, UINT32_MAX) - now.tv_sec;
    const int64_t left_ms = left_s * MS_PER_S - now.tv_nsec / NS_PER_MS - 1;
    return MAX(left_ms, 1);
}

static uint64_t longest_pause_ms(slotshare *handle, const struct slotshare_connection *connection,
                                 bool (*counts)(const struct pause_name *name)) {
    struct readonly_view view;
    struct ruleset_matches matches;
    int64_t longest_ms = 0;
    if (handle == NULL) {
        return 0;
    }

    /* On a single host, a pause that is over stays until it refuses a request for a slot
     * (reload.h). A program that waits for its end makes none. */
    readonly_open(handle, &view);
    const int result = caps_resolve_connection(&view.segment, connection, /* is_message = */ true,
                                               &matches, /* rules_generation = */ NULL);
    readonly_close(&view);
    if (result != SLOTSHARE_OK) {
        return 0;
    }

    for (uint32_t i = 0; i < matches.count; i++) {
        const struct pause_name name = pause_name_of_counter(matches.match[i].counter);
        if (counts(&name)) {
            const int64_t left_ms = time_left_ms(&matches.match[i]);
            longest_ms = MAX(longest_ms, left_ms);
        }
    }
    return (uint64_t)longest_ms;
}

uint64_t slotshare_private_pause_ms(slotshare *handle,
                                    const struct slotshare_connection *connection) {
    return longest_pause_ms(handle, connection, is_any_pause);
}

static uint64_t longest_pause_of_name_ms(slotshare *handle, const char *name,
                                         bool (*counts)(const struct pause_name *name)) {
    char identity[SLOTSHARE_BINDING_MAX + 1];
    if (name[0] == '\0' || slotshare_uses_senders(handle) == 0 ||
        slotshare_with_sender(identity, NULL, name) != SLOTSHARE_OK) {
        return 0;
    }

    const struct slotshare_connection connection = {.binding = identity};
    return longest_pause_ms(handle, &connection, counts);
}

uint64_t slotshare_private_address_pause_ms(slotshare *handle, const char *name) {
    return longest_pause_of_name_ms(handle, name, pause_holds_addresses);
}

uint64_t slotshare_private_sender_pause_ms(slotshare *handle, const char *name) {
    return longest_pause_of_name_ms(handle, name, is_pause_of_senders);
}
