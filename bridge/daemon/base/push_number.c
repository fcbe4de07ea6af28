/* SPDX-License-Identifier: MIT */
/* Make and read the number of a push: see push_number.h. */
#include "bridge/daemon/base/push_number.h"

#include <time.h>

#include "base/macros.h"

enum { NODE_BITS = 20, NUMBER_BITS = 64 };

static uint64_t make_number(uint64_t seconds, uint64_t sender_hash) {
    return (seconds << NODE_BITS) | (sender_hash >> (NUMBER_BITS - NODE_BITS));
}

uint64_t daemon_next_push_number(const struct daemon *daemon) {
    const uint64_t wall_s = (uint64_t)time(NULL);
    const uint64_t after_last = (daemon->push.number >> NODE_BITS) + 1;

    return make_number(MAX(wall_s, after_last), daemon->self);
}

bool daemon_last_push_is_from(const struct daemon *daemon, uint64_t member_hash) {
    const uint64_t number = daemon->push.number;
    return number != 0 && number == make_number(number >> NODE_BITS, member_hash);
}
