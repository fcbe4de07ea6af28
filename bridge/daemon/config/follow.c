/* SPDX-License-Identifier: MIT */
/* Load the file again when it has changed, if it says `follow = yes`. End the warning about a
 * refused file when that is right again. */
#include "bridge/daemon/internal.h"

enum { LOOK_MS = 5000 };

/* Writing a file takes time, so wait until two looks find the same text. */
void daemon_follow_tick(struct daemon *daemon) {
    struct last_good *own = &daemon->last_good;
    struct follow *follow = &daemon->follow;
    const bool refused = own->refused[0] != '\0';
    if ((!own->follow && !refused) || daemon->now < follow->next) {
        return;
    }
    follow->next = daemon->now + LOOK_MS;
    const uint64_t now = config_version_hash_file(daemon->config_path);
    const bool settled = now == follow->seen;
    follow->tried = follow->tried && settled;
    follow->seen = now;
    if (now == own->hash && now != 0) {
        own->refused[0] = '\0';
    } else if ((own->follow && settled && !follow->tried) ||
               (refused && daemon_file_is_in_force(daemon))) {
        follow->tried = true;
        daemon_reload_file(daemon, NULL);
    }
}
