/* SPDX-License-Identifier: MIT */
/* Match a pause with the name of a limit: see pauses.h. This reads names as the commands do, which
 * needs libidn2, so it is apart from what shmstat links. */
#include "conf/check/typed_name.h"
#include "shm/monitor/pauses.h"

bool pause_covers_counter(const struct pause_name *pause, const char *counter) {
    const struct pause_name of_counter = pause_name_of_counter(counter);
    char receiver[SLOTSHARE_DOMAIN_MAX + 1];
    struct name_parts parts;

    if (pause->kind == PAUSE_ALL || pause_names_equal(pause, &of_counter)) {
        return true;
    }
    if (!name_split_counter(counter, &parts) || parts.limit == NULL ||
        !typed_name_read_receiver(parts.limit, receiver)) {
        return false;
    }

    const struct pause_name of_limit = pause_name_make(PAUSE_TO, receiver);
    return pause_names_equal(pause, &of_limit);
}
