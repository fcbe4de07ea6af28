/* SPDX-License-Identifier: MIT */
#include "conf/ruleset/describe.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "conf/conf.h"

enum { MEMBER_SHOWN = 60, PATH_SHOWN = 200, TIME_TEXT = 32 };

static const char *format_utc_time(int64_t seconds, char out[TIME_TEXT]) {
    const time_t when = (time_t)seconds;
    struct tm utc;
    return gmtime_r(&when, &utc) != NULL &&
                   strftime(out, TIME_TEXT, "%Y-%m-%dT%H:%M:%SZ", &utc) != 0
               ? out
               : "?";
}

void describe_closed_until(uint32_t opens_at, int32_t utc_offset_min, int64_t now, char *out) {
    enum { DAY = 24 * 60, WEEK = 7 * DAY };
    static const char *const since_1970[] = {"Thursday", "Friday",  "Saturday", "Sunday",
                                             "Monday",   "Tuesday", "Wednesday"};
    if (opens_at == 0) {
        *out = '\0';
        return;
    }
    if (60 * (int64_t)opens_at <= now) {
        (void)snprintf(out, HOURS_TEXT, "closed " DESCRIBE_OVERDUE);
        return;
    }

    utc_offset_min %= DAY;
    const uint32_t local = (uint32_t)(((int64_t)opens_at + utc_offset_min + WEEK) % WEEK);
    (void)snprintf(out, HOURS_TEXT, "closed until %s, %02u:%02u (UTC%c%02d:%02d)",
                   since_1970[local / DAY], local % DAY / 60, local % 60,
                   utc_offset_min < 0 ? '-' : '+', abs(utc_offset_min) / 60,
                   abs(utc_offset_min) % 60);
}

void describe_pace(unsigned per_minute, int64_t paused_until, const char *until, const char *reply,
                   char out[DESCRIBE_CAUSE_TEXT]) {
    char utc[TIME_TEXT];
    if (paused_until != 0) {
        (void)snprintf(out, DESCRIBE_CAUSE_TEXT, "paused until %.*s after the reply \"%.*s\"",
                       TIME_TEXT, until != NULL ? until : format_utc_time(paused_until, utc),
                       CONF_REPLY_MAX, reply);
    } else {
        (void)snprintf(out, DESCRIBE_CAUSE_TEXT,
                       "slowed to at most %u messages a minute after the reply \"%.*s\"",
                       per_minute, CONF_REPLY_MAX, reply);
    }
}

void describe_why_limit_differs(const struct slotshare_detail *detail, const char *until,
                                char out[DESCRIBE_CAUSE_TEXT]) {
    char utc[TIME_TEXT];
    char waits[MEMBER_SHOWN + 40] = "";
    const bool lowered = detail->cause == SLOTSHARE_CAUSE_REPLY;
    if ((detail->flags & SLOTSHARE_DETAIL_PACE) != 0) {
        describe_pace((unsigned)detail->limit, detail->until, until, detail->reply, out);
        return;
    }

    out[0] = '\0';
    if (detail->cause == SLOTSHARE_CAUSE_HOURS) {
        describe_closed_until((uint32_t)(detail->until / 60), detail->utc_offset_s / 60, time(NULL),
                              out);
    }
    if (!lowered && detail->cause != SLOTSHARE_CAUSE_OVERRIDE) {
        return;
    }
    if ((detail->flags & SLOTSHARE_DETAIL_UNCONFIRMED) != 0) {
        (void)snprintf(waits, sizeof waits, ", not yet confirmed by %.*s%s", MEMBER_SHOWN,
                       detail->unconfirmed > 0 ? detail->unconfirmed_by : "all members",
                       detail->unconfirmed > 1 ? " and others" : "");
    }

    char end[sizeof "until " + TIME_TEXT] = DESCRIBE_OVERDUE;
    if (detail->until > time(NULL)) {
        (void)snprintf(end, sizeof end, "until %.*s", TIME_TEXT,
                       until != NULL ? until : format_utc_time(detail->until, utc));
    }
    (void)snprintf(out, DESCRIBE_CAUSE_TEXT, "%s %s%s%.*s%s%s", lowered ? "lowered" : "override",
                   end, lowered ? " by reply \"" : "", CONF_REPLY_MAX, detail->reply,
                   lowered ? "\"" : "", waits);
}

const char *describe_cause_name(enum slotshare_cause cause) {
    static const char *const names[] = {"none", "file", "override", "reply", "hours"};
    return (size_t)cause < sizeof names / sizeof *names ? names[cause] : "other";
}

void describe_limit_source(const struct slotshare_detail *detail, char *out, size_t size) {
    char where[sizeof detail->file + 16];
    describe_why_limit_differs(detail, NULL, out);
    size_t used = strlen(out);
    if (used > 0) { /* a cause leaves room for this */
        used = (size_t)(stpcpy(out + used, detail->line != 0 ? ", then " : ", then none") - out);
    }
    if (detail->line == 0) {
        return;
    }
    /* Shorten a long path at its beginning, because the end is more useful. */
    const size_t length =
        (size_t)snprintf(where, sizeof where, "%s:%u", detail->file, detail->line);
    const size_t room = size - used - sizeof "...";
    const size_t shown = room < PATH_SHOWN ? room : PATH_SHOWN;
    (void)snprintf(out + used, size - used, "%s%.*s", length > shown ? "..." : "", (int)shown,
                   length > shown ? where + length - shown : where);
}
