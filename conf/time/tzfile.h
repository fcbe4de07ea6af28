/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Read a time zone of the system (RFC 8536). The C library cannot do that for us: it has one zone
 * for the whole process, and the process is a mail server. Thread-safe.
 */
#include <stdint.h>

enum { ZONE_STEPS = 512 };

/** The UTC offsets of a time zone from 2020 to 2100. */
struct zone {
    uint32_t steps; /**< the number of offsets, at least 1 */
    struct zone_step {
        /** When each offset begins, in minutes since 1970, UTC; the first one is 0. */
        uint32_t minute;
        int32_t utc_offset_min; /**< minutes that local time is ahead of UTC from then on */
    } step[ZONE_STEPS];
};

/** Read a zone such as Europe/Berlin from $TZDIR or /usr/share/zoneinfo. UTC needs no file.
 * @return 0; an errno. EINVAL: the name or the file is not that of a zone */
int zone_read(const char *name, struct zone *out);
