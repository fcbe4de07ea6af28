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
#include "shm/limits/caps.h"

static bool is_any_pause(const struct pause_name *name) {
    return name->kind != PAUSE_NONE;
}

static bool is_pause_of_senders(const struct pause_name *name) {
    return name->kind == PAUSE_FROM;
}

static uint64_t longest_pause_ms(slotshare *handle, const struct slotshare_connection *connection,
                                 bool (*counts)(const struct pause_name *name)) {
    struct ruleset_matches matches;
    int64_t longest_s = 0;
    if (handle == NULL ||
        caps_resolve_connection(&handle->segment, connection, /* is_message = */ true, &matches,
                                /* rules_generation = */ NULL) != SLOTSHARE_OK) {
        return 0;
    }

    for (uint32_t i = 0; i < matches.count; i++) {
        const struct pause_name name = pause_name_of_counter(matches.match[i].counter);
        if (counts(&name)) {
            /* A pause whose time is over holds until somebody removes it, which happens soon. */
            const int64_t left_s = (int64_t)MIN(matches.match[i].until, UINT32_MAX) - time(NULL);
            longest_s = MAX(longest_s, MAX(left_s, 1));
        }
    }
    return (uint64_t)longest_s * MS_PER_S;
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
