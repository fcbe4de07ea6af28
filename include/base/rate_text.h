/* SPDX-License-Identifier: MIT */
#pragma once
/** A rate as a configuration file has it. The library and the adapters both print it. */
#include <stdint.h>
#include <stdio.h>

#include "base/time_units.h"

struct rate_text {
    char text[32];
};

/** Return "200/h" or "10/15min", with the largest unit that gives a whole number. */
static inline struct rate_text rate_text(int count, uint32_t seconds) {
    static const struct {
        const char *name;
        uint32_t seconds;
    } units[] = {{"day", DAY_S}, {"h", HOUR_S}, {"min", MINUTE_S}, {"s", 1}};
    struct rate_text out;

    size_t i = 0;
    while (seconds % units[i].seconds != 0) {
        i++;
    }

    if (seconds == units[i].seconds) {
        (void)snprintf(out.text, sizeof out.text, "%d/%.3s", count, units[i].name);
    } else {
        (void)snprintf(out.text, sizeof out.text, "%d/%u%.3s", count, seconds / units[i].seconds,
                       units[i].name);
    }
    return out;
}
