/* SPDX-License-Identifier: MIT */
/** @file
 * Units of time. They are of type int, so widen a factor if the product can overflow. This header
 * is not installed.
 */
#ifndef SLOTSHARE_BASE_TIME_UNITS_H
#define SLOTSHARE_BASE_TIME_UNITS_H

enum {
    MS_PER_S = 1000,
    US_PER_MS = 1000,
    NS_PER_MS = 1000000,
    NS_PER_S = 1000000000,

    MINUTE_S = 60,
    HOUR_S = 60 * MINUTE_S,
    DAY_S = 24 * HOUR_S,
    WEEK_S = 7 * DAY_S,

    MINUTE_MS = MINUTE_S * MS_PER_S,
    HOUR_MS = HOUR_S * MS_PER_S,
    DAY_MS = DAY_S * MS_PER_S,
};

#endif
